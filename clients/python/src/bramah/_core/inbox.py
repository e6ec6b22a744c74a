"""How the client's thread passes changes to those who wait for them."""

import asyncio
import contextlib
import copy
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

from ..errors import Closed, Error

T = TypeVar("T")


class Changes:
    """A condition variable without a mutex, since all its users are on one thread."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        self._event.set()
        self._event.clear()

    async def next(self) -> None:
        await self._event.wait()

    async def until(self, condition: Callable[[], object], timeout: float | None = None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while not condition():
                    await self.next()
        return bool(condition())


class Inbox(Generic[T]):
    """A queue that drops its oldest item when it is full. Without a capacity, its writer must bound it.

    The reader takes items on its own thread. No item is ever in transit between threads, so a cancelled
    wait cannot lose one.
    """

    def __init__(self, capacity: int | None) -> None:
        self.items: deque[T] = deque(maxlen=capacity)
        self.error: Error | None = None
        self.changes = Changes()
        self.on_empty: Callable[[], None] | None = None  # Called when a reader finds nothing.

    def put(self, item: T) -> None:
        self.items.append(item)
        self.changes.notify()

    def end(self, error: Error) -> None:
        self.error = self.error or error
        self.changes.notify()

    def close(self) -> None:
        self.items.clear()
        self.end(Closed("the watch is closed"))

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits for an item. Raises the error that ended the queue once it is empty."""
        ready = await self.changes.until(self._is_ready, timeout)
        if self.error and not self.items:
            raise copy.copy(self.error)
        return ready

    def _is_ready(self) -> bool:
        if self.items or self.error:
            return True
        if self.on_empty:
            self.on_empty()
        return False
