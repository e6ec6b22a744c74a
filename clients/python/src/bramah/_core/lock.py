"""One acquisition of a lock, and the leadership that is built on it."""

import asyncio
import contextlib
import copy
from math import inf

from .._options import check_seconds
from .._proto import bramah_pb2 as pb
from .._sequencer import Sequencer, to_message
from .._txn import Guard, Op, to_operation
from .._values import LockStatus
from ..errors import (
    Closed,
    DeadlineExceeded,
    Error,
    LockHeld,
    LockLost,
    NodeDeleted,
    NotFound,
    SequencerInvalid,
    SessionRevoked,
    Unavailable,
    UnknownHandle,
    WrongKind,
)
from .cells import is_refusal
from .handle import Handle
from .inbox import Changes
from .resource import Resource
from .router import Router
from .runtime import log
from .wait import Wait
from .work import Worker

_FIRST_ASKS = 4
_OPEN_ROUNDS = 8  # Ephemeral directories come and go, so one round does not settle what a node is.
UNTIL_STOP = object()


def lock_request(
    path: str, lock_delay: float = 0, *, create: bool = True, ephemeral: bool = False
) -> pb.OpenNode:
    file = pb.Creation(kind=pb.KIND_FILE, parents=True, ephemeral=ephemeral, ephemeral_parents=ephemeral)
    return pb.OpenNode(
        path=path,
        mode=pb.Mode(write=True),
        create=file if create else None,
        lock_delay_ms=round(check_seconds("lock_delay", lock_delay, 0, 60) * 1000),
    )


class Acquisition(Resource):
    sequencer: Sequencer

    def __init__(
        self,
        router: Router,
        request: pb.OpenNode,
        timeout: float | None,
        *,
        shared: bool = False,
        changes: Changes | None = None,
    ) -> None:
        self.path = request.path
        self.changes = changes or Changes()
        self._router = router
        self._request = request
        self._patience = Wait(timeout, f"the lock {self.path}")
        self._shared = shared
        self._handle: Handle | None = None
        self._last_status: LockStatus | None = None
        self._is_writing_last = False

    @property
    def status(self) -> LockStatus:
        return LockStatus.LOST if self._router.work.is_closing else self._status_in_cell

    @property
    def _status_in_cell(self) -> LockStatus:
        return self._handle.status if self._handle else LockStatus.LOST

    def lost_error(self) -> LockLost:
        if self._router.work.is_closing and self._status_in_cell is LockStatus.HELD:
            return LockLost(f"stop the work under the lock {self.sequencer}: its client is closed")
        cause = self._handle and self._last_status is not LockStatus.IN_JEOPARDY and self._handle.error
        return LockLost(f"another client may hold the lock {self.sequencer}: {cause or 'the lease ran out'}")

    def adopt(self) -> bool:
        """Lets a close wait for the calling thread or task. Returns False if it is too late for that."""
        self._router.work.acquirers[self] = Worker.current()
        return not self._router.work.is_closing

    def disown(self) -> None:
        self._router.work.acquirers.pop(self, None)

    def begin_work(self, work: object = UNTIL_STOP) -> bool:
        """Keeps a revocation, a loss or a close from passing the lock on, until `end_work` or else `stop`.

        Any thread may call this. It returns False if that may have happened already.
        """
        assert self._handle
        self._handle.work.add(work)
        self._router.work.running[self, work] = Worker.current()
        is_lost = isinstance(self._handle.error, SessionRevoked | NodeDeleted | UnknownHandle)
        return not (is_lost or self._router.work.is_closing)

    def end_work(self, work: object) -> None:
        self._router.work.running.pop((self, work), None)
        if self._handle:
            self._handle.end_work(work)

    def check_handle(self) -> None:
        assert self._handle
        self._handle.check()
        if self._router.work.is_closing:
            raise Closed("the client is closed: connect again")

    async def start(self) -> None:
        async with self._patience.limit_outage(self._router.local):
            while True:
                try:
                    return await self._attempt()
                except (Unavailable, DeadlineExceeded) as error:
                    self.close_handles()
                    await self._patience.pause_after(error)
                except Error as error:
                    if not is_refusal(error):
                        raise
                    self.close_handles()  # The directory was mounted just after it was opened.

    async def _attempt(self) -> None:
        self._request.try_acquire, self._request.shared = True, self._shared
        await self.open()
        await self.acquire(self._patience.left)

    async def open(self) -> None:
        for rounds_left in reversed(range(_OPEN_ROUNDS)):
            try:
                self._handle = await self._router.open(self._request, self.changes)
                return
            except WrongKind:
                if self._request.create.kind != pb.KIND_FILE or not rounds_left:
                    raise
            # A directory or a counter has a lock too. If there is none, the obstacle is above the node.
            existing = copy.deepcopy(self._request)
            existing.ClearField("create")
            with contextlib.suppress(NotFound):
                self._handle = await self._router.open(existing, self.changes)
                return

    async def acquire(self, timeout: float | None) -> None:
        handle, wait = self._handle, timeout != 0
        assert handle
        # Without a wait for others, the limit covers only a reconnection or a jeopardy.
        limit = asyncio.timeout(timeout if wait else self._router.local.options.timeout)
        request = pb.Acquire(handle=handle.number, shared=self._shared, wait=wait)
        # A reconnection must not use up a short limit, or a free lock would seem to be held.
        resyncs = handle.resyncs
        for _ in range(_FIRST_ASKS if handle.lock_generation is None else 0):
            resyncs = await self._ask(handle, request, None)
            if resyncs == handle.resyncs:
                break
        try:
            async with limit:
                await self._wait(handle, request, resyncs)
        except TimeoutError:
            why = handle.withheld() or "see `bramah lock ls`"
            seconds = self._patience.timeout
            raise LockHeld(f"the lock {handle.path} was not granted within {seconds} s: {why}") from None
        assert handle.lock_generation is not None
        path = self._router.sequencer_path(handle.cell, handle.path, handle.has_moved)
        self.sequencer = Sequencer(path, handle.instance, handle.lock_generation, self._shared)

    async def _ask(self, handle: Handle, request: pb.Acquire, timeout: float | None) -> int:
        """Returns the value of `handle.resyncs` for which the answer is valid."""
        resyncs = handle.resyncs
        try:
            outcome = await handle.call(pb.Operation(acquire=request), timeout)
        except Error as error:
            error.may_have_been_done = False  # Closing the handle undoes it.
            raise
        # On a new stream, the answer may be a stored one that is out of date.
        if resyncs == handle.resyncs:
            handle.reported(outcome.lock.state)
        return resyncs

    async def _wait(self, handle: Handle, request: pb.Acquire, resyncs: int) -> None:
        while self.status is not LockStatus.HELD:
            self.check_handle()
            if handle.lock_generation is None and resyncs != handle.resyncs:
                resyncs = await self._ask(handle, request, inf)
            else:
                await self.changes.next()

    async def while_held(self, ops: list[Op], timeout: float | None) -> pb.TxnDone:
        outcome = await self._router.call(to_operation([Guard.held(self.sequencer)], ops), timeout)
        if not outcome.txn.held:
            raise LockLost(f"the lock {self.sequencer} is no longer held: acquire it again")
        return outcome.txn

    def note_exit(self, exception: object) -> None:
        """Learns how the `with` block has ended. Any thread may call this."""

    def last_write(self) -> pb.Operation | None:
        """Returns what a recipe writes just before the release."""
        return None

    def stop(self) -> None:
        if self._last_status is None:
            self._last_status = self._status_in_cell
            if self._last_status is not LockStatus.LOST and (write := self.last_write()):
                self._is_writing_last = True
                self._router.finish(self._close_after(write))
        if not self._is_writing_last:
            self.close_handles()
        self.end_work(UNTIL_STOP)
        self.disown()

    async def _close_after(self, write: pb.Operation) -> None:
        try:
            await self._router.call(write)
        except Error as error:
            log.warning("cannot record how the work under %s has ended: %s", self.sequencer, error)
        finally:
            self.close_handles()

    def close_handles(self) -> None:
        if self._handle:
            self._handle.close()

    async def stopped(self, timeout: float | None) -> None:
        handle = self._handle
        assert handle
        if self._last_status is LockStatus.LOST:
            if isinstance(handle.error, Closed):
                return
            raise self.lost_error()
        if not await self.changes.until(lambda: handle.close_result, self._router.patience(timeout)):
            log.warning(
                "the release of %s is not confirmed yet, and continues in the background", handle.path
            )
        result = handle.close_result
        if isinstance(result, Error) and not isinstance(result, Closed) and not result.may_have_been_done:
            raise LockLost(f"the lock {self.sequencer} was lost before its release: {result}")
        if self._last_status is LockStatus.IN_JEOPARDY and not isinstance(result, pb.Outcome):
            raise self.lost_error()


class Campaign(Acquisition):
    def __init__(
        self, router: Router, path: str, timeout: float | None, lock_delay: float, value: bytes
    ) -> None:
        super().__init__(router, lock_request(path, lock_delay), timeout)
        self._value = value
        self.was_admitted = False

    async def open(self) -> None:
        await super().open()
        self.was_admitted = True

    async def _attempt(self) -> None:
        await super()._attempt()
        await self.proclaim(self._value, None)

    async def is_over(self) -> bool:
        """Asks the cell, which may know of a loss that it has not reported yet."""
        check = pb.CheckSequencer(sequencer=to_message(self.sequencer))
        try:
            await self._router.call(pb.Operation(check_sequencer=check))
        except Error as error:
            return isinstance(error, SequencerInvalid)
        return False

    async def proclaim(self, value: bytes, timeout: float | None) -> None:
        write = Op.set(self.sequencer.path, b"term %d\n%b" % (self.sequencer.generation, value))
        await self.while_held([write], timeout)
