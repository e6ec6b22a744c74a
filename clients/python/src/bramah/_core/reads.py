"""Reads that take several calls: listings, leaders and services."""

import asyncio
import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import replace

from .._instance import DRAINED, Instance, decode, is_id, is_name, service_path
from .._proto import bramah_pb2 as pb
from .._sequencer import Elected, Sequencer
from .._values import DirectoryEntry, Event, File, Listing, canonical, split_cell, to_file, to_stat
from ..errors import InvalidArgument, NotFound, PermissionDenied, RevisionGone, WrongKind
from .router import Router
from .runtime import log

_LISTING_RETRIES = 2
_PARALLEL_READS = 256


async def read_file(router: Router, path: str, timeout: float | None = None) -> File | None:
    try:
        return to_file(await router.call(pb.Operation(get_contents=pb.GetContents(path=path)), timeout))
    except NotFound:
        return None


async def list_directory(router: Router, path: str, timeout: float | None) -> Listing:
    for _ in range(_LISTING_RETRIES):
        with contextlib.suppress(RevisionGone):
            return await _read_pages(router, path, timeout)
    return await _read_pages(router, path, timeout)


async def _read_pages(router: Router, path: str, timeout: float | None) -> Listing:
    request = pb.ReadDirectory(path=path)
    entries: list[DirectoryEntry] = []
    while True:
        page = (await router.call(pb.Operation(read_directory=request), timeout)).directory
        entries += (DirectoryEntry(entry.name, to_stat(entry.stat)) for entry in page.entries)
        if not page.more or not page.entries:
            return Listing(entries, page.revision)
        request.after, request.at_revision = entries[-1].name, page.revision


async def list_names(
    router: Router, path: str, timeout: float | None, is_wanted: Callable[[str], bool] = is_name
) -> list[str]:
    """Lists the children of a registry directory, which need not exist."""
    try:
        listing = await list_directory(router, path, timeout)
        return [entry.name for entry in listing.entries if is_wanted(entry.name)]
    except NotFound:
        return []


async def read_leader(router: Router, path: str, timeout: float | None = None) -> Elected | None:
    file = await read_file(router, path, timeout)
    found = re.fullmatch(rb"term (\d{1,20})\n(.*)", file.contents if file else b"", re.DOTALL)
    if not file or not found:
        return None
    outcome = await router.call(pb.Operation(list_locks=pb.ListLocks(below=path, limit=1)), timeout)
    for lock in outcome.locks.locks:
        if (
            lock.path == canonical(path, router.local.cell)
            and lock.generation == int(found[1])
            and lock.holders
        ):
            owner = await router.session_for(path, timeout)
            named = router.sequencer_path(owner.cell, split_cell(lock.path)[1], lock.has_moved)
            sequencer = Sequencer(named, file.stat.instance, lock.generation)
            return Elected(lock.generation, found[2], lock.holders[0].session, sequencer=sequencer)
    return None


class ServiceReader:
    def __init__(self, router: Router, service: str) -> None:
        self.path = service_path(service)
        self._router = router
        self._known: dict[str, Instance] = {}

    async def read(self, events: Sequence[Event] | None, timeout: float | None) -> dict[str, Instance]:
        """Reads the instances that the events name, or all of them."""
        found: dict[str, Instance | None] = {}
        if events is None or any(event.path == self.path for event in events):
            changed = set(await list_names(self._router, self.path, timeout, bool))
            unsure = {name.removeprefix(DRAINED) for name in changed if name.startswith(DRAINED)}
        else:
            found.update(self._known)
            changed = {event.path.removeprefix(f"{self.path}/").removeprefix(DRAINED) for event in events}
            unsure = changed
        names = list(filter(is_id, changed))
        for start in range(0, len(names), _PARALLEL_READS):
            batch = names[start : start + _PARALLEL_READS]
            instances = await asyncio.gather(
                *(self._read_one(name, name in unsure, timeout) for name in batch)
            )
            found.update(zip(batch, instances, strict=True))
        self._known = {name: instance for name in sorted(found) if (instance := found[name])}
        return self._known

    async def _read_one(self, name: str, may_be_drained: bool, timeout: float | None) -> Instance | None:
        try:
            file = await read_file(self._router, f"{self.path}/{name}", timeout)
            if (
                file
                and may_be_drained
                and await read_file(self._router, f"{self.path}/{DRAINED}{name}", timeout)
            ):
                return replace(decode(file.contents), weight=0)
            return decode(file.contents) if file else None
        except (InvalidArgument, WrongKind, PermissionDenied) as error:
            log.warning("ignoring the instance %s/%s: %s", self.path, name, error)
            return None
