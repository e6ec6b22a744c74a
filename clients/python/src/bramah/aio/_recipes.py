"""Semaphores and queues. They work together with those of the other languages."""

from typing import Protocol

from .._core import queue
from .._core.router import Router
from .._core.runtime import Runtime
from .._core.semaphore import MAX_PERMITS, Permit
from .._core.work_queue import Claim, Retries
from .._options import check_seconds
from .._values import Item, to_bytes
from ..errors import Error, InvalidArgument
from ._locks import Lock
from ._resource import opens


class _Client(Protocol):
    """What the recipes need of a client. They ask for each call, because a forked process gets new ones."""

    @property
    def _runtime(self) -> Runtime: ...

    @property
    def _router(self) -> Router: ...


class Semaphore:
    """Limits how many clients do something at a time. Each permit is a lock file in a directory."""

    def __init__(self, client: _Client, path: str, permits: int, lock_delay: float) -> None:
        if not 1 <= permits <= MAX_PERMITS:
            raise InvalidArgument(f"permits is {permits}; a semaphore has 1 to {MAX_PERMITS}")
        self._client = client
        self._path = path
        self._permits = permits
        self._lock_delay = check_seconds("lock_delay", lock_delay, 0, 60)

    @opens
    async def acquire(self, *, timeout: float | None = None) -> Lock:
        """Waits for a permit, and returns its lock. `timeout` and the errors are as for `Client.lock`.

        Raises `InvalidArgument` while others use the semaphore with another number of permits.
        The permit is also lost if its shared lock of the semaphore's directory is taken away.
        """
        core = Permit(self._client._router, self._path, self._permits, timeout, self._lock_delay)
        return await Lock(self._client._runtime, core)._start("acquire")


class Queue:
    """A queue in a directory. At most one client takes each item, and consumers are served in turn.

    An item is numbered before it is written, so it may appear after one with a higher number.
    """

    def __init__(self, client: _Client, path: str) -> None:
        self._client = client
        self._path = path

    async def put(self, contents: bytes | str, *, timeout: float | None = None) -> int:
        """Appends an item, and returns its number."""
        router, path, data = self._client._router, self._path, to_bytes(contents)
        return await self._client._runtime.call("put", path, lambda: queue.put(router, path, data, timeout))

    async def take(self, *, timeout: float | None = None) -> Item:
        """Takes the item with the lowest number. Raises `QueueEmpty` after waiting `timeout` for one.

        0 does not wait, and None has no limit. The wait for earlier consumers counts too, so the queue may
        have items although this raises `QueueEmpty`. While time is left, it goes on through outages and
        expired sessions.

        A cancellation leaves the item in its place, and so does an error without `may_have_been_done`. Once
        this has returned, the item is gone, even if the process dies before it has dealt with it.
        """
        runtime, taking = self._client._runtime, queue.Taking(self._client._router, self._path, timeout)
        try:
            await runtime.call("take", self._path, taking.start)
            taking.is_delivered = True
            return taking.item
        except Error as error:
            error.may_have_been_done = taking.is_in_doubt  # Whichever call has failed last.
            raise
        finally:
            runtime.post(taking.stop)


class Delivery(Lock):
    """An item of a `WorkQueue`, and the `Lock` by which this worker has it.

    Its `with` block acknowledges the item at the end, or gives it back after an exception. `SystemExit`,
    `KeyboardInterrupt` and a cancellation mean that the worker stops, and do not count as an attempt.
    """

    _core: Claim

    @property
    def item(self) -> Item:
        """The item. Its number is the same in each attempt."""
        return self._core.item

    @property
    def attempt(self) -> int:
        """How often the item has been delivered, including this time."""
        return self._core.attempt

    async def ack(self, *, timeout: float | None = None) -> None:
        """Removes the item from the queue. Raises `LockLost` if it was lost, and so is delivered again."""
        if self._closed:
            raise RuntimeError("this item has already been acknowledged or given back")
        try:
            await self._runtime.call("ack", self._core.path, lambda: self._core.remove(timeout))
        finally:
            self._abandon()

    async def give_back(self, *, timeout: float | None = None) -> None:
        """Lets the item be delivered again after the queue's `retry_delay`. It is the same as `release`."""
        await self.release(timeout=timeout)

    async def requeue(self, *, timeout: float | None = None) -> None:
        """Lets the item be delivered again at once, and does not count this attempt."""
        self._core.counts_as_attempt = False
        await self.release(timeout=timeout)

    async def __aexit__(self, *exception: object) -> None:
        if exception[1] is None and not self._closed:
            await self.ack()
        await super().__aexit__(*exception)


class WorkQueue:
    """A queue with acknowledgements. An item is delivered again if its worker gives it back or dies.

    One worker at a time has an item. Workers do not wait for each other, so the order is only roughly kept.
    """

    def __init__(
        self, client: _Client, path: str, max_attempts: int, lock_delay: float, retry_delay: float = 0
    ) -> None:
        if max_attempts < 1:
            raise InvalidArgument(f"max_attempts is {max_attempts}; it must be at least 1")
        self._client = client
        self._path = path
        self._retries = Retries(max_attempts, check_seconds("retry_delay", retry_delay, 0, 10**8))
        self._lock_delay = check_seconds("lock_delay", lock_delay, 0, 60)

    async def put(self, contents: bytes | str, *, timeout: float | None = None) -> int:
        """Appends an item, and returns its number."""
        return await Queue(self._client, self._path).put(contents, timeout=timeout)

    @opens
    async def take(self, *, timeout: float | None = None) -> Delivery:
        """Takes an item that no other worker has. Raises `QueueEmpty` after waiting `timeout` for one.

        While time is left, it goes on through outages and expired sessions. An error or a cancellation loses
        no item, but may use up an attempt.
        """
        core = Claim(self._client._router, self._path, timeout, self._retries, self._lock_delay)
        return await Delivery(self._client._runtime, core)._start("take")
