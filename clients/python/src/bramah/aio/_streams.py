"""Iterators over events and values."""

import contextlib
import copy
import time
import weakref
from typing import Generic, Self, TypeVar

from .._core.feeds import EventFeed, Feed, ValueFeed
from .._core.runtime import Runtime
from .._options import check_wait
from .._values import Event, Gap
from ..errors import Closed, DeadlineExceeded, Error, Forked
from ._resource import Managed

T = TypeVar("T")


class Stream(Managed, Generic[T]):
    """An iterator and context manager. Iteration ends when the stream or its client is closed."""

    def __init__(self, runtime: Runtime, core: Feed[T]) -> None:
        super().__init__(runtime, core)
        self._inbox = core.inbox
        # Breaking out of `for event in client.watch(...)` must not leave the watch running.
        weakref.finalize(self, runtime.post, core.stop)

    async def next(self, *, timeout: float | None = None) -> T:
        """Waits for the next item. Raises `DeadlineExceeded` after `timeout` seconds, or `Closed`.

        A timeout or a cancellation loses no item.
        """
        self._runtime.check_process()
        timeout = check_wait(timeout)
        started = time.monotonic()

        async def wait() -> bool:
            return await self._inbox.wait(None if timeout is None else started + timeout - time.monotonic())

        while True:
            with contextlib.suppress(IndexError):
                return self._inbox.items.popleft()
            if not await self._runtime.run(wait):
                raise DeadlineExceeded(f"nothing changed within {timeout} s")

    async def close(self) -> None:
        """Ends the stream, and wakes whoever waits for it."""
        await self._close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        try:
            return await self.next()
        except Forked:
            raise
        except Closed:
            raise StopAsyncIteration from None


class Watch(Stream[Event | Gap]):
    """A `Stream` of `Event | Gap`. Each event arrives once and in order, across replicas and sessions."""

    _core: EventFeed

    @property
    def revision(self) -> int:
        """The revision after which the watch started."""
        return self._core.watch.started_after or 0


class Follower(Stream[T]):
    """A `Stream` of the current value and then each new one. A slow reader skips to the newest."""

    _core: ValueFeed[T]

    @property
    def current(self) -> T:
        """The newest known value, without a call. It stays available while the cell is unreachable.

        This raises the error that ended the stream, if any, since the value would never change again.
        """
        self._runtime.check_process()
        if self._inbox.error:
            raise copy.copy(self._inbox.error)
        return copy.copy(self._core.current)

    @property
    def refusal(self) -> Error | None:
        """Why the cell refuses the token or the right now, or None. Meanwhile `current` may be stale."""
        return copy.copy(self._core.refusal)
