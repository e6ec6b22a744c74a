"""The claim on one item, as in "Work queues" of `docs/protocol.md`."""

import secrets

from .._proto import bramah_pb2 as pb
from .._txn import Op
from .._values import EventKind, Item
from ..errors import LockHeld, LockLost, NotFound, QueueEmpty, TransientError
from .lock import Acquisition, lock_request
from .queue import number_of
from .reads import read_file
from .router import Router
from .runtime import log
from .wait import Wait
from .watches import Watch

_CANDIDATES = 32  # Among how many of the oldest unclaimed items the workers spread out.
_MAX_CLAIMS = 10_000  # The size of the largest page of a listing.


class Claim(Acquisition):
    item: Item
    attempt: int

    def __init__(
        self, router: Router, path: str, timeout: float | None, max_attempts: int, lock_delay: float
    ) -> None:
        super().__init__(router, lock_request(path, lock_delay, ephemeral=True), 0)
        self._wait_for_item = Wait(timeout, f"an item of {path}")
        self._max_attempts = max_attempts
        self._name = ""

    def _node(self, directory: str) -> str:
        return f"{self.path}/{directory}/{self._name}"

    async def start(self) -> None:
        async with self._wait_for_item.limit_outage(self._router.local):
            while True:
                try:
                    if await self._claim_or_wait():
                        return
                except (TransientError, LockHeld, LockLost) as error:
                    self.close_handles()
                    passing = error if isinstance(error, TransientError) else QueueEmpty(str(error))
                    await self._wait_for_item.pause_after(passing)

    async def _claim_or_wait(self) -> bool:
        # A new watch for each round, because one look answers all earlier events.
        watch = Watch(self.path, subtree=True, kinds=[EventKind.CREATED, EventKind.DELETED], buffer=1)
        try:
            await self._router.watch(watch)
            if await self._claim_any():
                return True
            if (left := self._wait_for_item.left) == 0 or not await watch.inbox.wait(left):
                raise QueueEmpty(f"the queue {self.path} had no item within {self._wait_for_item.timeout} s")
            return False
        finally:
            self._router.unwatch(watch)

    async def _claim_any(self) -> bool:
        """Raises `LockHeld` if an unclaimed item is refused twice, as when locks are withheld."""
        refused: set[str] = set()
        while names := await self._unclaimed():
            for name in names[:1] + secrets.SystemRandom().sample(names[1:], len(names) - 1):
                try:
                    if await self._claim(name):
                        return True
                except LockHeld:
                    if name in refused:
                        raise
                    refused.add(name)
                self.close_handles()
        return False

    async def _unclaimed(self) -> list[str]:
        claimed = set(await self._names("claims", _MAX_CLAIMS))
        return [it for it in await self._names("items", len(claimed) + _CANDIDATES) if it not in claimed]

    async def _names(self, directory: str, limit: int) -> list[str]:
        read = pb.Operation(read_directory=pb.ReadDirectory(path=f"{self.path}/{directory}", limit=limit))
        try:
            return [entry.name for entry in (await self._router.call(read)).directory.entries]
        except NotFound:
            return []

    async def _claim(self, name: str) -> bool:
        """Returns False if the item is gone, or was set aside."""
        self._name = name
        number, self._request.path = number_of(self._node("items")), self._node("claims")
        await self._attempt()
        if (file := await read_file(self._router, self._node("items"))) is None:
            return False
        counted = await self.while_held([Op.increment(self._node("attempts"))], None)
        self.item, self.attempt = Item(number, file.contents), counted.outcomes[0].counter.value
        if self.attempt <= self._max_attempts:
            return True
        await self.remove(None, Op.set(self._node("failed"), file.contents, parents=True))
        log.warning("the item %s was set aside, because it has used up its attempts", self._node("failed"))
        return False

    async def remove(self, timeout: float | None, *also: Op) -> None:
        await self.while_held(
            [Op.delete(self._node("items")), Op.delete(self._node("attempts")), *also], timeout
        )
