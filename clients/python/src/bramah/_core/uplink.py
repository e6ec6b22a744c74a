"""Tracks how much of an upload has reached the replica, by the answers to HTTP/2 pings between its parts."""

from collections import deque

PING_EVERY = 8 << 10
_MIN_WINDOW, _MAX_WINDOW = 128 << 10, 8 << 20
_MAX_DELAY = 1.0


class Uplink:
    """A keep-alive cannot overtake the bytes before it, so only about a second's worth may be in transit."""

    def __init__(self) -> None:
        self._window = _MIN_WINDOW
        self._unmarked = 0
        # For each unanswered ping: when it was sent, and the bytes since the previous one.
        self._pings: deque[tuple[float, int]] = deque()
        self._in_transit = 0

    @property
    def has_room(self) -> bool:
        return self._in_transit < self._window

    def sent(self, size: int, now: float) -> bool:
        """Returns whether a ping must follow these bytes."""
        self._unmarked += size
        if self._unmarked < PING_EVERY:
            return False
        self._pings.append((now, self._unmarked))
        self._in_transit += self._unmarked
        self._unmarked = 0
        return True

    def answered(self, now: float) -> None:
        if self._pings:
            sent, size = self._pings.popleft()
            self._in_transit -= size
            # Only a window that is in use grows, since an idle link says nothing about its speed.
            growth = size if 2 * self._in_transit >= self._window else 0
            self._window = min(self._window + growth, _MAX_WINDOW) if now - sent < _MAX_DELAY else _MIN_WINDOW
