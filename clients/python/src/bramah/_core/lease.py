"""The "Renewal" of `docs/protocol.md`: how long the session is certainly alive, and how it is kept so."""

import enum
from collections import deque
from math import inf

_DRIFT = 1 / 50
_RETRY_AFTER = 0.25
_MIN_SILENCE, _MAX_SILENCE = 0.9, 2.5
_SIGN_OF_LIFE = 0.7
_LAST_LOOK = 0.1
_UPLOAD_PER_SECOND = 32 << 10


class Action(enum.Enum):
    KEEP_ALIVE = enum.auto()
    LEAVE_SILENT = enum.auto()
    LEAVE_OVERDUE = enum.auto()


class Lease:
    """Counts from when a keep-alive was sent, so that the lease ends here before it ends in the cell.

    Call `step` after the inputs. A time that is not set is infinite.
    """

    def __init__(self) -> None:
        self.valid_until = -inf
        self.closed()

    def is_valid(self, now: float) -> bool:
        """Any thread may ask."""
        return now < self.valid_until

    def closed(self) -> None:
        self.is_busy = False  # The replica owes an answer to something other than a keep-alive.
        self._has_stream = False
        # When each keep-alive was sent, and the shortest lease that was granted since.
        self._unanswered: deque[tuple[float, float]] = deque()
        self._length = self._limit = self._last_sent = inf
        self._failing_since = self._silent_since = self._suspected_at = self._uploaded_at = inf
        self._allowance = 0

    def opened(self, sent: float, length: float, now: float) -> None:
        self.closed()
        self._has_stream = True
        self._limit = min(max(10 * (now - sent), _MIN_SILENCE), _MAX_SILENCE)
        self._sent(sent)
        self.granted(length)

    def heard(self) -> None:
        self._silent_since = self._suspected_at = inf

    def granted(self, length: float) -> None:
        self.heard()
        # A reply does not say which keep-alive it answers, so assume the oldest, with the shortest lease.
        self._unanswered = deque((sent, min(shortest, length)) for sent, shortest in self._unanswered)
        if self._unanswered:
            sent, self._length = self._unanswered.popleft()
            self.valid_until = max(self.valid_until, sent + self._length * (1 - _DRIFT))
            self._failing_since = inf
            if sent >= self._uploaded_at:
                self._allowance = 0

    def failed(self) -> None:
        self.heard()
        if self._unanswered:
            sent, _ = self._unanswered.pop()
            if self._failing_since == inf:
                self._failing_since = sent

    def uploaded(self, size: int, now: float) -> None:
        if seconds := size // _UPLOAD_PER_SECOND:
            self._allowance, self._uploaded_at = max(self._allowance, seconds), now

    def step(self, now: float) -> Action | None:
        """Returns what to do now, and assumes that it is done."""
        if not self._has_stream:
            return None
        if self.is_busy or self._unanswered:
            self._silent_since = min(self._silent_since, now)
        else:
            self.heard()
        if now >= min(self._overdue_at, self._suspected_at + _LAST_LOOK):
            verdict = Action.LEAVE_OVERDUE if now >= self._overdue_at else Action.LEAVE_SILENT
            self.closed()
            return verdict
        action = None
        if now >= self._keep_alive_at:
            action = Action.KEEP_ALIVE
            self._sent(now)
            self._silent_since = min(self._silent_since, now)
        if now >= self._silent_at:
            self._suspected_at = min(self._suspected_at, now)
        return action

    def next_step_at(self, now: float) -> float:
        silence = self._silent_at if self._suspected_at == inf else self._suspected_at + _LAST_LOOK
        search = self.search_at if self.search_at > now else inf
        return min(self._keep_alive_at, self._overdue_at, silence, search)

    @property
    def search_at(self) -> float:
        """From then on, the client should look for another replica."""
        return self._failing_since + _MAX_SILENCE

    def _sent(self, now: float) -> None:
        self._unanswered.append((now, inf))
        self._last_sent = now

    @property
    def _oldest_sent(self) -> float:
        return self._unanswered[0][0] if self._unanswered else inf

    @property
    def _keep_alive_at(self) -> float:
        regular = self._last_sent + self._length / 3
        if self._unanswered:
            return regular
        retry = inf if self._failing_since == inf else self._last_sent + _RETRY_AFTER
        return min(regular, retry, self._silent_since + 0.4 * self._limit)

    @property
    def _silent_at(self) -> float:
        patience = min(self._limit + self._allowance, max(self._limit, self._length / 2))
        # The probe gets time of its own, so a pause of this process is not blamed on the replica.
        return max(self._silent_since + patience, self._oldest_sent + _SIGN_OF_LIFE)

    @property
    def _overdue_at(self) -> float:
        return min(self._oldest_sent, self._failing_since) + max(self._length * 2 / 3, _MAX_SILENCE)
