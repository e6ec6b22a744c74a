"""Finds a replica that is nearer than the current one."""

import asyncio
import contextlib
import secrets
from math import inf

from .._options import Options
from ..errors import Error
from .stream import dial

# A replica is near if its round trip exceeds the shortest by at most a quarter and this time.
_TOLERANCE = 0.005
_SAMPLES = 3
_TIMEOUT = 2.0
_FIRST_PAUSE = 10.0
_LONGEST_PAUSE = 600.0


class Distances:
    def __init__(self, options: Options) -> None:
        self._options = options
        # The shortest round trip ever seen to each address, because load only lengthens one.
        self._shortest: dict[str, float] = {}
        self._pause = _FIRST_PAUSE
        self._due = inf

    def connected(self, now: float) -> None:
        self._pause, self._due = _FIRST_PAUSE, now + _FIRST_PAUSE

    def begin_survey(self, now: float) -> bool:
        """Returns whether one is due. They get rarer while a stream lasts."""
        if now < self._due:
            return False
        self._pause, self._due = min(self._pause * 2, _LONGEST_PAUSE), now + self._pause
        return True

    async def nearer(self, current: str, others: list[str]) -> str | None:
        """Returns one of the nearest addresses that answer, unless `current` is among them."""
        self._shortest = {a: time for a, time in self._shortest.items() if a in (current, *others)}
        if self._shortest.get(current, inf) <= _TOLERANCE:
            return None
        if not _TOLERANCE < (own := await self._measure(current)) < inf:
            return None
        times = await asyncio.gather(*map(self._measure, others))
        limit = min(times) * 1.25 + _TOLERANCE
        near = [address for address, time in zip(others, times, strict=True) if time <= limit]
        return secrets.choice(near) if own > limit else None

    async def _measure(self, address: str) -> float:
        """Returns infinity if it does not answer now."""
        try:
            with contextlib.closing(await dial(address, self._options, _TIMEOUT)) as stream:
                times = [await stream.round_trip(_TIMEOUT) for _ in range(_SAMPLES)]
        except Error:
            return inf
        self._shortest[address] = min(self._shortest.get(address, inf), *times)
        return self._shortest[address]
