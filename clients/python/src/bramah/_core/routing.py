"""Finds the cell that owns a path, and tries again with newer maps if that cell refuses (guarantee M-1)."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypeVar

from .._values import in_cell, split_cell
from ..errors import Error, InvalidArgument, TransientError, Unavailable
from .cell_map import CellMap, KnownCell, Mount
from .cells import MAX_PAUSE, Cells, Deadline, Link, is_refusal, refusal

T = TypeVar("T")
_MAX_REFERRALS = 8
_MIN_PAUSE = 0.01


@dataclass
class Place:
    """Where a path leads."""

    cell: KnownCell
    sent: str  # The path to send.
    path: str  # Without a cell name.
    origin: CellMap = field(default_factory=CellMap)  # The map that has decided.
    mount: Mount | None = None  # The active mount that contains the path.

    @property
    def is_spread(self) -> bool:
        return self.mount is not None and self.mount.path == self.path and len(self.mount.cells) > 1


class Route:
    """The attempts of one call to reach the right cells."""

    def __init__(self, cells: Cells, timeout: float | None) -> None:
        self.deadline = Deadline(cells.local.timeout(timeout))
        self._cells = cells
        self._local = cells.local.cell
        # The cells whose maps were read for this attempt, and those whose maps it has used.
        self._fresh: set[str] = set()
        self._consulted: set[str] = set()

    async def run(self, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            return await self._repeat(attempt)
        except TransientError:
            self._cells.check_maps()
            raise

    async def _repeat(self, attempt: Callable[[], Awaitable[T]]) -> T:
        pause = 0.0
        while True:
            try:
                return await attempt()
            except InvalidArgument as error:
                if not is_refusal(error):
                    raise
                # A last attempt without enough time would leave the outcome unknown.
                if self.deadline.left <= max(2 * pause, _MIN_PAUSE):
                    raise Unavailable(str(error)) from None
            await asyncio.sleep(pause)
            # At first, a path that names another cell does not depend on the local one.
            if pause or not self._consulted:
                self._consulted.add(self._local)
            await self.refresh(self._consulted)
            pause = min(max(2 * pause, _MIN_PAUSE), MAX_PAUSE)

    async def refresh(self, names: set[str]) -> None:
        for cell in filter(None, map(self._cells.find, sorted(names, key=lambda name: name != self._local))):
            await self.within(cell, lambda link: self._cells.read_map(link, self.deadline))
        self._fresh, self._consulted = names, set()

    async def within(self, cell: KnownCell, work: Callable[[Link], Awaitable[T]]) -> T:
        """Runs `work` with the session in a cell. An error of another cell gets that cell's name."""
        try:
            return await work(await self._cells.link(cell, self.deadline))
        except Error as error:
            if cell.name != self._local and not is_refusal(error):
                error.args = (f"in the cell {cell.name}: {error.args[0]}",)
            raise

    def refuse(self, why: str) -> Error:
        """Returns an error that follows from the maps. It is final only if they are fresh."""
        self._consulted.add(self._local)
        return InvalidArgument(why) if self._consulted <= self._fresh else refusal(why)

    def _resolve(self, name: str, origin: CellMap | None = None) -> KnownCell:
        cell = self._cells.find(name)
        if not cell:
            raise self.refuse(
                f"the cell {name[:100]!r} is not in the list of cells: check it, or use `bramah cell add`"
            )
        # A namesake knows nothing of the mount, and would not refuse.
        if origin and origin.cells.get(name, cell).history != cell.history:
            raise self.refuse(
                f"{origin.name} knows another cell named {name} than this client: compare `bramah cell list`"
            )
        return cell

    def named(self, path: str) -> Place:
        """Returns the cell that a path names, whatever the mounts say."""
        name, rest = split_cell(path)
        return Place(self._resolve(self._local if name in ("", "local") else name), path, rest)

    def locate(self, path: str) -> Place:
        place = self.named(path)
        for _ in range(_MAX_REFERRALS + 1):
            self._consulted.add(place.cell.name)
            place.origin = self._cells.map_of(place.cell.name)
            mount = place.origin.mount_at(place.path)
            if not mount or mount.state not in ("active", "removed"):
                return place  # A cell with a closed mount says why it refuses.
            name = mount.owner(place.path) if mount.state == "active" else mount.home
            place.cell, place.sent = self._resolve(name, place.origin), in_cell(name, place.path)
            if mount.state == "active":
                place.mount = mount
                if name != place.origin.name:  # An owner that has lost the mount must refuse.
                    place.sent = in_cell(f"_mount.{name}", place.path)
                return place
        raise self.refuse(f"the removed mounts of {path} form a cycle: see `bramah mount list`")

    def parts(self, place: Place) -> list[tuple[KnownCell, str]]:
        """Returns the part of a subtree at its owner, and the part of each mount in it at the other cells."""
        origin = place.origin
        mounts = origin.mounts_within(place.path)
        return [(place.cell, origin.part(place.path) if mounts else place.sent)] + [
            (self._resolve(name, origin), origin.part(mount.path))
            for mount in mounts
            for name in mount.cells
            if mount.state == "active" and name != place.cell.name
        ]
