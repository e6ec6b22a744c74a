"""How objects that must be closed are opened and used as context managers."""

import contextlib
import contextvars
import functools
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, Generic, ParamSpec, Protocol, Self, TypeVar

from .._core.resource import Resource
from .._core.runtime import Runtime
from .._options import check_wait
from ..errors import Closed, Error


class Scope(Protocol):
    async def __aenter__(self) -> object: ...
    async def __aexit__(self, *exception: object) -> None: ...


P = ParamSpec("P")
S = TypeVar("S", bound=Scope)
# Whether an `async with` statement waits for the object that is being opened.
is_entering = contextvars.ContextVar("bramah_entering", default=False)


class Opening(Coroutine[Any, Any, S], Generic[S]):
    """A coroutine that also works in `async with`, which then closes its result."""

    def __init__(self, coroutine: Coroutine[Any, Any, S]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, S]:
        return self._coroutine.__await__()

    def send(self, value: Any, /) -> Any:
        return self._coroutine.send(value)

    def throw(self, *exception: Any) -> Any:
        return self._coroutine.throw(*exception)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> S:
        try:
            is_entering.set(True)
            self._opened = await self._coroutine
        finally:
            is_entering.set(False)
        await self._opened.__aenter__()
        return self._opened

    async def __aexit__(self, *exception: object) -> None:
        await self._opened.__aexit__(*exception)


def opens(function: Callable[P, Coroutine[Any, Any, S]]) -> Callable[P, Opening[S]]:
    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Opening[S]:
        return Opening(function(*args, **kwargs))

    return wrapper


class Managed:
    def __init__(self, runtime: Runtime, core: Resource) -> None:
        self._runtime = runtime
        self._core = core
        self._closed = False

    async def _start(self, operation: str) -> Self:
        try:
            await self._runtime.call(operation, self._core.path, self._core.start)
        except BaseException:
            self._abandon()
            raise
        return self

    def _abandon(self) -> None:
        self._closed = True
        self._runtime.post(self._core.stop)

    async def _close(self, timeout: float | None = None) -> None:
        if not self._closed:
            self._abandon()
            with contextlib.suppress(Closed):
                await self._stopped(lambda: self._core.stopped(check_wait(timeout)))

    async def _stopped(self, wait: Callable[[], Awaitable[None]]) -> None:
        await self._runtime.run(wait)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        if exception[1] is None:
            await self._close()
        elif isinstance(exception[1], Exception):
            with contextlib.suppress(Error):  # It would hide the application's exception.
                await self._close()
        else:  # A cancellation or an interrupt does not wait for the cell.
            self._abandon()
