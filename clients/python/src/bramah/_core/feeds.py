"""The sources of the streams that applications iterate over."""

import asyncio
import copy
import itertools
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

from .._values import Event, Gap, SessionEvent
from ..errors import Closed, Error, PermissionDenied, TransientError, Unauthenticated
from .addresses import backoff
from .inbox import Inbox
from .resource import Resource
from .router import Router
from .runtime import log
from .watches import Watch

T = TypeVar("T")


class Feed(Resource, Generic[T]):
    def __init__(self, router: Router, inbox: Inbox[T]) -> None:
        self._router = router
        self.inbox = inbox


class SessionFeed(Feed[SessionEvent]):
    def __init__(self, router: Router) -> None:
        super().__init__(router, Inbox(64))

    async def start(self) -> None:
        await self._router.connect(None)
        self._router.local.check_open()
        self._router.local.listeners.add(self.inbox)

    def stop(self) -> None:
        self._router.local.listeners.discard(self.inbox)
        self.inbox.close()


class EventFeed(Feed[Event | Gap]):
    def __init__(self, router: Router, watch: Watch, timeout: float | None) -> None:
        super().__init__(router, watch.inbox)
        self.watch, self.path = watch, watch.path
        self._timeout = timeout

    async def start(self) -> None:
        await self._router.watch(self.watch, self._timeout)

    def stop(self) -> None:
        self._router.unwatch(self.watch)


class ValueFeed(Feed[T]):
    """Reads a value again after each event, and publishes it if its `key` has changed.

    `read` gets the events, or None if some may be missing, and a timeout.
    """

    current: T

    def __init__(
        self,
        router: Router,
        watch: Watch,
        read: Callable[[Sequence[Event] | None, float | None], Awaitable[T]],
        timeout: float | None,
        key: Callable[[T], object] = lambda value: value,
    ) -> None:
        super().__init__(router, Inbox(1))
        self._watch, self.path = watch, watch.path
        self._read = read
        self._timeout = timeout
        self._key = key
        self._task: asyncio.Task[None] | None = None
        self.refusal: Error | None = None

    async def start(self) -> None:
        deadline = self._router.deadline(self._timeout)
        await self._router.watch(self._watch, deadline.left)
        self._publish(await self._read(None, None if self._timeout is None else deadline.left))
        self._task = self._router.local.spawn(self._follow())

    def _publish(self, value: T) -> None:
        self.current = value
        self.inbox.put(copy.copy(value))

    def _update(self, value: T) -> None:
        if self._key(value) != self._key(self.current):
            self._publish(value)

    async def _follow(self) -> None:
        try:
            while True:
                try:
                    return await self._take_events()
                except (Unauthenticated, PermissionDenied) as refusal:
                    await self._start_again(refusal)
        except Error as error:
            self.inbox.end(error)
            self._router.unwatch(self._watch)
        finally:
            self.inbox.end(Closed("the client is closed"))

    async def _take_events(self) -> None:
        pending = self._watch.inbox
        while await pending.wait():
            events = [item for item in pending.items if isinstance(item, Event)]
            has_gap = len(events) < len(pending.items)
            pending.items.clear()
            self._update(await self._read_patiently(None if has_gap else events))

    async def _start_again(self, refusal: Error) -> None:
        """The token and the right have worked at the start, so somebody can mend them."""
        self.refusal = refusal
        for tries in itertools.count(1):
            log.warning("cannot follow %s, so its last value stays in use: %s", self.path, self.refusal)
            self._router.unwatch(self._watch)
            await asyncio.sleep(backoff(tries, 5))
            self._watch = self._watch.anew()
            try:
                await self._router.watch(self._watch)
                self._update(await self._read(None, None))
            except (Unauthenticated, PermissionDenied) as error:
                self.refusal = error
            except TransientError:
                pass
            else:
                self.refusal = None
                return

    async def _read_patiently(self, events: Sequence[Event] | None) -> T:
        tries = 0
        while True:
            try:
                return await self._read(events, None)
            except TransientError as error:
                log.warning("cannot read %s, so its last value stays in use: %s", self._watch.path, error)
            tries += 1
            await asyncio.sleep(backoff(tries, 5))

    def stop(self) -> None:
        if self._task:
            self._task.cancel()
        self._router.unwatch(self._watch)
        self.inbox.close()
