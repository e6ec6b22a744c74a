"""Puts items into a queue and takes them, as in "Queues" of `docs/protocol.md`."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import TypeVar

from .._proto import bramah_pb2 as pb
from .._txn import Guard, Op, to_operation
from .._values import EventKind, Item, to_file
from ..errors import (
    Closed,
    Error,
    InvalidArgument,
    LockHeld,
    LockLost,
    NodeDeleted,
    NotFound,
    QueueEmpty,
    TransientError,
)
from .addresses import backoff
from .cells import Deadline
from .lock import Acquisition, lock_request
from .reads import read_file
from .resource import Resource
from .router import Router
from .runtime import log
from .wait import Wait
from .watches import Watch

T = TypeVar("T")
_PASSING = (TransientError, LockLost, NodeDeleted, NotFound)
_LONGEST_PAUSE = 1.0
_SHORTEST_TRY = 0.1
_PUT_BACK_FOR = 60.0


async def put(router: Router, path: str, contents: bytes, timeout: float | None) -> int:
    deadline = router.deadline(timeout)
    add = pb.Increment(path=f"{path}/last", delta=1, create=True)
    try:
        number = (await router.call(pb.Operation(increment=add), deadline.left)).counter.value
    except Error as error:
        error.may_have_been_done = False  # An unused number does no harm.
        raise
    write = pb.SetContents(
        path=f"{path}/items/{number:019}", contents=contents, if_generation=0, parents=True
    )
    await router.call(pb.Operation(set_contents=write), deadline.left)
    return number


def number_of(path: str) -> int:
    if not re.fullmatch(r"[0-9]{1,20}", name := path.rpartition("/")[2]):
        raise InvalidArgument(f"{path} is not a queue item: delete it")
    return int(name)


class Taking(Resource):
    """Takes one item for a caller who may give up at any moment. It goes back unless `is_delivered`."""

    item: Item

    def __init__(self, router: Router, path: str, timeout: float | None) -> None:
        self.is_delivered = False
        self._router = router
        self._path = path
        self._patience = Wait(timeout, f"an item of {path}")
        self._is_stopped = False
        self.is_in_doubt = False  # A deletion of the item may have happened.
        self._prepare_turn()

    def _prepare_turn(self) -> None:
        self._lock = Acquisition(self._router, lock_request(f"{self._path}/lock"), self._patience.left)
        self._watch = Watch(f"{self._path}/items", subtree=True, kinds=[EventKind.CREATED], buffer=1)
        self._watch.inbox.changes = self._lock.changes
        self._deletion: asyncio.Task[None] | None = None

    async def start(self) -> None:
        # The outcome of a deletion decides who has the item.
        async with self._patience.limit_outage(self._router.local, unless=lambda: self._deletion):
            while True:
                try:
                    return await self._take_in_turn()
                except _PASSING as error:
                    if self.is_in_doubt:
                        raise
                    self._router.unwatch(self._watch)
                    self._lock.stop()
                    await self._patience.pause_after(error)
                self._prepare_turn()

    async def _outlast_outage(self, attempt: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await attempt()
            except TransientError as error:
                await self._patience.pause_after(error)

    async def _take_in_turn(self) -> None:
        try:
            await self._lock.start()
        except LockHeld:
            raise QueueEmpty(f"{self._empty()}, or an earlier consumer still holds its lock") from None
        name = await self._first() or await self._wait_for_first()
        self._item_path = path = f"{self._watch.path}/{name}"
        number = number_of(path)
        file = to_file(await self._router.call(pb.Operation(get_contents=pb.GetContents(path=path))))
        self.item = Item(number, file.contents)
        try:
            await self._outlast_outage(self._await_deletion)
        except LockLost:
            # No earlier deletion can pass its guard now. If the item is gone, nobody knows who took it.
            if self.is_in_doubt:
                remaining = await self._outlast_outage(lambda: read_file(self._router, path))
                self.is_in_doubt = remaining is None
            raise

    async def _await_deletion(self) -> None:
        self._deletion = asyncio.create_task(self._delete())  # Its outcome is needed if the caller leaves.
        await asyncio.wait([self._deletion])
        self._deletion.result()

    async def _delete(self) -> None:
        try:
            await self._lock.while_held([Op.delete(self._item_path)], None)
        except Error as error:
            # The guard has held if the item is missing, so only this client can have deleted it.
            if not (isinstance(error, NotFound) and self.is_in_doubt):
                self.is_in_doubt |= error.may_have_been_done
                raise

    async def _first(self) -> str | None:
        read = pb.ReadDirectory(path=self._watch.path, limit=1)
        try:
            entries = (await self._router.call(pb.Operation(read_directory=read))).directory.entries
        except NotFound:
            return None
        return entries[0].name if entries else None

    async def _wait_for_first(self) -> str:
        if self._patience.left == 0:
            raise self._empty()
        await self._router.watch(self._watch)
        events = self._watch.inbox

        def has_news() -> object:
            self._lock.check_handle()
            return events.items or events.error

        while not (name := await self._first()):
            if not await events.changes.until(has_news, self._patience.left):
                raise self._empty()
            await events.wait()
            events.items.clear()
        return name

    def _empty(self) -> QueueEmpty:
        return QueueEmpty(f"the queue {self._path} had no item within {self._patience.timeout} s")

    def stop(self) -> None:
        if self._is_stopped:
            return
        self._is_stopped = True
        self._router.unwatch(self._watch)
        if self._deletion and not self.is_delivered:
            self._router.finish(self._undo(self._deletion))
        else:
            self._lock.stop()

    async def _undo(self, deletion: "asyncio.Task[None]") -> None:
        """Keeps the lock meanwhile, so that nobody takes a later item first."""
        try:
            await deletion
        except Error:
            if self.is_in_doubt:
                await self._put_back(is_certain=False)
        else:
            await self._put_back(is_certain=True)
        finally:
            self._lock.stop()

    async def _put_back(self, *, is_certain: bool) -> None:
        """Unless this client certainly has the item, another may have taken it after a lost lock."""
        path, deadline, tries = self._item_path, Deadline(_PUT_BACK_FOR), 0
        while True:
            guards = [Guard.absent(path)] + ([] if is_certain else [Guard.held(self._lock.sequencer)])
            write = to_operation(guards, [Op.set(path, self.item.contents, parents=True)])
            try:
                if not (await self._router.call(write)).txn.held and not await read_file(self._router, path):
                    log.warning("the queue item %s is gone: another client has taken it, or it is lost", path)
                return
            except Error as error:
                if isinstance(error, Closed) or deadline.left < _SHORTEST_TRY:
                    log.error("cannot return the unclaimed item %s to its queue: %s", path, error)
                    return
                is_certain &= not error.may_have_been_done
            tries += 1
            await asyncio.sleep(backoff(tries, _LONGEST_PAUSE))
