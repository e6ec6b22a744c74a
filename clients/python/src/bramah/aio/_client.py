"""The client and its counters."""

import builtins
import os
import socket
import sys
from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path
from typing import NoReturn, Self

from .._core import watches
from .._core.ephemeral import Keeper
from .._core.feeds import EventFeed, SessionFeed, ValueFeed
from .._core.lock import Acquisition
from .._core.reads import list_directory, read_file
from .._core.router import Router
from .._core.runtime import Runtime
from .._core.session import Session
from .._options import DEV_ADDRESSES, FilePath, Options, Tls, parse_addresses, tls_from_environment
from .._proto import bramah_pb2 as pb
from .._sequencer import Sequencer, to_message
from .._txn import Guard, Op, TxnResult, to_operation, to_result
from .._values import (
    AclNames,
    Deleted,
    DirectoryEntry,
    EventKind,
    File,
    SessionEvent,
    SessionState,
    Stat,
    Written,
    to_bytes,
    to_file,
    to_stat,
    to_written,
)
from ..errors import NotFound
from ._discovery import EphemeralFile, Registry
from ._locks import Election, Lock
from ._resource import opens
from ._streams import Follower, Stream, Watch


class Client:
    """A context manager for a session with a cell, created by `connect`. Threads and tasks can share it.

    Reads are linearizable. The client retries calls across replicas, and each takes effect at most once.
    It opens a session in another cell when a name or a mount first leads there.
    """

    def __init__(self, options: Options) -> None:
        if not isinstance(options, Options):
            raise TypeError("create a client with bramah.aio.connect()")
        self._session = Session(options)
        self._router = Router(self._session)
        self._runtime = Runtime(self._router.close)

    @property
    def cell(self) -> str:
        """The name of the cell."""
        return self._session.cell

    @property
    def session(self) -> int:
        """The number of the current session, or 0 between two sessions."""
        return 0 if self._runtime.is_forked else self._session.id

    @property
    def state(self) -> SessionState:
        """The state of the session, computed from the clock. It is `EXPIRED` until a new one is open."""
        return SessionState.EXPIRED if self._runtime.is_forked else self._session.state

    async def session_for(self, path: str, *, timeout: float | None = None) -> SessionEvent:
        """Returns the state and the number of the session in the cell that owns `path`.

        A client learns of a mount when it first uses it, so call this after another call on the path.
        """
        session = await self._runtime.run(lambda: self._router.session_for(path, timeout))
        return SessionEvent(session.state, session.id)

    async def _call(self, operation: pb.Operation, timeout: float | None) -> pb.Outcome:
        return await self._runtime.run(lambda: self._router.call(operation, timeout))

    async def get(self, path: str, *, timeout: float | None = None) -> File:
        """Reads a file. Raises `NotFound` if it does not exist."""
        return to_file(await self._call(pb.Operation(get_contents=pb.GetContents(path=path)), timeout))

    async def set(
        self,
        path: str,
        contents: bytes | str,
        *,
        if_generation: int | None = None,
        parents: bool = False,
        timeout: float | None = None,
    ) -> Written:
        """Writes or creates a file of up to 256 KiB. `parents` creates missing directories.

        With `if_generation`, raises `GenerationMismatch` unless the file has that content generation.
        0 means that the file must not exist.
        """
        write = pb.SetContents(
            path=path, contents=to_bytes(contents), if_generation=if_generation, parents=parents
        )
        return to_written(await self._call(pb.Operation(set_contents=write), timeout))

    async def stat(self, path: str, *, timeout: float | None = None) -> Stat:
        """Reads the metadata of a node."""
        return to_stat((await self._call(pb.Operation(get_stat=pb.GetStat(path=path)), timeout)).stat)

    async def exists(self, path: str, *, timeout: float | None = None) -> bool:
        """Returns whether the node exists."""
        try:
            await self.stat(path, timeout=timeout)
        except NotFound:
            return False
        return True

    async def mkdir(self, path: str, *, parents: bool = False, timeout: float | None = None) -> Written:
        """Creates a directory. With `parents`, creates its ancestors too, and accepts an existing one."""
        create = pb.CreateDirectory(path=path, parents=parents)
        return to_written(await self._call(pb.Operation(create_directory=create), timeout))

    async def list(self, path: str, *, timeout: float | None = None) -> builtins.list[DirectoryEntry]:
        """Lists a directory at one revision, by name. `timeout` applies to each page of 1,000 children.

        A directory that is spread over several cells has no common revision.
        """
        return await self._runtime.run(lambda: list_directory(self._router, path, timeout))

    async def delete(
        self, path: str, *, if_generation: int | None = None, timeout: float | None = None
    ) -> Deleted:
        """Deletes a file, a counter or an empty directory."""
        delete = pb.Delete(path=path, if_generation=if_generation)
        return Deleted((await self._call(pb.Operation(delete=delete), timeout)).deleted.revision)

    async def delete_tree(self, path: str, *, timeout: float | None = None) -> Deleted:
        """Deletes a node and everything below it, atomically."""
        outcome = await self._call(pb.Operation(delete_tree=pb.DeleteTree(path=path)), timeout)
        return Deleted(outcome.deleted.revision)

    async def set_acl(
        self, path: str, names: AclNames, *, if_generation: int | None = None, timeout: float | None = None
    ) -> int:
        """Sets the ACL names of a node, and returns its new ACL generation."""
        change = pb.SetAcl(path=path, names=pb.AclNames(**asdict(names)), if_generation=if_generation)
        return (await self._call(pb.Operation(set_acl=change), timeout)).acl_set.generation

    async def txn(
        self,
        *,
        when: Iterable[Guard] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] = (),
        timeout: float | None = None,
    ) -> TxnResult:
        """Atomically runs `then` if all guards hold, and `otherwise` if not. Each list holds up to 128.

        If an operation fails, none takes effect, and the exception has its index in `part`.
        """
        return to_result(await self._call(to_operation(when, then, otherwise), timeout))

    def counter(self, path: str) -> "Counter":
        """Returns the counter at `path`, which need not exist yet."""
        return Counter(self, path)

    @opens
    async def lock(
        self,
        path: str,
        *,
        shared: bool = False,
        timeout: float | None = None,
        lock_delay: float = 0,
        ephemeral: bool = False,
    ) -> Lock:
        """Acquires a lock, creating its file and parents if needed. Locks are fair, and not reentrant.

        Raises `LockHeld` after waiting `timeout` seconds for other holders; 0 does not wait, and None has
        no limit. The calls that join the queue have the client's timeout. If the session expires, a waiter
        gets `SessionExpired`, and a holder's lock stays unavailable for `lock_delay` seconds.
        An `ephemeral` lock file disappears when nobody uses it.
        """
        core = Acquisition(self._router, path, timeout, lock_delay, shared=shared, ephemeral=ephemeral)
        return await Lock(self._runtime, core)._start()

    async def check_sequencer(self, sequencer: Sequencer, *, timeout: float | None = None) -> None:
        """Raises `SequencerInvalid` unless the lock is still held under this sequencer."""
        check = pb.CheckSequencer(sequencer=to_message(sequencer))
        await self._call(pb.Operation(check_sequencer=check), timeout)

    def election(self, path: str, *, lock_delay: float = 0) -> Election:
        """Returns the election on the file at `path`, which need not exist yet."""
        return Election(self._runtime, self._router, path, lock_delay)

    @opens
    async def watch(
        self,
        path: str,
        *,
        subtree: bool = False,
        kinds: Iterable[EventKind] = (),
        after: int | None = None,
        buffer: int = watches.DEFAULT_BUFFER,
        timeout: float | None = None,
    ) -> Watch:
        """Watches a node, which need not exist. Once this returns, you can read without missing a change.

        `after` starts with the events after a past revision. With `buffer` unread events, the watch pauses
        until you have read them, and then gets the rest from the cell. `timeout` limits only the start.
        Revisions and the order of events are per cell, so a watch that spans cells answers `after` with a
        `Gap`.
        """
        watch = watches.Watch(path, subtree=subtree, kinds=kinds, after=after, buffer=buffer, lossless=True)
        return await Watch(self._runtime, EventFeed(self._router, watch, timeout))._start()

    @opens
    async def watch_file(self, path: str) -> Follower[File | None]:
        """Follows a file, such as a configuration. The value is None while the file does not exist."""
        core = ValueFeed(self._router, watches.Watch(path), lambda _: read_file(self._router, path))
        return await Follower(self._runtime, core)._start()

    @opens
    async def ephemeral(self, path: str, contents: bytes | str = b"") -> EphemeralFile:
        """Creates an ephemeral file and its parents, or takes over that of an earlier process."""
        core = Keeper(self._router, path, to_bytes(contents), recreate=True)
        return await EphemeralFile(self._runtime, core)._start()

    def registry(self) -> Registry:
        """Returns the service registry."""
        return Registry(self._runtime, self._router)

    @opens
    async def session_events(self) -> Stream[SessionEvent]:
        """Reports each later change of `state`. A slow reader gets the newest 64."""
        return await Stream(self._runtime, SessionFeed(self._router))._start()

    async def close(self) -> None:
        """Ends all sessions with their locks and ephemeral files. Calls in flight raise `Closed`.

        This waits up to 2 s for the cell. A client that is still open at exit is closed then.
        """
        await self._runtime.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client cannot be copied or sent to another process: connect there")


class Counter:
    """A signed 64-bit counter. Concurrent increments do not conflict, and each counts exactly once."""

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._path = path

    async def increment(
        self,
        delta: int = 1,
        *,
        floor: int | None = None,
        ceiling: int | None = None,
        timeout: float | None = None,
    ) -> int:
        """Adds `delta` and returns the new value. A missing counter starts at 0, and gets its parents.

        Raises `OutOfRange`, and changes nothing, if the result would pass `floor` or `ceiling`.
        """
        add = pb.Increment(path=self._path, delta=delta, create=True, floor=floor, ceiling=ceiling)
        return (await self._client._call(pb.Operation(increment=add), timeout)).counter.value

    async def get(self, *, timeout: float | None = None) -> int:
        """Returns the value. Raises `NotFound` if the counter does not exist."""
        read = pb.GetCounter(path=self._path)
        return (await self._client._call(pb.Operation(get_counter=read), timeout)).counter.value

    async def set(self, value: int, *, if_value: int | None = None, timeout: float | None = None) -> None:
        """Sets the value. With `if_value`, raises `ValueMismatch` unless the counter has that value."""
        reset = pb.ResetCounter(path=self._path, value=value, expect=if_value, create=if_value is None)
        await self._client._call(pb.Operation(reset_counter=reset), timeout)


@opens
async def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    tls: Tls | None = None,
    token: str | None = None,
    token_file: FilePath | None = None,
    timeout: float = 10,
    lease: float = 12,
    grace: float = 45,
    name: str | None = None,
    expect_cell: str | None = None,
    fixed_addresses: bool = False,
) -> Client:
    """Opens a session. Raises `Unavailable` or `Unauthenticated` with the problem at each address.

    - `addresses`: `HOST:PORT` of some replicas, in a list or separated by commas or semicolons. `https://`
      enables TLS. Without them, the addresses, and the credentials and cell name that you omit, come from the
      command line's environment variables, such as `BRAMAH_ADDRESSES`. The default is `bramah dev`.
    - `token`, `token_file`: identify the client. The file is read for each connection.
    - `timeout`: the limit for connecting, and the default for each call; at most 60 s.
    - `lease`: how long the session outlives a dead client; 1 to 60 s.
    - `grace`: how long the session may be in jeopardy before the client gives it up.
    - `name`: shown by `bramah session ls`. The default has the program, host and process ID.
    - `expect_cell`: the cell's name, as in `BRAMAH_EXPECT_CELL`. Another cell counts as a failed address.
    - `fixed_addresses`: ignores the addresses that the cell reports, as you need behind a tunnel.
    """
    if addresses is None:
        addresses = os.environ.get("BRAMAH_ADDRESSES") or DEV_ADDRESSES
        tls = tls or tls_from_environment()
        expect_cell = expect_cell or os.environ.get("BRAMAH_EXPECT_CELL")
        if token is None and token_file is None:
            token_file = os.environ.get("BRAMAH_TOKEN_FILE") or None
    hosts, wants_tls = parse_addresses(addresses)
    tls = tls or (Tls() if wants_tls else None)
    options = Options(
        addresses=hosts,
        name=name or _default_name(),
        timeout=timeout,
        lease=lease,
        grace=grace,
        tls=tls,
        token=token,
        token_file=token_file,
        expect_cell=expect_cell or "",
        fixed_addresses=fixed_addresses,
    )
    client = Client(options)
    try:
        await client._runtime.run(client._session.open)
    except BaseException:
        client._runtime.stop()
        raise
    return client


def _default_name() -> str:
    program = Path(sys.argv[0]).name if sys.argv else ""
    name = f"{program or 'python':.100} ({socket.gethostname():.100}, pid {os.getpid()})"
    return name.encode("ascii", "replace").decode()
