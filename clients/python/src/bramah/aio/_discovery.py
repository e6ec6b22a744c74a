"""Ephemeral files, and the service registry that is built on them."""

from .._core import watches
from .._core.ephemeral import Keeper
from .._core.feeds import ValueFeed
from .._core.reads import ServiceReader, list_names
from .._core.router import Router
from .._core.runtime import Runtime
from .._instance import ROOT, Instance, encode, instance_path
from .._options import check_wait
from .._values import EphemeralState, to_bytes
from ..errors import Closed, Forked
from ._resource import Managed, opens
from ._streams import Follower


class _Kept(Managed):
    _core: Keeper

    @property
    def state(self) -> EphemeralState:
        """The state of the file, as far as the client knows."""
        self._runtime.check_process()
        return self._core.state

    async def wait_ended(self, *, timeout: float | None = None) -> bool:
        """Waits until the client gives up the file; `state` says why. Returns False after `timeout`."""
        try:
            return await self._runtime.run(lambda: self._core.wait_ended(check_wait(timeout)))
        except Forked:
            raise
        except Closed:
            return True

    async def close(self, *, timeout: float | None = None) -> None:
        """Deletes the file, unless another process has taken it over. After `timeout`, that goes on alone."""
        await self._close(timeout)


class EphemeralFile(_Kept):
    """A context manager for a file that disappears with this client.

    The client creates it again after its session expired, or once others have deleted it.
    """

    async def set(self, contents: bytes | str, *, timeout: float | None = None) -> None:
        """Changes the contents. After `DeadlineExceeded`, the client keeps trying in the background."""
        await self._runtime.call(
            "update", self._core.path, lambda: self._core.set(to_bytes(contents), timeout)
        )


class Registration(_Kept):
    """A context manager for the file of a service instance.

    The client registers the instance again after its session expired, but not if others removed or
    replaced it.
    """

    async def update(self, instance: Instance, *, timeout: float | None = None) -> None:
        """Changes the description, such as the health or weight, like `EphemeralFile.set`."""
        await self._runtime.call("update", self._core.path, lambda: self._core.set(encode(instance), timeout))


class Registry:
    """The service registry. Service names and instance IDs are DNS labels in lower case."""

    def __init__(self, runtime: Runtime, router: Router) -> None:
        self._runtime = runtime
        self._router = router

    @opens
    async def register(
        self, service: str, instance_id: str, instance: Instance, *, timeout: float | None = None
    ) -> Registration:
        """Registers an instance. It replaces that of an earlier process with the same ID."""
        path = instance_path(service, instance_id)
        core = Keeper(self._router, path, encode(instance), timeout, recreate=False)
        return await Registration(self._runtime, core)._start("register")

    async def services(self, *, timeout: float | None = None) -> list[str]:
        """Returns the names of the services, including those that have no instance now."""
        return await self._runtime.call("services", ROOT, lambda: list_names(self._router, ROOT, timeout))

    async def lookup(self, service: str, *, timeout: float | None = None) -> dict[str, Instance]:
        """Returns the instances by ID, whatever their health. Invalid files are logged and left out."""
        reader = ServiceReader(self._router, service)
        return await self._runtime.call("lookup", reader.path, lambda: reader.read(None, timeout))

    @opens
    async def follow(self, service: str, *, timeout: float | None = None) -> Follower[dict[str, Instance]]:
        """Follows the instances. A change costs one read, however many instances there are."""
        reader = ServiceReader(self._router, service)
        core = ValueFeed(self._router, watches.Watch(reader.path, subtree=True), reader.read, timeout)
        return await Follower(self._runtime, core)._start("follow")
