"""Locks and elections."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Self, TypeVar

from .._core import watches
from .._core.feeds import ValueFeed
from .._core.lock import Acquisition, Campaign
from .._core.reads import read_leader
from .._core.router import Router
from .._core.runtime import Runtime
from .._options import check_wait
from .._sequencer import Sequencer
from .._values import Elected, EventKind, LockStatus, to_bytes
from ..errors import Closed
from ._resource import Managed, opens
from ._streams import Follower

T = TypeVar("T")
_ELECTION_EVENTS = (
    EventKind.CREATED,
    EventKind.CONTENTS_MODIFIED,
    EventKind.DELETED,
    EventKind.LOCK_RELEASED,
    EventKind.LOCK_LOST,
)


class Lock(Managed):
    """One acquisition of a lock. As a context manager, it calls `release` at the end of the block."""

    _core: Acquisition

    def __init__(self, runtime: Runtime, core: Acquisition) -> None:
        super().__init__(runtime, core)
        self._entered = threading.Lock()

    @property
    def sequencer(self) -> Sequencer:
        """The fencing token. Use it in `Guard.held`, or send it to the servers that act for the holder."""
        return self._core.sequencer

    @property
    def status(self) -> LockStatus:
        """The status, computed from the clock without a call. It is right even just after a pause."""
        return LockStatus.LOST if self._closed or self._runtime.is_forked else self._core.status

    @property
    def held(self) -> bool:
        """Whether the lock can be trusted now."""
        return self.status is LockStatus.HELD

    def check(self) -> None:
        """Raises `LockLost`, with the reason, unless the lock can be trusted now."""
        self._runtime.check_process()
        if not self.held:
            raise self._core.lost_error()

    async def wait_untrusted(self, *, timeout: float | None = None) -> bool:
        """Waits until the lock is in jeopardy, lost or released. Returns False after `timeout` seconds."""
        return await self._wait(lambda: not self.held, timeout) or not self.held

    async def revalidate(self, *, timeout: float | None = None) -> bool:
        """Waits while the lock is in jeopardy. Returns True if it is held, and so was never lost."""
        await self._wait(lambda: self.status is not LockStatus.IN_JEOPARDY, timeout)
        return self.held

    async def _wait(self, condition: Callable[[], bool], timeout: float | None) -> bool:
        try:
            return await self._runtime.run(lambda: self._core.changes.until(condition, check_wait(timeout)))
        except Closed:
            return True

    async def protect(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` as a task. If the lock becomes untrusted, cancels it and raises `LockLost`.

        Only the asyncio API has this method.
        """
        if not self.held:
            work.close()
            raise self._core.lost_error()
        task, alarm = asyncio.create_task(work), asyncio.create_task(self.wait_untrusted())
        try:
            done, _ = await asyncio.wait([task, alarm], return_when=asyncio.FIRST_COMPLETED)
        finally:
            task.cancel()
            alarm.cancel()
            await asyncio.wait([task, alarm])
        if task not in done:
            raise self._core.lost_error() from (None if task.cancelled() else task.exception())
        return task.result()

    async def release(self) -> None:
        """Releases the lock. Raises `LockLost` if another client may have held it in the meantime.

        If the cell does not answer within the client's timeout, the release continues in the background.
        """
        await self._close()

    async def __aenter__(self) -> Self:
        self._runtime.check_process()
        # Code that treats this like a `threading.Lock` would otherwise run unprotected.
        if self._closed or not self._entered.acquire(blocking=False):
            raise RuntimeError("a Lock is one acquisition: call client.lock() for each `with` block")
        return self


class Leadership(Lock):
    """The `Lock` that the leader of an election holds."""

    _core: Campaign

    @property
    def term(self) -> int:
        """The term, which is greater than those of all earlier leaders."""
        return self.sequencer.generation

    async def proclaim(self, value: bytes | str, *, timeout: float | None = None) -> None:
        """Publishes a new value. Raises `LockLost` if this client no longer leads."""
        await self._runtime.run(lambda: self._core.proclaim(to_bytes(value), timeout))

    async def resign(self) -> None:
        """Lets the next candidate lead. It is the same as `release`."""
        await self.release()


class Election:
    """An election. Candidates lead one at a time, in the order in which they began to campaign."""

    def __init__(self, runtime: Runtime, router: Router, path: str, lock_delay: float) -> None:
        self._runtime = runtime
        self._router = router
        self._path = path
        self._lock_delay = lock_delay

    @opens
    async def campaign(self, value: bytes | str, *, timeout: float | None = None) -> Leadership:
        """Waits until this client leads, and publishes `value`. `timeout` is as for `Client.lock`."""
        core = Campaign(self._router, self._path, timeout, self._lock_delay, to_bytes(value))
        return await Leadership(self._runtime, core)._start()

    async def leader(self, *, timeout: float | None = None) -> Elected | None:
        """Returns the leader, or None if there is none or it has not published its value yet."""
        return await self._runtime.run(lambda: read_leader(self._router, self._path, timeout))

    @opens
    async def observe(self) -> Follower[Elected | None]:
        """Follows the leader."""
        watch = watches.Watch(self._path, kinds=_ELECTION_EVENTS)
        core = ValueFeed(self._router, watch, lambda _: read_leader(self._router, self._path))
        return await Follower(self._runtime, core)._start()
