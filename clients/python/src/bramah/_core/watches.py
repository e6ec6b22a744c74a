"""Tracks the position of each watch, so that it resumes without a lost or repeated event."""

import contextlib
from collections.abc import Iterable
from itertools import islice
from math import inf
from typing import Protocol

from .._proto import bramah_pb2 as pb
from .._values import Event, EventKind, Gap, GapReason, to_event
from ..errors import TRANSIENT_CODES, Error, InvalidArgument, TooMany, from_failure
from .inbox import Inbox

DEFAULT_BUFFER = 4096
_MAX_WATCHES = 10_000
_MAX_PATH_BYTES = 4096
_PER_MESSAGE = 500
_RETRY_AFTER = 0.5
_BY_WEIGHT = (GapReason.TOO_OLD, GapReason.MOUNT_CHANGED, GapReason.WENT_BACK, GapReason.NEW_HISTORY)


class Sink(Protocol):
    def deliver(self, item: Event | Gap) -> None: ...
    def end(self, error: Error) -> None: ...


class Watch:
    """With a full buffer, a `lossless` watch pauses, and any other replaces its events with a gap."""

    def __init__(
        self,
        path: str,
        *,
        subtree: bool = False,
        kinds: Iterable[EventKind] = (),
        after: int | None = None,
        buffer: int = DEFAULT_BUFFER,
        lossless: bool = False,
    ) -> None:
        if buffer < 1:
            raise InvalidArgument(f"buffer is {buffer}; it must hold at least one event")
        self._request = pb.Watch(
            path=path, subtree=subtree, kinds={kind.value for kind in kinds}, after_revision=after
        )
        if len(path.encode()) > _MAX_PATH_BYTES:
            raise InvalidArgument(f"the path is too long: use at most {_MAX_PATH_BYTES} bytes")
        self.path = path
        self.subtree = subtree
        self.sink: Sink | None = None  # It takes the place of the inbox.
        self.number = 0
        self.inbox: Inbox[Event | Gap] = Inbox(None)
        self._buffer = buffer
        self._lossless = lossless
        self._whole: Watch | None = None
        self.started_after: int | None = None
        self._complete = after
        # The revision of the last event, how many of its events arrived, and how many this stream repeats.
        self._newest = self._count = self._skip = 0

    @property
    def has_position(self) -> bool:
        return self._complete is not None

    @property
    def must_pause(self) -> bool:
        unread = len(self.inbox.items) + (len(self._whole.inbox.items) if self._whole else 0)
        return self._lossless and unread >= self._buffer

    def anew(self) -> "Watch":
        """Returns a watch for the same events, which starts at the present."""
        kinds = map(EventKind, self._request.kinds)
        return Watch(self.path, subtree=self.subtree, kinds=kinds, buffer=self._buffer)

    def part(self, path: str, *, resume: bool) -> "Watch":
        """Returns the same watch for one cell, which is sent `path`."""
        part = Watch(
            self.path,
            subtree=self.subtree,
            kinds=map(EventKind, self._request.kinds),
            after=self._complete if resume else None,
            buffer=self._buffer,
            lossless=self._lossless,
        )
        part._request.path, part._whole = path, self
        return part

    def request(self) -> pb.Watch:
        self._request.number = self.number
        if self._complete is not None:
            self._request.after_revision = max(self._complete, self._newest - 1)
            self._skip = self._count if self._newest > self._complete else 0
        return self._request

    def complete_to(self, revision: int) -> None:
        self._complete = max(self._complete or 0, revision)

    def take_gap(self, gap: Gap) -> None:
        if gap.reason is not GapReason.TOO_OLD:
            self._complete = None
        self.complete_to(gap.revision)
        self._newest = self._count = self._skip = 0
        self.deliver(gap)
        self._start(gap.revision)

    def take_state(self, state: pb.WatchState) -> None:
        if state.gap:
            reason = GapReason.WENT_BACK if state.went_back else GapReason.TOO_OLD
            self.take_gap(Gap(state.revision, reason=reason))
        elif self._complete is None:
            self.complete_to(state.revision)
        self._start(state.revision)

    def _start(self, revision: int) -> None:
        if self.started_after is None:
            self.started_after = revision
            self.inbox.changes.notify()

    def take_event(self, event: Event) -> None:
        if event.revision <= (self._complete or 0) or event.revision < self._newest:
            return
        if event.revision > self._newest:
            self._newest, self._count, self._skip = event.revision, 0, 0
        if self._skip:
            self._skip -= 1
        else:
            self._count += 1
            self.deliver(event)

    def deliver(self, item: Event | Gap) -> None:
        if self.sink:
            self.sink.deliver(item)
            return
        if len(self.inbox.items) >= self._buffer:
            if not self._lossless:
                self.inbox.items.clear()
                item = Gap(item.revision)
            elif isinstance(item, Gap):
                item = self._absorb_last(item)
        self.inbox.put(item)

    def _absorb_last(self, gap: Gap) -> Gap:
        """Makes room for a gap, which cannot wait, and which stands for the items before it anyway."""
        with contextlib.suppress(IndexError):  # The reader has just taken it.
            last = self.inbox.items.pop()
            if isinstance(last, Gap):
                return Gap(gap.revision, reason=max(last.reason, gap.reason, key=_BY_WEIGHT.index))
        return gap

    def end(self, error: Error) -> None:
        (self.sink or self.inbox).end(error)


class Watches:
    def __init__(self) -> None:
        self._all: dict[int, Watch] = {}
        self._newest = 0
        self._to_start: set[int] = set()
        self._to_retry: set[int] = set()
        self._paused: set[int] = set()
        self._to_end: list[int] = []
        # For each watch that runs on this stream, the value of `_reports` when it started.
        self._running: dict[int, int] = {}
        self._reports = 0
        self._complete = 0
        self.retry_at = inf
        self.newest_revision = 0  # The highest that the cell has reported.
        self.seen_timeline = 0  # The value of `timeline` when it first did.
        self.timeline = 0
        self.other_cells_announced = False

    def _see(self, revision: int) -> None:
        if revision > self.newest_revision:
            self.newest_revision, self.seen_timeline = revision, self.timeline

    @property
    def awaits_reply(self) -> bool:
        return len(self._all) > sum(map(len, (self._to_start, self._to_retry, self._paused, self._running)))

    def add(self, watch: Watch) -> None:
        if len(self._all) >= _MAX_WATCHES:
            raise TooMany(f"this client has {_MAX_WATCHES} watches: close some, or watch a subtree")
        watch.number = self._newest = self._newest + 1
        self._all[watch.number] = watch
        self._to_start.add(watch.number)

    def remove(self, watch: Watch) -> None:
        if self._all.pop(watch.number, None) and watch.number not in self._to_start:
            self._to_end.append(watch.number)
        self._to_start.discard(watch.number)
        self._to_retry.discard(watch.number)
        self._paused.discard(watch.number)
        self._running.pop(watch.number, None)

    def _pause(self, watch: Watch) -> None:
        """Ends the watch at the replica. The cell keeps the events until the reader has caught up."""
        self._save_position(watch.number)
        self.remove(watch)
        self.add(watch)
        self._to_start.remove(watch.number)
        self._paused.add(watch.number)

    def resume(self, watch: Watch) -> bool:
        """Returns whether the watch was paused."""
        if watch.number not in self._paused:
            return False
        self._paused.remove(watch.number)
        self._to_start.add(watch.number)
        return True

    def rewind(self, revision: int, reason: GapReason) -> None:
        """Starts all watches again after a gap. Their new numbers exclude replies that are under way."""
        self.newest_revision, self.seen_timeline, self._complete = revision, self.timeline, 0
        for watch in list(self._all.values()):
            self.remove(watch)
            watch.take_gap(Gap(revision, reason=reason))
            self.add(watch)

    def end_backoffs(self, now: float) -> None:
        if now >= self.retry_at:
            self._to_start |= self._to_retry
            self._to_retry, self.retry_at = set(), inf

    def next_batch(self) -> tuple[list[pb.Watch], list[int]]:
        """Returns the watches to start, and the numbers of those to end."""
        numbers = list(islice(self._to_start, _PER_MESSAGE))
        self._to_start.difference_update(numbers)
        ended, self._to_end = self._to_end[:_PER_MESSAGE], self._to_end[_PER_MESSAGE:]
        return [self._all[number].request() for number in numbers], ended

    def replied(self, reply: pb.SessionReply, now: float) -> None:
        self.timeline = reply.timeline or self.timeline
        for state in reply.watches:
            self.other_cells_announced |= state.number == 0
            if watch := self._all.get(state.number):
                self._take_state(watch, state, now)
        self._see(max([reply.revision, *(event.revision for event in reply.events)]))
        for message in reply.events:
            self._take_event(message)
        if reply.revision:
            if reply.revision < self._complete:
                self._save_positions()
            self._complete = reply.revision
            self._reports += 1

    def _take_event(self, message: pb.Event) -> None:
        watches = [self._all[number] for number in message.watches if number in self._all]
        if watches and (event := to_event(message)):
            for watch in watches:
                if watch.must_pause:
                    self._pause(watch)
                else:
                    watch.take_event(event)

    def _take_state(self, watch: Watch, state: pb.WatchState, now: float) -> None:
        if not state.HasField("failure"):
            self._running.setdefault(watch.number, self._reports)
            if state.gap or not watch.has_position:  # Otherwise the state only repeats the request.
                self._see(state.revision)
            watch.take_state(state)
        elif state.failure.code in TRANSIENT_CODES or state.failure.code == pb.Failure.SESSION_EXPIRED:
            self._running.pop(watch.number, None)
            self._to_retry.add(watch.number)
            self.retry_at = min(self.retry_at, now + _RETRY_AFTER)
        else:
            self.remove(watch)
            watch.end(from_failure(state.failure))

    def _save_positions(self) -> None:
        """Runs only when needed, so that a reply does not cost time for every watch."""
        for number in self._running:
            self._save_position(number)

    def _save_position(self, number: int) -> None:
        if self._running.get(number, inf) < self._reports:
            self._all[number].complete_to(self._complete)

    def stream_lost(self) -> None:
        self._save_positions()
        self._running, self._complete = {}, 0
        self._to_start, self._to_retry, self._to_end = self._all.keys() - self._paused, set(), []

    def fail_all(self, error: Error) -> None:
        for watch in list(self._all.values()):
            self.remove(watch)
            watch.end(error)
