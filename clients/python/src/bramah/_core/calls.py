"""Numbers the calls of a session, and decides when each is sent, retried or given up."""

import copy
from collections import OrderedDict
from collections.abc import Callable
from math import inf

from .._proto import bramah_pb2 as pb
from ..errors import TRANSIENT_CODES, Error, Internal, Overloaded, SessionRevoked, TooLarge, from_failure
from .addresses import backoff

WINDOW = 4096
MAX_QUEUED = 65_536
RETRY_BUDGET = 4096
_MAX_CALL_BYTES = 1 << 20
_BATCH_BYTES = 128 << 10
_LONGEST_TRY = 60

# The outcome that each operation, or verb on a handle, has.
_READS = {
    "get_contents": "contents",
    "get_stat": "stat",
    "get_counter": "counter",
    "read_directory": "directory",
    "check_sequencer": "done",
    "list_locks": "locks",
    "contents": "contents",
    "sequencer": "sequencer",
    "permit": "permit",
}
_COMMANDS = {
    "set_contents": "written",
    "create_directory": "written",
    "delete": "deleted",
    "delete_tree": "deleted",
    "increment": "counter",
    "reset_counter": "counter",
    "open_node": "node_opened",
    "acquire": "lock",
    "release": "done",
    "close_handles": "done",
    "txn": "txn",
    "set_acl": "acl_set",
}
_TEMPORARY = TRANSIENT_CODES | {pb.Failure.NO_SPACE}
# Every copy of a command gets the same one of these, so none of them had an effect.
_DEFINITE = (
    set(pb.Failure.Code.values()) - _TEMPORARY - {pb.Failure.CODE_UNSPECIFIED, pb.Failure.UNAUTHENTICATED}
)

Result = pb.Outcome | Error


class Call:
    """A call is retried until its `deadline`, which may be infinite. A `bound` call ends with its session.

    `undo` receives the result if the caller has left while the call may still take effect.
    """

    def __init__(
        self,
        operation: pb.Operation,
        on_result: Callable[[Result], None],
        deadline: float = inf,
        *,
        bound: bool = False,
        undo: Callable[[Result], None] | None = None,
        traceparent: str = "",
    ) -> None:
        self.operation = operation
        self.traceparent = traceparent
        self.on_result = on_result
        self.deadline = deadline
        self.bound = bound
        self.undo = undo
        self.size = operation.ByteSize()
        self.name = str(operation.WhichOneof("operation"))
        self._arguments = getattr(operation, self.name)
        if self.name.endswith("on_handle"):
            self.name = self._arguments.WhichOneof("verb")
        self.number = 0
        self.tries = 0
        self.outlasts_try = False  # Its deadline is later than the one that the cell was told.
        self.uncertain_copies = 0
        self.last_failure = ""
        self.finished = False

    def __str__(self) -> str:
        return f"{self.name} {getattr(self._arguments, 'path', ''):.200}".strip()

    @property
    def may_have_been_done(self) -> bool:
        return self.name in _COMMANDS and self.uncertain_copies > 0


class Calls:
    def __init__(self) -> None:
        self.confirmed = 0
        # The cell has refused a call because the session is over.
        self.session_refused = False
        self.session_revoked = False
        self._newest = 0
        self._numbered: dict[int, Call] = {}
        # Each unfinished call is in one of these four, unless it was refused with its session.
        self._queued: OrderedDict[Call, None] = OrderedDict()
        self._to_resend: OrderedDict[Call, None] = OrderedDict()
        self._sent: set[Call] = set()
        self._backing_off: dict[Call, float] = {}
        self.retry_at = inf
        self._budget = float(RETRY_BUDGET)
        self._budget_time = -inf

    @property
    def awaits_reply(self) -> bool:
        return bool(self._sent)

    @property
    def is_empty(self) -> bool:
        return not (self._numbered or self._queued or self._backing_off)

    def submit(self, call: Call) -> None:
        if call.size > _MAX_CALL_BYTES:
            raise TooLarge(f"{call} has {call.size} bytes; a file holds 256 KiB, and a transaction 272 KiB")
        # Calls that clean up must get in. The number of handles bounds them.
        if len(self._queued) >= MAX_QUEUED and call.deadline != inf:
            raise Overloaded(f"{MAX_QUEUED} calls are waiting in this client: make fewer at a time")
        self._queued[call] = None

    def next_batch(self, now: float) -> list[pb.SessionCall]:
        batch, size = [], 0
        while size < _BATCH_BYTES and (call := self._next_to_send()):
            call.tries += 1
            call.outlasts_try = call.deadline - now > _LONGEST_TRY + 1
            call.uncertain_copies += 1
            self._sent.add(call)
            size += call.size
            batch.append(
                pb.SessionCall(
                    number=call.number,
                    deadline_ms=_deadline_ms(call.deadline - now),
                    operation=call.operation,
                    traceparent=call.traceparent,
                )
            )
        return batch

    def _next_to_send(self) -> Call | None:
        if self._to_resend:
            return self._to_resend.popitem(last=False)[0]
        if not self._queued or self._newest - self.confirmed >= WINDOW:
            return None
        call = self._queued.popitem(last=False)[0]
        call.number = self._newest = self._newest + 1
        self._numbered[call.number] = call
        return call

    def end_backoffs(self, until: float) -> None:
        if until < self.retry_at:
            return
        for call in [call for call, due in self._backing_off.items() if due <= until]:
            del self._backing_off[call]
            (self._to_resend if call.number else self._queued)[call] = None
        self.retry_at = min(self._backing_off.values(), default=inf)

    def answered(self, answer: pb.Answer, now: float) -> None:
        call = self._numbered.get(answer.number)
        if call is None or call not in self._sent:
            return
        self._sent.remove(call)
        kind = answer.outcome.WhichOneof("outcome")
        if kind == "failure":
            self._failed(call, answer.outcome.failure, now)
        elif kind == (_READS.get(call.name) or _COMMANDS[call.name]):
            self._budget += 0.2
            self._finish(call, answer.outcome)
        else:
            self._fail(call, Internal(f"the replica answered {call} with the unexpected outcome {kind}"))

    def _failed(self, call: Call, failure: pb.Failure, now: float) -> None:
        code, error = failure.code, from_failure(failure)
        call.last_failure = failure.message
        if not failure.may_have_been_done and code != pb.Failure.STALE_DUPLICATE:
            call.uncertain_copies -= 1
        if code == pb.Failure.SESSION_EXPIRED:
            self.session_refused = True
            self.session_revoked |= isinstance(error, SessionRevoked)
        elif code in (pb.Failure.OVERLOADED, pb.Failure.UNAVAILABLE) and self._take_retry(now):
            self._back_off(call, now + max(backoff(call.tries, 0.25), error.retry_after))
        elif code in _TEMPORARY:
            self._back_off(call, now + max(1, error.retry_after))
            if call.deadline != inf and not (code == pb.Failure.DEADLINE_EXCEEDED and call.outlasts_try):
                self.abandon(call, error)
        elif code in _DEFINITE and code != pb.Failure.STALE_DUPLICATE:
            self._finish(call, error)
        else:
            self._fail(call, error)

    def _take_retry(self, now: float) -> bool:
        self._budget = min(self._budget + 10 * (now - self._budget_time), RETRY_BUDGET)
        self._budget_time = now
        allowed = self._budget >= 1
        self._budget -= allowed
        return allowed

    def _back_off(self, call: Call, until: float) -> None:
        if call.deadline == inf and not call.may_have_been_done:
            # It may be refused for a long time, and its number would hold up the window.
            self._release_number(call)
        self._backing_off[call] = until
        self.retry_at = min(self.retry_at, until)

    def abandon(self, call: Call, error: Error) -> None:
        """Gives the caller `error`. The call continues only if it may have to be undone."""
        if call.undo and call.may_have_been_done and not call.finished:
            # The caller need not check anything, since the client cleans up.
            call.on_result(error)
            call.on_result, call.deadline, call.bound = call.undo, inf, True
        else:
            self._fail(call, error)

    def stream_lost(self) -> None:
        self._to_resend = OrderedDict.fromkeys(
            sorted([*self._sent, *self._to_resend], key=lambda call: call.number)
        )
        self._sent.clear()

    def session_lost(self, error: Error, *, fail_all: bool = False) -> None:
        """Calls that certainly had no effect wait for the next session. The others fail."""
        for call in dict.fromkeys([*self._numbered.values(), *self._backing_off, *self._queued]):
            if fail_all or call.bound or call.may_have_been_done:
                self._fail(call, error)
            else:
                self._remove(call)
                self._queued[call] = None
        self.confirmed = self._newest = 0
        self.session_refused = self.session_revoked = False

    def _fail(self, call: Call, error: Error) -> None:
        error = copy.copy(error)
        error.may_have_been_done = call.may_have_been_done
        if call.name in _COMMANDS and not (call.may_have_been_done or call.bound):
            error.args = (f"{error}; the call had no effect",)
        self._finish(call, error)

    def _finish(self, call: Call, result: Result) -> None:
        if not call.finished:
            call.finished = True
            self._remove(call)
            call.on_result(result)

    def _remove(self, call: Call) -> None:
        self._queued.pop(call, None)
        self._to_resend.pop(call, None)
        self._backing_off.pop(call, None)
        self._sent.discard(call)
        self._release_number(call)

    def _release_number(self, call: Call) -> None:
        self._numbered.pop(call.number, None)
        call.number = 0
        while self.confirmed < self._newest and self.confirmed + 1 not in self._numbered:
            self.confirmed += 1


def _deadline_ms(left: float) -> int:
    if left == inf:
        return 0
    millis = int(min(left - min(left / 10, 0.25), _LONGEST_TRY) * 1000)
    # The replica batches consecutive commands that have the same deadline.
    return millis - millis % 100 if millis > 1000 else max(millis, 1)
