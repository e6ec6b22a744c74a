"""Feeds a watch from its parts in single cells, and starts them again when a mount changes."""

import asyncio
from dataclasses import replace

from .._values import Event, Gap, GapReason, canonical, in_cell, split_cell
from ..errors import Error, TransientError
from .cell_map import KnownCell
from .cells import MAX_PAUSE, Cells, Link, is_refusal
from .routing import Route
from .runtime import log
from .session import Session
from .watches import Watch


class Merger:
    def __init__(self, cells: Cells, watch: Watch) -> None:
        self._cells = cells
        self._watch = watch
        self._prefix = split_cell(canonical(watch.path, cells.local.cell))[0]
        self._parts: dict[Watch, Session] = {}
        # While the watch moves, those of its former parts that still work keep delivering.
        self._former: dict[Watch, Session] = {}
        self._moving: asyncio.Task[None] | None = None
        watch.inbox.on_empty = self._resume

    async def start(self, timeout: float | None) -> None:
        watch, route = self._watch, Route(self._cells, timeout)
        is_first = watch.started_after is None
        await route.run(lambda: self._start_parts(route, resume=is_first))
        _end(self._former)
        if watch.inbox.error:  # It was closed in the meantime.
            _end(self._parts)
            return
        revision = next(iter(self._parts)).started_after or 0
        if is_first:
            watch.started_after = revision
        if not is_first or (watch.has_position and len(self._parts) > 1):
            watch.deliver(Gap(revision, reason=GapReason.MOUNT_CHANGED))
        # Until now the parts have kept their events, so that a failed attempt delivers none.
        for part in self._parts:
            part.sink = self
            while part.inbox.items:
                self.deliver(part.inbox.items.popleft())
        if error := next((part.inbox.error for part in self._parts if part.inbox.error), None):
            self.end(error)

    async def _start_parts(self, route: Route, *, resume: bool) -> None:
        place = route.locate(self._watch.path)
        targets = route.parts(place) if self._watch.subtree else [(place.cell, place.sent)]
        for cell, _ in targets:
            self._cells.connect(cell)
        try:
            for cell, path in targets:
                # A revision belongs to one cell.
                part = self._watch.part(path, resume=resume and len(targets) == 1)
                await self._start_part(route, cell, part)
        except BaseException:
            _end(self._parts)
            raise

    async def _start_part(self, route: Route, cell: KnownCell, part: Watch) -> None:
        async def start(link: Link) -> None:
            self._parts[part] = link.session
            await link.session.watch(part, route.deadline.left)

        await route.within(cell, start)

    def _resume(self) -> None:
        for part, session in (self._parts | self._former).items():
            session.resume_watch(part)

    def deliver(self, item: Event | Gap) -> None:
        if self._prefix and isinstance(item, Event):
            item = replace(item, path=in_cell(self._prefix, item.path))
        self._watch.deliver(item)

    def end(self, error: Error) -> None:
        if not is_refusal(error):
            self.stop()
            self._watch.end(error)
        elif not self._former:
            self._former, self._parts = self._parts, {}
            self._moving = self._cells.local.spawn(self._move())

    async def _move(self) -> None:
        """Like any running watch, this outlasts an outage."""
        while True:
            try:
                return await self.start(None)
            except TransientError as error:
                log.warning("the watch on %s cannot reach its new cells yet: %s", self._watch.path, error)
            except Error as error:
                _end(self._former)
                return self._watch.end(error)
            await asyncio.sleep(MAX_PAUSE)

    def stop(self) -> None:
        self._watch.inbox.on_empty = None
        if self._moving:
            self._moving.cancel()
        _end(self._parts)
        _end(self._former)


def _end(parts: dict[Watch, Session]) -> None:
    while parts:
        part, session = parts.popitem()
        part.sink = None
        session.unwatch(part)
