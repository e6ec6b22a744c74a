"""Finds out whether a `with` statement is about to take the result of a call.

A signal handler can raise before the first line of `__enter__`, so that method cannot tell. And a lock that
was never entered cannot simply be released when it is dropped: `client.lock(path)` alone is a valid way to
hold it for the life of the client.
"""

import dis
from types import FrameType

_PASSES_IT_ON = ("CACHE", "COPY")
_BEGINS_WITH = ("BEFORE_WITH", "LOAD_SPECIAL")  # The second is that of Python 3.14.


def feeds_with_statement(caller: FrameType | None) -> bool:
    """Looks at what `caller` does after its current call. Unknown bytecode counts as no `with` statement."""
    while caller:
        code = caller.f_code.co_code
        names = (dis.opname[code[at]] for at in range(caller.f_lasti + 2, len(code), 2))
        following = next((name for name in names if name not in _PASSES_IT_ON), None)
        if following != "RETURN_VALUE":
            return following in _BEGINS_WITH
        caller = caller.f_back
    return False
