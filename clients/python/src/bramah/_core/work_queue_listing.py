"""What the nodes of a work queue say about its items, as in "Work queues" of `docs/protocol.md`."""

import contextlib
import re
import secrets
import sys
import time
from typing import NamedTuple

from .._proto import bramah_pb2 as pb
from ..errors import NotFound
from .router import Router

# Among how many of the oldest free items the workers spread out, besides one for each busy worker.
_CANDIDATES = 32
_LARGEST_PAGE = 10_000


class _Delay(NamedTuple):
    file: str
    item: str
    seconds_left: float


def _delays(files: list[str]) -> list[_Delay]:
    matches = (re.fullmatch(r"([^-]*)-([0-9]{1,19})", file) for file in files)
    return [_Delay(it[0], it[1], int(it[2]) / 1000 - time.time()) for it in matches if it]


class Listing:
    def __init__(self, router: Router, path: str) -> None:
        self.next_due_in: float | None = None  # The shortest delay at the last call of `candidates`.
        self._router = router
        self._path = path

    async def candidates(self) -> list[str]:
        """Returns the free items, in the order in which to try them."""
        filled = {
            it.name for it in (await self._page(self._path, "", _LARGEST_PAGE)).entries if it.stat.children
        }
        claims = await self._files("claims") if "claims" in filled else []
        delays = _delays(await self._files("delays")) if "delays" in filled else []
        waiting = {it.item: it.seconds_left for it in delays if it.seconds_left > 0}
        self.next_due_in = min(waiting.values(), default=None)
        busy = {*claims, *waiting}
        names = await self._files("items", len(busy) + len(claims) + _CANDIDATES) if "items" in filled else []
        # A worker without delays leaves that of a finished item behind.
        listed = busy.union(names)
        if left_over := next((it for it in delays if it.item not in listed), None):
            await self._delete(left_over)
        free = [name for name in names if name not in busy]
        return free[:1] + secrets.SystemRandom().sample(free[1:], len(free[1:]))

    async def end_delay(self, name: str) -> bool:
        """Deletes the delay of an item if that is over. Returns whether the item is due."""
        for delay in _delays(await self._files("delays", 1, after=name)):
            if delay.item == name:
                if delay.seconds_left > 0:
                    return False
                await self._delete(delay)
        return True

    async def _delete(self, delay: _Delay) -> None:
        with contextlib.suppress(NotFound):
            await self._router.call(pb.Operation(delete=pb.Delete(path=f"{self._path}/delays/{delay.file}")))

    async def _files(self, directory: str, count: int = sys.maxsize, after: str = "") -> list[str]:
        names: list[str] = []
        while True:
            page = await self._page(
                f"{self._path}/{directory}", after, min(count - len(names), _LARGEST_PAGE)
            )
            names += [entry.name for entry in page.entries if entry.stat.kind == pb.KIND_FILE]
            if not page.more or len(names) >= count:
                return names
            after = page.entries[-1].name

    async def _page(self, path: str, after: str, limit: int) -> pb.DirectoryPage:
        read = pb.ReadDirectory(path=path, after=after, limit=limit)
        try:
            return (await self._router.call(pb.Operation(read_directory=read))).directory
        except NotFound:
            return pb.DirectoryPage()
