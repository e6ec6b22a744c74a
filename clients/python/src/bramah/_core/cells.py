"""A client's sessions in other cells, and its copies of their maps. Both are fetched when first needed."""

import asyncio
import contextlib
import copy
import math
import time
from dataclasses import replace

from .._options import Tls, parse_addresses
from .._proto import bramah_pb2 as pb
from ..errors import Error, InvalidArgument, Unavailable
from .cell_map import MAP_PATH, CellMap, KnownCell, parse_map
from .inbox import Changes
from .session import Session

MAX_PAUSE = 0.5
_CHECK_EVERY = 2.0


def is_refusal(error: Error) -> bool:
    """Whether a call went to the wrong cell. Only such a call may be sent to another."""
    return isinstance(error, InvalidArgument) and error._reason == pb.Failure.WRONG_CELL


def refusal(why: str) -> Error:
    """Returns an error after which a call is routed again."""
    error = InvalidArgument(why)
    error._reason = pb.Failure.WRONG_CELL
    return error


class Deadline:
    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._began = time.monotonic()

    @property
    def left(self) -> float:
        """A valid timeout, in steps that read well in an error."""
        return max(self._seconds - math.floor((time.monotonic() - self._began) * 100) / 100, 0.001)


class Link:
    """The session in one cell. Each has its own waiters, so that a dead cell delays no other."""

    def __init__(self, session: Session, cell: KnownCell | None = None) -> None:
        self.session = session
        self.cell = cell
        self.is_open = cell is None
        self.error: Error | None = None
        self.timed_out = False
        self.changes = Changes()
        # How many reads of the map have begun, and the number of the last successful one.
        self.reads = self.last_read = 0
        self.is_reading = self.is_checking = False


class Cells:
    def __init__(self, local: Session) -> None:
        self.local = local
        self.has_others = False
        self._maps: dict[str, CellMap] = {}
        self._local_link = Link(local)
        self._links: dict[KnownCell, Link] = {}

    async def close(self) -> None:
        await asyncio.gather(*(session.close() for session in self.sessions))

    @property
    def sessions(self) -> list[Session]:
        return [link.session for link in [self._local_link, *self._links.values()]]

    @property
    def has_handles(self) -> bool:
        return any(session.handles for session in self.sessions)

    def map_of(self, name: str) -> CellMap:
        return self._maps.get(name) or CellMap()

    def find(self, name: str) -> KnownCell | None:
        local = self.map_of(self.local.cell)
        if name == self.local.cell:
            return KnownCell(name, local.history)
        return next((it.cells[name] for it in [local, *self._maps.values()] if name in it.cells), None)

    def connect(self, cell: KnownCell) -> Link:
        """The session opens in the background, so that calls with short timeouts get one too."""
        self.local.check_open()
        if cell.name == self.local.cell:
            return self._local_link
        if cell not in self._links:
            options = self.local.options
            addresses, wants_tls = parse_addresses(cell.addresses)
            tls = options.tls or (Tls() if wants_tls else None)
            options = replace(options, addresses=addresses, tls=tls, expect_cell=cell.name)
            self._links[cell] = Link(Session(options), cell)
            self.local.spawn(self._keep(cell, self._links[cell]))
        return self._links[cell]

    async def link(self, cell: KnownCell, deadline: Deadline) -> Link:
        link = self.connect(cell)

        def is_settled() -> object:
            return link.is_open or link.error

        while not link.is_open:
            if not await link.changes.until(is_settled, deadline.left):
                raise Unavailable(f"no session yet, so the call had no effect: {link.session.describe()}")
            if link.timed_out:
                link = self.connect(cell)
            elif link.error:
                raise copy.copy(link.error)
        return link

    async def _keep(self, cell: KnownCell, link: Link) -> None:
        try:
            await link.session.open()
            await self.read_map(link, Deadline(self.local.options.timeout))
        except Error as error:
            link.error, link.timed_out = error, isinstance(error, Unavailable) and not link.reads
        link.is_open = not link.error
        link.changes.notify()
        if link.is_open:
            await self._monitor(cell, link.session)
        del self._links[cell]
        await link.session.close()

    async def _monitor(self, cell: KnownCell, session: Session) -> None:
        """Returns when the cell's line has changed, and the session has no more locks or calls."""
        while True:
            await asyncio.sleep(_CHECK_EVERY)
            if (listed := self.find(cell.name)) != cell:
                if listed and listed.history == cell.history:
                    session.add_addresses(parse_addresses(listed.addresses)[0])
                session.end_watches(refusal("the list of cells has changed"))
                if session.is_idle:
                    return
            elif not session.is_connected:
                self.check_maps()

    async def read_map(self, link: Link, deadline: Deadline) -> None:
        """Gets a map that is no older than this call. Callers that wait together share one read."""
        asked = link.reads
        if not await link.changes.until(lambda: not link.is_reading or link.last_read > asked, deadline.left):
            raise Unavailable("the cell did not send its map in time, so the call had no effect")
        if link.last_read > asked:
            return
        link.is_reading, link.reads = True, link.reads + 1
        try:
            read = pb.Operation(get_contents=pb.GetContents(path=MAP_PATH))
            found = parse_map((await link.session.call(read, deadline.left)).contents.contents)
        except InvalidArgument as error:
            raise InvalidArgument(f"the cell {link.session.cell} is too old to work with others") from error
        finally:
            link.is_reading = False
            link.changes.notify()
        if (cell := link.cell) and (cell.name, cell.history) != (found.name, found.history):
            raise Unavailable(
                f"the cell at {cell.addresses} was restored or replaced since it was added: "
                f"make sure that the old one has stopped, and repeat `bramah cell add {cell.name}`"
            )
        self._maps[found.name], link.last_read = found, link.reads
        self.has_others |= bool(found.cells)

    def check_maps(self) -> None:
        """Reads the maps in the background. A cell that has moved or lost its mount may never refuse."""
        for link in [self._local_link, *self._links.values()]:
            if self.has_others and link.is_open and not link.is_checking:
                link.is_checking = True
                self.local.spawn(self._check_map(link))

    async def _check_map(self, link: Link) -> None:
        with contextlib.suppress(Error):  # The next failure tries again.
            await self.read_map(link, Deadline(self.local.options.timeout))
        await asyncio.sleep(MAX_PAUSE)
        link.is_checking = False
