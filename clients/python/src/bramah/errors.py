"""The exceptions of the client."""

from ._proto import bramah_pb2 as pb


class Error(Exception):
    """The base class of the client's exceptions.

    `may_have_been_done` is false if the call certainly had no effect. `part` is the index of the operation
    that made a transaction fail. `retry_after` is how many seconds the cell asks you to wait, or 0.
    """

    def __init__(self, message: str, *, may_have_been_done: bool = False) -> None:
        super().__init__(message)
        self.may_have_been_done = may_have_been_done
        self.current: int | None = None
        self.part: int | None = None
        self.retry_after = 0.0
        self._reason = pb.Failure.REASON_UNSPECIFIED

    def __str__(self) -> str:
        doubt = "; the call may have taken effect, so check before you repeat it"
        return f"{self.args[0]}{doubt if self.may_have_been_done else ''}"


class InvalidArgument(Error, ValueError):
    """A path, name or option is invalid."""


class NotFound(Error):
    """The node or its parent does not exist."""


class AlreadyExists(Error):
    """The node already exists."""


class WrongKind(Error):
    """The call needs another kind of node."""


class NotEmpty(Error):
    """The directory has children."""


class GenerationMismatch(Error):
    """The node has another content generation, which is in `current`."""


class ValueMismatch(Error):
    """The counter has another value, which is in `current`."""


class OutOfRange(Error):
    """The counter would pass its floor or ceiling, or overflow. Its value is in `current`."""


class TooLarge(Error):
    """The contents or the request exceed a size limit."""


class TooMany(Error):
    """There are too many handles, waiters or watches."""


class QuotaExceeded(Error):
    """The quota of a directory does not allow the change."""


class NoSpace(Error):
    """The cell has run out of space."""


class PermissionDenied(Error):
    """An ACL does not allow the call."""


class Unauthenticated(Error):
    """A token or certificate was refused, by the cell or by this client."""


class NodeDeleted(Error):
    """The node of a lock or an ephemeral file was deleted."""


class UnknownHandle(Error):
    """The cell closed the handle of a lock or an ephemeral file, because an ACL changed."""


class LockHeld(Error):
    """The lock was not free within the timeout."""


class LockLost(Error):
    """The lock or leadership was lost, or can no longer be trusted."""


class SequencerInvalid(Error):
    """The lock is no longer held under this sequencer."""


class GuardFailed(Error):
    """A guard of a transaction did not hold. Only `TxnResult.check` raises it."""


class QueueEmpty(Error):
    """The queue had no item within the timeout."""


class Closed(Error):
    """The client or the watch was closed."""


class Forked(Closed):
    """The client belongs to the parent of this process."""


class TransientError(Error):
    """The call may succeed later. Check `may_have_been_done` before you repeat it."""


class Unavailable(TransientError, ConnectionError):
    """No replica is reachable, or the cell has no leader."""


class DeadlineExceeded(TransientError, TimeoutError):
    """No answer arrived within the timeout."""


class Outage(DeadlineExceeded, Unavailable):
    """The timeout ran out while no replica was reachable, or the cell had no leader."""


class Overloaded(TransientError):
    """The cell or this client has too many calls, and the retry budget is spent."""


class SessionExpired(TransientError):
    """The session ended, and its locks with it. The client opens a new one."""


class SessionRevoked(SessionExpired):
    """An operator ended the session."""


class RevisionGone(TransientError):
    """The cell no longer keeps the revision of a listing."""


class Internal(TransientError):
    """The replica failed, or sent an answer that this client does not understand."""


_BY_CODE: dict[int, type[Error]] = {
    pb.Failure.INVALID_ARGUMENT: InvalidArgument,
    pb.Failure.NOT_FOUND: NotFound,
    pb.Failure.ALREADY_EXISTS: AlreadyExists,
    pb.Failure.WRONG_KIND: WrongKind,
    pb.Failure.NOT_EMPTY: NotEmpty,
    pb.Failure.GENERATION_MISMATCH: GenerationMismatch,
    pb.Failure.VALUE_MISMATCH: ValueMismatch,
    pb.Failure.OUT_OF_RANGE: OutOfRange,
    pb.Failure.TOO_LARGE: TooLarge,
    pb.Failure.TOO_MANY: TooMany,
    pb.Failure.QUOTA_EXCEEDED: QuotaExceeded,
    pb.Failure.NO_SPACE: NoSpace,
    pb.Failure.PERMISSION_DENIED: PermissionDenied,
    pb.Failure.UNAUTHENTICATED: Unauthenticated,
    pb.Failure.NODE_DELETED: NodeDeleted,
    pb.Failure.UNKNOWN_HANDLE: UnknownHandle,
    pb.Failure.LOCK_HELD: LockHeld,
    pb.Failure.LOCK_NOT_HELD: LockLost,
    pb.Failure.SEQUENCER_INVALID: SequencerInvalid,
    pb.Failure.UNAVAILABLE: Unavailable,
    pb.Failure.DEADLINE_EXCEEDED: DeadlineExceeded,
    pb.Failure.OVERLOADED: Overloaded,
    pb.Failure.SESSION_EXPIRED: SessionExpired,
    pb.Failure.REVISION_GONE: RevisionGone,
    pb.Failure.INTERNAL: Internal,
}

TRANSIENT_CODES = frozenset(
    {pb.Failure.OVERLOADED, pb.Failure.UNAVAILABLE, pb.Failure.DEADLINE_EXCEEDED, pb.Failure.INTERNAL}
)


def from_failure(failure: pb.Failure, *, may_have_been_done: bool = False) -> Error:
    kind = _BY_CODE.get(failure.code, Internal)
    if kind is SessionExpired and failure.reason == pb.Failure.SESSION_REVOKED:
        kind = SessionRevoked
    error = kind(failure.message, may_have_been_done=may_have_been_done)
    error.retry_after = failure.retry_after_ms / 1000
    error._reason = failure.reason
    # The fallback for older replicas and session proxies, which send no reason.
    if not failure.reason and failure.message.startswith("wrong cell: "):
        error._reason = pb.Failure.WRONG_CELL
    if failure.HasField("current_generation"):
        error.current = failure.current_generation
    if failure.HasField("current_value"):
        error.current = failure.current_value
    if failure.HasField("part"):
        error.part = failure.part
    return error
