"""How long the session is certainly alive, and when to give up on a replica that does not extend it."""

from collections import deque
from math import inf

_DRIFT = 1 / 50
_RETRY_AFTER = 0.25
_MIN_SILENCE, _MAX_SILENCE = 0.9, 2.5


class Lease:
    """Counts from when a keep-alive was sent, so that the lease ends here before it ends in the cell."""

    def __init__(self) -> None:
        self.valid_until = -inf
        self.last_sent = -inf
        self._length = inf
        # When each keep-alive was sent, and the shortest lease that was granted since.
        self._unanswered: deque[tuple[float, float]] = deque()
        self._failing_since = inf

    def is_valid(self, now: float) -> bool:
        """Any thread may ask."""
        return now < self.valid_until

    @property
    def awaits_reply(self) -> bool:
        return bool(self._unanswered)

    @property
    def keep_alive_at(self) -> float:
        must_retry = self._failing_since < inf and not self._unanswered
        return self.last_sent + (_RETRY_AFTER if must_retry else self._length / 3)

    @property
    def look_elsewhere_at(self) -> float:
        return self._failing_since + _MAX_SILENCE

    @property
    def overdue_at(self) -> float:
        oldest = self._unanswered[0][0] if self._unanswered else inf
        return min(oldest, self._failing_since) + max(self._length * 2 / 3, _MAX_SILENCE)

    def sent(self, now: float) -> None:
        self._unanswered.append((now, inf))
        self.last_sent = now

    def granted(self, length: float) -> None:
        # A reply does not say which keep-alive it answers, so assume the oldest, with the shortest lease.
        self._unanswered = deque((sent, min(shortest, length)) for sent, shortest in self._unanswered)
        if self._unanswered:
            sent, self._length = self._unanswered.popleft()
            self.valid_until = max(self.valid_until, sent + self._length * (1 - _DRIFT))
            self._failing_since = inf

    def failed(self) -> None:
        if self._unanswered:
            self._failing_since = min(self._failing_since, self._unanswered.pop()[0])

    def stream_lost(self) -> None:
        self._unanswered.clear()
        self._failing_since = inf


class Silence:
    """Detects a replica that owes a reply and sends nothing, even when probed with a keep-alive."""

    def __init__(self, round_trip: float) -> None:
        self._limit = min(max(10 * round_trip, _MIN_SILENCE), _MAX_SILENCE)
        self._progress = 0
        self.probe_at = inf
        self.give_up_at = inf

    def observe(self, progress: int, now: float, *, owes_reply: bool) -> None:
        if progress != self._progress or not owes_reply:
            self._progress, self.probe_at, self.give_up_at = progress, inf, inf
        if owes_reply and self.probe_at == self.give_up_at == inf:
            self.probe_at = now + 0.4 * self._limit

    def probed(self, now: float) -> None:
        # The rest counts from the probe, so a pause of this process is not blamed on the replica.
        if now >= self.probe_at:
            self.probe_at, self.give_up_at = inf, now + 0.6 * self._limit + 0.1
