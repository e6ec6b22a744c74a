"""Locks and elections."""

import asyncio
import functools
import itertools
import threading
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Self, TypeVar

from .._core import watches
from .._core.addresses import backoff
from .._core.feeds import ValueFeed
from .._core.lock import Acquisition, Campaign
from .._core.reads import read_leader
from .._core.router import Router
from .._core.runtime import Runtime, is_blocking, log
from .._options import check_wait
from .._sequencer import Elected, Sequencer
from .._txn import Op
from .._values import EventKind, LockStatus, to_bytes
from ..errors import (
    Closed,
    Forked,
    InvalidArgument,
    LockLost,
    NodeDeleted,
    PermissionDenied,
    TransientError,
    Unauthenticated,
)
from ._resource import Managed, is_entering, opens
from ._streams import Follower

T = TypeVar("T")
_LONGEST_PAUSE = 1.0
_PASSING = (LockLost, NodeDeleted, TransientError)
_ELECTION_EVENTS = (
    EventKind.CREATED,
    EventKind.CONTENTS_MODIFIED,
    EventKind.DELETED,
    EventKind.LOCK_RELEASED,
    EventKind.LOCK_LOST,
)


class Lock(Managed):
    """One acquisition of a lock. As a context manager, it calls `release` at the end of the block.

    If an operator ends the session, the lock passes on only when its `with` block and `protect` have ended,
    or the lease has run out. If another session deletes the node, or an ACL change takes the lock away, a
    cell of version 6 waits up to a minute for them or for `release`. A lock that is used without them passes
    on at once.

    A lock that you drop without a `with` block or a `release` stays held until its client is closed.
    """

    _core: Acquisition
    # The application has got the lock, and no `with` statement is responsible for it.
    _is_loose = False
    _was_untrusted = False

    def __init__(self, runtime: Runtime, core: Acquisition) -> None:
        super().__init__(runtime, core)
        self._entered = threading.Lock()
        self._alarms: list[asyncio.Task[None]] = []

    async def _start(self, operation: str) -> Self:
        await super()._start(operation)
        if not self._core.adopt():
            self._abandon()
            raise Closed("the client is closed: connect again")
        self._is_loose = not (is_blocking() or is_entering.get())  # The blocking API decides this later.
        return self

    def __del__(self) -> None:
        """An exception from a signal handler can strike where no `try` statement covers the lock."""
        self._core.disown()
        if not self._is_loose:
            self._runtime.post(self._core.stop)
        elif self.status is not LockStatus.LOST:
            message = f"the lock {self.sequencer} was dropped, and stays held until its client is closed"
            self._runtime.post(lambda: log.warning("%s", message))

    @property
    def sequencer(self) -> Sequencer:
        """The fencing token. Use it in `Guard.held`, or send it to the servers that act for the holder."""
        return self._core.sequencer

    @property
    def status(self) -> LockStatus:
        """The status, computed from the clock without a call. It is right even just after a pause."""
        status = self._core.status  # It comes first, so that a release is never taken for a loss.
        if self._closed or self._runtime.is_forked:
            return LockStatus.LOST
        if status is not LockStatus.HELD:
            self._was_untrusted = True
        return status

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

    def on_untrusted(self, callback: Callable[[], object]) -> None:
        """Calls `callback` once when the lock is in jeopardy or lost, but not when you release it.

        It runs on the current event loop, or in the blocking API on a thread of its own.
        """
        self._alarms.append(asyncio.create_task(self._alarm(callback)))

    async def _alarm(self, callback: Callable[[], object]) -> None:
        await self.wait_untrusted()
        self._raise_alarm(callback)

    def _raise_alarm(self, callback: Callable[[], object]) -> None:
        if self._was_untrusted or not self._closed:
            callback()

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

        It ends only after the task has, however often it is cancelled. Only the asyncio API has this method.
        Cancelling does not stop `asyncio.to_thread`, so lock such work in its thread, with the blocking API.
        """
        token = object()
        try:
            if not (self._core.begin_work(token) and self.held):
                work.close()
                raise self._core.lost_error()
            return await self._run_while_trusted(work)
        finally:
            self._runtime.post(functools.partial(self._core.end_work, token))

    async def _run_while_trusted(self, work: Coroutine[Any, Any, T]) -> T:
        task, alarm = asyncio.create_task(work), asyncio.create_task(self.wait_untrusted())
        try:
            done, _ = await asyncio.wait([task, alarm], return_when=asyncio.FIRST_COMPLETED)
        finally:
            task.cancel()
            alarm.cancel()
            await _outwait(task, alarm)
        if task not in done:
            raise self._core.lost_error() from (None if task.cancelled() else task.exception())
        return task.result()

    async def release(self, *, delete: bool = False, timeout: float | None = None) -> None:
        """Releases the lock. Raises `LockLost` if another client may have held it in the meantime.

        If the cell does not answer in time, the release continues in the background. `delete` deletes the
        node of an exclusive lock in the same step, so that its waiters get `NodeDeleted`.
        """
        if not delete or self._closed:
            return await self._close(timeout)
        if self.sequencer.shared:
            raise InvalidArgument(f"{self.sequencer} is shared: only an exclusive holder may delete its node")
        try:
            self._closed = True
            await self._stopped(lambda: self._core.while_held([Op.delete(self.sequencer.path)], timeout))
        finally:
            self._abandon()

    async def _stopped(self, wait: Callable[[], Awaitable[object]]) -> None:
        await self._runtime.call("release", self._core.path, wait)

    async def __aenter__(self) -> Self:
        self._is_loose = False
        self._runtime.check_process()
        # Code that treats this like a `threading.Lock` would otherwise run unprotected.
        if self._closed or not self._entered.acquire(blocking=False):
            raise RuntimeError("a Lock is one acquisition: call client.lock() for each `with` block")
        if not self._core.begin_work():
            self._abandon()
            raise self._core.lost_error()
        return self

    async def __aexit__(self, *exception: object) -> None:
        self._core.note_exit(exception[1])
        await super().__aexit__(*exception)


async def _outwait(*tasks: "asyncio.Task[Any]") -> None:
    """Waits for the tasks, and puts off any cancellation until they are done."""
    cancellation = None
    while not all(task.done() for task in tasks):
        try:
            await asyncio.wait(tasks)
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation:
        raise cancellation


class Leadership(Lock):
    """The `Lock` that the leader of an election holds."""

    _core: Campaign

    @property
    def term(self) -> int:
        """The term. It grows with each leader, from cell version 6 on even if the file is deleted."""
        return self.sequencer.generation

    async def proclaim(self, value: bytes | str, *, timeout: float | None = None) -> None:
        """Publishes a new value. Raises `LockLost` if this client no longer leads."""
        await self._runtime.call(
            "proclaim", self._core.path, lambda: self._core.proclaim(to_bytes(value), timeout)
        )

    async def resign(self, *, timeout: float | None = None) -> None:
        """Lets the next candidate lead. It is the same as `release`."""
        await self.release(timeout=timeout)

    async def _was_taken_away(self) -> bool:
        """Whether the term was lost or in doubt, other than by the application's own doing."""
        if self._closed or self._runtime.is_forked:
            return False
        is_over = self.held and not self._was_untrusted and await self._runtime.run(self._core.is_over)
        return is_over or not self.held or self._was_untrusted


class Election:
    """An election. Candidates lead one at a time, in the order in which they began to campaign."""

    def __init__(self, runtime: Runtime, router: Router, path: str, lock_delay: float) -> None:
        self._runtime = runtime
        self._router = router
        self._path = path
        self._lock_delay = lock_delay
        self._was_admitted = False

    @property
    def _is_closed(self) -> bool:
        return self._router.work.is_closing or self._router.local.is_closed

    @opens
    async def campaign(self, value: bytes | str, *, timeout: float | None = None) -> Leadership:
        """Waits until this client leads, and publishes `value`. `timeout` is as for `Client.lock`."""
        core = Campaign(self._router, self._path, timeout, self._lock_delay, to_bytes(value))
        try:
            return await Leadership(self._runtime, core)._start("campaign")
        finally:
            self._was_admitted |= core.was_admitted

    async def run(
        self, value: bytes | str, work: Callable[[Leadership], Coroutine[Any, Any, object]]
    ) -> None:
        """Runs `work` whenever this client leads, and campaigns again after an outage or a lost leadership.

        With asyncio, `work` is cancelled as soon as the leadership is in doubt. In the blocking API it is a
        plain function, which must then return: let it loop `while not leadership.wait_untrusted(...)`.
        If it raises `LockLost` or a `TransientError`, the client resigns and campaigns again too. So it does
        after any other exception, such as `GuardFailed`, if the leadership turns out to be lost or in doubt.
        Once the cell has admitted this candidate, a refused token or a withdrawn right counts as an outage.

        This resigns and ends when `work` returns or raises another exception as the leader, when the caller
        is cancelled or interrupted, or when the client is closed.
        """
        await self._run(value, lambda leadership: leadership.protect(work(leadership)))

    async def _run(self, value: bytes | str, lead: Callable[[Leadership], Awaitable[object]]) -> None:
        try:
            for failures in itertools.count(1):
                if await self._lead_once(value, lead):
                    return
                await self._runtime.run(functools.partial(asyncio.sleep, backoff(failures, _LONGEST_PAUSE)))
        except Closed as error:
            if isinstance(error, Forked) or not self._is_closed:
                raise

    async def _lead_once(self, value: bytes | str, lead: Callable[[Leadership], Awaitable[object]]) -> bool:
        """Returns whether the work is done."""
        has_led = False
        try:
            async with self.campaign(value) as leadership:
                has_led = True
                try:
                    await lead(leadership)
                except _PASSING:
                    raise
                except Exception as error:
                    if self._is_closed or not await leadership._was_taken_away():
                        raise
                    raise LockLost(
                        f"term {leadership.term} is over, and its work raised {error!r}"
                    ) from error
                # The work may have returned because of a jeopardy that is over by now.
                return leadership.held and not leadership._was_untrusted
        except (*_PASSING, Unauthenticated, PermissionDenied) as error:
            # A right that the work itself lacks is a mistake, which another term would not cure.
            is_gap = self._was_admitted and (isinstance(error, Unauthenticated) or not has_led)
            if not (is_gap or isinstance(error, _PASSING)):
                raise
            if not self._is_closed:
                log.warning("campaigning for %s again: %s", self._path, error)
            return False

    async def leader(self, *, timeout: float | None = None) -> Elected | None:
        """Returns the leader, or None if there is none or it has not published its value yet."""
        return await self._runtime.call(
            "leader", self._path, lambda: read_leader(self._router, self._path, timeout)
        )

    @opens
    async def observe(self, *, timeout: float | None = None) -> Follower[Elected | None]:
        """Follows the leader. `timeout` limits only the start."""
        router, path = self._router, self._path
        core = ValueFeed(
            router,
            watches.Watch(path, kinds=_ELECTION_EVENTS),
            lambda _, left: read_leader(router, path, left),
            timeout,
            key=lambda leader: leader and (leader, leader.sequencer.instance),
        )
        return await Follower(self._runtime, core)._start("observe")
