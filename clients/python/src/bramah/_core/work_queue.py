"""The claim on one item, as in "Work queues" of `docs/protocol.md`."""

import asyncio
import contextlib
import time
from dataclasses import dataclass

from .._proto import bramah_pb2 as pb
from .._txn import Guard, Op, to_operation
from .._values import Event, EventKind, Item
from ..errors import (
    InvalidArgument,
    LockHeld,
    LockLost,
    NodeDeleted,
    NotFound,
    PermissionDenied,
    QueueEmpty,
    QuotaExceeded,
    TransientError,
)
from .lock import Acquisition, lock_request
from .queue import number_of
from .reads import read_file
from .router import Router
from .runtime import log
from .wait import Wait
from .watches import Watch
from .work_queue_listing import Listing

_LINES = 2  # The first idle worker of each line watches. A dead process holds up only its own line.
_LONGEST_DELAY = 3600.0  # A delay stops growing here.


@dataclass(frozen=True)
class Retries:
    max_attempts: int
    first_delay: float

    def delay_after(self, attempt: int) -> float:
        """After its last attempt, an item is set aside at once."""
        if attempt >= self.max_attempts:
            return 0
        return max(self.first_delay, min(self.first_delay * 2.0 ** min(attempt - 1, 64), _LONGEST_DELAY))


class Claim(Acquisition):
    item: Item
    attempt: int

    def __init__(
        self, router: Router, path: str, timeout: float | None, retries: Retries, lock_delay: float
    ) -> None:
        super().__init__(router, lock_request(path, lock_delay, ephemeral=True), 0)
        self.counts_as_attempt = True
        self._wait_for_item = Wait(timeout, f"an item of {path}")
        self._listing = Listing(router, path)
        self._retries = retries
        self._name = ""
        self._has_item = False

    def _node(self, directory: str) -> str:
        return f"{self.path}/{directory}/{self._name}"

    async def start(self) -> None:
        async with self._wait_for_item.limit_outage(self._router.local):
            while True:
                try:
                    if not await self._claim_any():
                        await self._wait_in_line()
                    return
                except (TransientError, QuotaExceeded, LockHeld, LockLost) as error:
                    self.close_handles()
                    is_clear = isinstance(error, TransientError | QuotaExceeded)
                    await self._wait_for_item.pause_after(error if is_clear else QueueEmpty(str(error)))

    def _time_left(self) -> float | None:
        if (left := self._wait_for_item.left) == 0:
            raise QueueEmpty(f"the queue {self.path} had no item within {self._wait_for_item.timeout} s")
        return left

    async def _wait_in_line(self) -> None:
        line = lock_request(f"{self.path}/idle-{self._router.local.id % _LINES}")
        turn = Acquisition(self._router, line, self._time_left())
        watch = Watch(self.path, subtree=True, kinds=[EventKind.CREATED, EventKind.DELETED], buffer=64)
        try:
            # The line only saves requests. Whoever runs out of time in it still takes a last look.
            with contextlib.suppress(QuotaExceeded, PermissionDenied, NodeDeleted, LockHeld):
                await turn.start()
            await self._router.watch(watch)
            while not await self._claim_any():
                limits = [it for it in (self._time_left(), self._listing.next_due_in) if it is not None]
                await _until_item_may_be_free(watch, min(limits, default=None))
        finally:
            self._router.unwatch(watch)
            turn.stop()

    async def _claim_any(self) -> bool:
        """An item may be refused once, because another worker has claimed or finished it.

        The second refusal is an error, as when locks are withheld.
        """
        refused: set[str] = set()
        while names := await self._listing.candidates():
            for name in names:
                try:
                    if await self._claim(name):
                        return True
                except (LockHeld, QuotaExceeded):
                    if name in refused:
                        raise
                    refused.add(name)
                self.close_handles()
        return False

    async def _claim(self, name: str) -> bool:
        """Returns False if the item is gone or delayed, or was set aside."""
        self._name = name
        self._request.path = self._node("claims")
        await self._attempt()
        # Another worker may have failed with it since the listing.
        if self._retries.first_delay and not await self._listing.end_delay(name):
            return False
        if (file := await read_file(self._router, self._node("items"))) is None:
            return False
        counted = await self.while_held([Op.increment(self._node("attempts"))], None)
        self.attempt = counted.outcomes[0].counter.value
        try:
            self.item = Item(number_of(self._node("items")), file.contents)
        except InvalidArgument:
            await self._set_aside(file.contents, "its name is not a number")
            return False
        self._has_item = self.attempt <= self._retries.max_attempts
        if not self._has_item:
            await self._set_aside(file.contents, "it has used up its attempts")
        return self._has_item

    async def _set_aside(self, contents: bytes, reason: str) -> None:
        await self.remove(None, Op.set(self._node("failed"), contents, parents=True))
        log.warning("the item %s was set aside, because %s", self._node("failed"), reason)

    async def remove(self, timeout: float | None, *copy: Op) -> None:
        """A copy is written first, because only an item that exists has a reserve."""
        self._has_item = False
        deletions = [Op.delete(self._node("items")), Op.delete(self._node("attempts"))]
        try:
            await self.while_held([*copy, *deletions], timeout)
        except NotFound:  # An operator has deleted one of the two.
            for deletion in deletions:
                with contextlib.suppress(NotFound):
                    await self.while_held([deletion], timeout)

    def note_exit(self, exception: object) -> None:
        if isinstance(exception, SystemExit | KeyboardInterrupt | asyncio.CancelledError):
            self.counts_as_attempt = False

    def last_write(self) -> pb.Operation | None:
        if not self._has_item:
            return None
        if not self.counts_as_attempt or self._router.work.is_closing:
            note = Op.increment(self._node("attempts"), -1)
        elif delay := self._retries.delay_after(self.attempt):
            note = Op.set(f"{self._node('delays')}-{int((time.time() + delay) * 1000)}", b"", parents=True)
        else:
            return None
        is_intact = [Guard.exists(self._node("items")), Guard.exists(self._node("attempts"))]
        return to_operation([Guard.held(self.sequencer), *is_intact], [note])


async def _until_item_may_be_free(watch: Watch, timeout: float | None) -> None:
    finished = ""  # The claim of a finished item frees nothing.
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while await watch.inbox.wait() and isinstance(event := watch.inbox.items.popleft(), Event):
                match event.kind, event.path.split("/")[-2:]:
                    case EventKind.DELETED, ["items", name]:
                        finished = name
                    case EventKind.DELETED, ["claims" | "delays", name] if name != finished:
                        break
                    case EventKind.CREATED, ["items", _]:
                        break
    watch.inbox.items.clear()  # One look answers all earlier events.
