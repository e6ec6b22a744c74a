"""Sends calls, handles and watches to the cells that own their paths, and merges what several answer."""

import asyncio
import copy
import time
from collections.abc import Coroutine, Iterator, Sequence
from typing import Any

from .._proto import bramah_pb2 as pb
from .._values import canonical, in_cell, split_cell
from ..errors import InvalidArgument
from .cell_map import KnownCell
from .cells import Cells, Deadline, is_refusal
from .handle import Handle, open_handle
from .inbox import Changes
from .merger import Merger
from .routing import Place, Route
from .runtime import log
from .session import Session
from .watches import Watch
from .work import Work, Worker

_FINISH_TIMEOUT = 2.0


class Router:
    def __init__(self, local: Session) -> None:
        self.local = local
        self.work = Work()
        self._cells = Cells(local)
        self._mergers: dict[Watch, Merger] = {}
        self._unfinished: set[asyncio.Task[None]] = set()

    @property
    def keeps_something(self) -> bool:
        """Whether there is a lock, an ephemeral file or a watch."""
        return bool(self._mergers) or self._cells.has_handles

    def finish(self, work: Coroutine[None, None, None]) -> None:
        """Runs work in the background that `close` waits for."""
        self._unfinished.add(task := self.local.spawn(work))
        task.add_done_callback(self._unfinished.discard)

    async def await_work(self, caller: Worker) -> bool:
        """Waits a while for the work of others. Returns whether the sessions can end now."""
        if not await self.work.ended(self.local.options.timeout, besides=caller):
            log.warning(
                "the client is closed, but its session stays until the work under its locks has ended"
            )
        return await self.work.ended(0)

    async def close(self) -> None:
        self.work.is_closing = True
        for session in self._cells.sessions:
            for handle in session.handles.values():
                handle.changes.notify()
        await self.work.ended()
        if self._unfinished:
            await asyncio.wait(self._unfinished, timeout=_FINISH_TIMEOUT)
        await self._cells.close()

    def deadline(self, timeout: float | None) -> Deadline:
        return Deadline(self.local.timeout(timeout))

    def patience(self, timeout: float | None) -> float:
        """Returns how long to wait for work that goes on anyway."""
        return self.local.options.timeout if timeout is None else timeout

    async def connect(self, timeout: float | None) -> float | None:
        """Opens the first session of a lazy client. Returns the rest of the timeout."""
        if self.local.cell:
            return timeout
        deadline = self.deadline(timeout)
        await self.local.open(timeout)
        return deadline.left

    async def call(self, operation: pb.Operation, timeout: float | None = None) -> pb.Outcome:
        timeout = await self.connect(timeout)
        if self._cells.has_others:
            route = Route(self._cells, timeout)
        else:
            began = time.monotonic()
            try:
                return await self.local.call(operation, timeout)
            except InvalidArgument as error:
                if not is_refusal(error):
                    raise
            route = Route(self._cells, max(self.local.timeout(timeout) - (time.monotonic() - began), 0.001))
            await route.refresh({self.local.cell})
        outcome = await route.run(lambda: _call_owner(route, copy.deepcopy(operation)))
        for lock in outcome.locks.locks:
            prefix, _ = split_cell(canonical(operation.list_locks.below, self.local.cell))
            lock.path = in_cell(prefix, lock.path)
        return outcome

    async def open(self, request: pb.OpenNode, changes: Changes, timeout: float | None = None) -> Handle:
        route = Route(self._cells, await self.connect(timeout))

        async def attempt() -> Handle:
            sent = copy.deepcopy(request)
            place = route.locate(request.path)
            sent.path = place.sent
            return await route.within(
                place.cell, lambda link: open_handle(link.session, sent, changes, route.deadline.left)
            )

        return await route.run(attempt)

    def sequencer_path(self, cell: str, path: str, has_moved: bool) -> str:
        """A node that has moved here keeps its short name, to be compared with former holders."""
        knows_others = self._cells.has_others or self.local.knows_other_cells
        is_named = knows_others and not (has_moved and cell == self.local.cell)
        return in_cell(cell, path) if is_named else path

    async def session_for(self, path: str, timeout: float | None) -> Session:
        route = Route(self._cells, await self.connect(timeout))
        return (await route.run(lambda: self._cells.link(route.locate(path).cell, route.deadline))).session

    async def watch(self, watch: Watch, timeout: float | None = None) -> None:
        """Waits until the watch has started in all its cells. Call `unwatch` whatever the outcome."""
        timeout = await self.connect(timeout)
        self._mergers[watch] = Merger(self._cells, watch)
        await self._mergers[watch].start(timeout)

    def unwatch(self, watch: Watch) -> None:
        if merger := self._mergers.pop(watch, None):
            merger.stop()
        watch.inbox.close()


async def _call_owner(route: Route, operation: pb.Operation) -> pb.Outcome:
    async def send(cell: KnownCell) -> pb.Outcome:
        return await route.within(cell, lambda link: link.session.call(operation, route.deadline.left))

    place, kind = _address(route, operation), str(operation.WhichOneof("operation"))
    # This client lists only the locks of files, which need no merging.
    if not place.is_spread or kind not in ("get_stat", "read_directory"):
        return await send(place.cell)
    getattr(operation, kind).path = place.origin.part(place.path)
    if kind == "read_directory":
        operation.read_directory.at_revision = 0
    parts = await asyncio.gather(*(send(cell) for cell, _ in route.parts(place)))
    if kind == "read_directory":
        return pb.Outcome(directory=merge_pages([part.directory for part in parts]))
    parts[0].stat.children = sum(part.stat.children for part in parts)
    return parts[0]


def _address(route: Route, operation: pb.Operation) -> Place:
    """Rewrites the paths of an operation for their one owner, and returns the place of the first."""
    first, first_path = None, ""
    for message, name, path in _paths(operation):
        place = route.named(path) if isinstance(message, pb.Sequencer) else route.locate(path)
        if first is None:
            first, first_path = place, path
        elif place.cell != first.cell:
            raise route.refuse(
                f"a transaction cannot span cells, but {first_path:.200} is in {first.cell.name} "
                f"and {path:.200} is in {place.cell.name}"
            )
        setattr(message, name, place.sent)
    return first or route.named("/")


def _paths(message: Any) -> Iterator[tuple[object, str, str]]:
    """Yields the message, the name and the value of each field that holds a path, at any depth."""
    for field, value in message.ListFields():
        if field.name in ("path", "below", "exists", "absent"):
            yield message, field.name, value
        elif field.message_type:
            for child in [value] if hasattr(value, "ListFields") else value:
                yield from _paths(child)


def merge_pages(pages: Sequence[pb.DirectoryPage]) -> pb.DirectoryPage:
    """The merged page ends where the first incomplete one does, because that cell may have the next name."""
    end = min((page.entries[-1].name for page in pages if page.more and page.entries), default=None)
    entries = (entry for page in pages for entry in page.entries if end is None or entry.name <= end)
    # Code points have the same order as their UTF-8.
    return pb.DirectoryPage(entries=sorted(entries, key=lambda entry: entry.name), more=end is not None)
