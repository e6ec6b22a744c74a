"""The time for which a caller is willing to wait for a lock or an item."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable

from .._options import check_wait
from ..errors import Error, Outage
from .addresses import backoff
from .runtime import log
from .session import Session

# Even the shortest wait outlasts an election or a reconnection.
_SHORTEST_OUTAGE = 0.9
_LOOK_EVERY = 0.1
_LONGEST_PAUSE = 1.0


class Wait:
    def __init__(self, timeout: float | None, what: str) -> None:
        self.timeout = check_wait(timeout)
        self._what = what
        self._began = time.monotonic()
        self._failures = 0

    @property
    def left(self) -> float | None:
        return None if self.timeout is None else max(self._began + self.timeout - time.monotonic(), 0)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds if (left := self.left) is None else min(seconds, left))

    async def pause_after(self, error: Error) -> None:
        """Raises the error if no time is left."""
        if self.left == 0:
            raise error
        log.warning("still waiting for %s: %s", self._what, error)
        self._failures += 1
        await self.sleep(backoff(self._failures, _LONGEST_PAUSE))

    @contextlib.asynccontextmanager
    async def limit_outage(
        self, session: Session, unless: Callable[[], object] = bool
    ) -> AsyncIterator[None]:
        """Once the time is up, ends the block if the cell does not serve. A slow cell gets to answer."""
        if (left := self.left) is None:
            yield
            return
        loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
        timer: asyncio.TimerHandle

        def look() -> None:
            nonlocal timer
            if session.has_outage and not unless():
                limit.reschedule(loop.time())
            else:
                timer = loop.call_later(_LOOK_EVERY, look)

        timer = loop.call_later(max(left, _SHORTEST_OUTAGE) + _LOOK_EVERY, look)
        try:
            async with limit:
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise Outage(f"cannot get {self._what} within {self.timeout:g} s: {session.describe()}") from None
        finally:
            timer.cancel()
