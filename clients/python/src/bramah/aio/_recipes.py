"""Semaphores and queues. They work together with those of the other languages."""

from typing import Protocol

from .._core import queue
from .._core.router import Router
from .._core.runtime import Runtime
from .._core.semaphore import MAX_PERMITS, Permit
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
        expired sessions. Each call to the cell has the client's own timeout.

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
