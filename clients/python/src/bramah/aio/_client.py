"""The client and its counters."""

import builtins
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import asdict, replace
from pathlib import Path
from typing import NoReturn, Self, TypeVar

from .._core import watches
from .._core.ephemeral import Keeper
from .._core.feeds import EventFeed, SessionFeed, ValueFeed
from .._core.lock import Acquisition, lock_request
from .._core.once import NotDueError, Run
from .._core.reads import list_directory, read_file
from .._core.router import Router
from .._core.runtime import Runtime
from .._core.session import Session
from .._core.work import Worker
from .._observer import Observer
from .._options import DEV_ADDRESSES, FilePath, Options, Tls, parse_addresses, tls_from_environment
from .._proto import bramah_pb2 as pb
from .._sequencer import Sequencer, to_message
from .._txn import Guard, Op, TxnResult, to_operation, to_result
from .._values import (
    AclNames,
    CounterValue,
    Deleted,
    DirectoryEntry,
    EventKind,
    File,
    Listing,
    SessionEvent,
    SessionState,
    Stat,
    Written,
    to_bytes,
    to_file,
    to_stat,
    to_written,
)
from ..errors import Closed, NotFound
from ._discovery import EphemeralFile, Registry
from ._locks import Election, Lock
from ._recipes import Queue, Semaphore, WorkQueue
from ._resource import opens
from ._streams import Follower, Stream, Watch

T = TypeVar("T")


class _Connection:
    """What a client has in one process."""

    def __init__(self, options: Options) -> None:
        self.router = router = Router(Session(replace(options, name=options.name or _default_name())))
        self.runtime = Runtime(router.close, lambda: router.keeps_something, options.observer)


class Client:
    """A context manager for a session with a cell, created by `connect`. Threads and tasks can share it.

    Reads are linearizable. The client retries calls across replicas, and each takes effect at most once.
    It opens a session in another cell when a name or a mount first leads there.
    """

    def __init__(self, options: Options) -> None:
        if not isinstance(options, Options):
            raise TypeError("create a client with bramah.aio.connect()")
        self._options = options
        self._is_closed = False
        # A lazy client has one for each process ID, and any other has a single one.
        self._connections = {} if options.lazy else {0: _Connection(options)}

    @property
    def _existing(self) -> _Connection | None:
        return self._connections.get(os.getpid() if self._options.lazy else 0)

    @property
    def _connection(self) -> _Connection:
        if existing := self._existing:
            return existing
        if self._is_closed:
            raise Closed("the client is closed: connect again")
        # Threads may race here. A mutex could be held at the time of a fork.
        new = _Connection(self._options)
        if (first := self._connections.setdefault(os.getpid(), new)) is not new or self._is_closed:
            new.runtime.stop()
        return first

    @property
    def _runtime(self) -> Runtime:
        return self._connection.runtime

    @property
    def _router(self) -> Router:
        return self._connection.router

    @property
    def _session(self) -> Session:
        return self._router.local

    @property
    def _is_here(self) -> bool:
        return self._existing is not None and not self._runtime.is_forked

    @property
    def cell(self) -> str:
        """The name of the cell. A lazy client knows it after its first call."""
        return self._session.cell if self._existing else ""

    @property
    def session(self) -> int:
        """The number of the current session, or 0 between two sessions."""
        return self._session.id if self._is_here else 0

    @property
    def state(self) -> SessionState:
        """The state of the session, computed from the clock. It is `EXPIRED` until a new one is open."""
        return self._session.state if self._is_here else SessionState.EXPIRED

    async def session_for(self, path: str, *, timeout: float | None = None) -> SessionEvent:
        """Returns the state and the number of the session in the cell that owns `path`.

        A client learns of a mount when it first uses it, so call this after another call on the path.
        """
        session = await self._run("session_for", path, lambda router: router.session_for(path, timeout))
        return SessionEvent(session.state, session.id)

    async def _run(self, name: str, path: str, work: Callable[[Router], Awaitable[T]]) -> T:
        router = self._router
        return await self._runtime.call(name, path, lambda: work(router))

    async def _call(
        self, operation: pb.Operation, timeout: float | None, name: str = "", path: str = ""
    ) -> pb.Outcome:
        return await self._run(name, path, lambda router: router.call(operation, timeout))

    async def get(self, path: str, *, timeout: float | None = None) -> File:
        """Reads a file. Raises `NotFound` if it does not exist."""
        read = pb.Operation(get_contents=pb.GetContents(path=path))
        return to_file(await self._call(read, timeout, "get", path))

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
        return to_written(await self._call(pb.Operation(set_contents=write), timeout, "set", path))

    async def stat(self, path: str, *, timeout: float | None = None) -> Stat:
        """Reads the metadata of a node."""
        read = pb.Operation(get_stat=pb.GetStat(path=path))
        return to_stat((await self._call(read, timeout, "stat", path)).stat)

    async def exists(self, path: str, *, timeout: float | None = None) -> bool:
        """Returns whether the node exists."""

        async def ask(router: Router) -> bool:
            try:
                await router.call(pb.Operation(get_stat=pb.GetStat(path=path)), timeout)
            except NotFound:
                return False
            return True

        return await self._run("exists", path, ask)

    async def mkdir(self, path: str, *, parents: bool = False, timeout: float | None = None) -> Written:
        """Creates a directory. With `parents`, creates its ancestors too, and accepts an existing one."""
        create = pb.CreateDirectory(path=path, parents=parents)
        return to_written(await self._call(pb.Operation(create_directory=create), timeout, "mkdir", path))

    async def list(self, path: str, *, timeout: float | None = None) -> builtins.list[DirectoryEntry]:
        """Lists a directory at one revision, by name. `timeout` applies to each page of 1,000 children.

        A directory that is spread over several cells has no common revision.
        """
        return (await self.listing(path, timeout=timeout)).entries

    async def listing(self, path: str, *, timeout: float | None = None) -> Listing:
        """Like `list`, but also returns the revision, which you can pass to `watch` as `after`."""
        return await self._run("list", path, lambda router: list_directory(router, path, timeout))

    async def delete(
        self, path: str, *, if_generation: int | None = None, timeout: float | None = None
    ) -> Deleted:
        """Deletes a file, a counter or an empty directory."""
        delete = pb.Delete(path=path, if_generation=if_generation)
        outcome = await self._call(pb.Operation(delete=delete), timeout, "delete", path)
        return Deleted(outcome.deleted.revision)

    async def delete_tree(self, path: str, *, timeout: float | None = None) -> Deleted:
        """Deletes a node and everything below it, atomically."""
        delete = pb.DeleteTree(path=path)
        outcome = await self._call(pb.Operation(delete_tree=delete), timeout, "delete_tree", path)
        return Deleted(outcome.deleted.revision)

    async def set_acl(
        self, path: str, names: AclNames, *, if_generation: int | None = None, timeout: float | None = None
    ) -> int:
        """Sets the ACL names of a node, and returns its new ACL generation."""
        change = pb.SetAcl(path=path, names=pb.AclNames(**asdict(names)), if_generation=if_generation)
        return (await self._call(pb.Operation(set_acl=change), timeout, "set_acl", path)).acl_set.generation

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
        A guard that does not hold raises nothing, so test the result, or call its `check`.
        """
        return to_result(await self._call(to_operation(when, then, otherwise), timeout, "txn"))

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
        create: bool = True,
    ) -> Lock:
        """Acquires a lock, creating its file and parents if needed. Locks are fair, and not reentrant.

        Raises `LockHeld` after waiting `timeout` seconds for other holders; 0 does not wait, and None has
        no limit. In an outage, it raises `Unavailable` after the same time, but at least 1 s. If the session
        expires, a waiter gets `SessionExpired`, and a holder's lock stays unavailable for `lock_delay`
        seconds. An `ephemeral` lock file disappears when nobody uses it, and so do the directories that were
        created for it. With `create=False`, a missing node raises `NotFound`.
        """
        request = lock_request(path, lock_delay, create=create, ephemeral=ephemeral)
        core = Acquisition(self._router, request, timeout, shared=shared)
        return await Lock(self._runtime, core)._start("lock")

    async def once_per(self, path: str, period: float, *, lock_delay: float = 0) -> Lock | None:
        """Acquires the lock of a job, unless that has started in the present period, or is still running.

        Run the job in the `with` block of the result. The start is recorded in the lock's file first, so a
        job that fails is not repeated within its period. Periods are counted from 1970 in UTC, by the clock
        of this machine. A run that an earlier one blocks is logged. The file `PATH.last-run` tells people
        where and when the job last ran, and how its block ended.
        """
        try:
            lock = await Lock(self._runtime, Run(self._router, path, period, lock_delay))._start("once_per")
        except NotDueError:
            return None
        lock._is_loose = False  # A lock that is dropped must not keep all later runs from starting.
        return lock

    async def check_sequencer(self, sequencer: Sequencer, *, timeout: float | None = None) -> None:
        """Raises `SequencerInvalid` unless the lock is still held under this sequencer."""
        check = pb.CheckSequencer(sequencer=to_message(sequencer))
        await self._call(pb.Operation(check_sequencer=check), timeout, "check_sequencer", sequencer.path)

    def election(self, path: str, *, lock_delay: float = 0) -> Election:
        """Returns the election on the file at `path`, which need not exist yet."""
        return Election(self._runtime, self._router, path, lock_delay)

    def semaphore(self, path: str, permits: int, *, lock_delay: float = 0) -> Semaphore:
        """Returns the semaphore in the directory at `path`. All users give the same 1 to 10,000 permits."""
        return Semaphore(self, path, permits, lock_delay)

    def queue(self, path: str) -> Queue:
        """Returns the queue in the directory at `path`, which need not exist yet."""
        return Queue(self, path)

    def work_queue(
        self, path: str, *, max_attempts: int = 5, lock_delay: float = 0, retry_delay: float = 0
    ) -> WorkQueue:
        """Returns the work queue in the directory at `path`, which need not exist yet.

        After `max_attempts` deliveries, the next worker moves an item to the queue's directory `failed`.
        An item waits for `retry_delay` seconds after its first attempt has failed, while the workers go on
        with others. The time doubles with each attempt, up to an hour.
        """
        return WorkQueue(self, path, max_attempts, lock_delay, retry_delay)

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
        return await Watch(self._runtime, EventFeed(self._router, watch, timeout))._start("watch")

    @opens
    async def watch_file(self, path: str, *, timeout: float | None = None) -> Follower[File | None]:
        """Follows a file, such as a configuration. The value is None while the file does not exist."""
        router = self._router
        core = ValueFeed(router, watches.Watch(path), lambda _, left: read_file(router, path, left), timeout)
        return await Follower(self._runtime, core)._start("watch_file")

    @opens
    async def ephemeral(
        self, path: str, contents: bytes | str = b"", *, take_over: bool = True, timeout: float | None = None
    ) -> EphemeralFile:
        """Creates an ephemeral file and its parents, or takes over that of another process, dead or alive.

        With `take_over=False`, an existing file raises `AlreadyExists`.
        """
        core = Keeper(self._router, path, to_bytes(contents), timeout, recreate=True, take_over=take_over)
        return await EphemeralFile(self._runtime, core)._start("ephemeral")

    def registry(self) -> Registry:
        """Returns the service registry."""
        return Registry(self._runtime, self._router)

    @opens
    async def session_events(self) -> Stream[SessionEvent]:
        """Reports each later change of `state`. A slow reader gets the newest 64."""
        return await Stream(self._runtime, SessionFeed(self._router))._start("session_events")

    async def close(self) -> None:
        """Ends all sessions with their locks and ephemeral files. Calls in flight raise `Closed`.

        This waits up to 2 s for the cell. A client that is still open at exit is closed then.

        All locks are distrusted at once, but the sessions last until their `with` blocks, `protect` and the
        work of `Election.run` have ended, and calls work until then. This waits for the locks of other
        threads and tasks, up to the client's timeout. If the process exits first, the leases run out.
        """
        self._is_closed = True
        if self._existing:
            router, caller = self._router, Worker.current()
            router.work.begin_close(caller)
            await self._runtime.close(lambda: router.await_work(caller))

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
        return (await self.add(delta, floor=floor, ceiling=ceiling, timeout=timeout)).value

    async def add(
        self,
        delta: int = 1,
        *,
        floor: int | None = None,
        ceiling: int | None = None,
        timeout: float | None = None,
    ) -> CounterValue:
        """Like `increment`, but also returns the revision."""
        add = pb.Increment(path=self._path, delta=delta, create=True, floor=floor, ceiling=ceiling)
        return await self._call(pb.Operation(increment=add), timeout, "increment")

    async def get(self, *, timeout: float | None = None) -> int:
        """Returns the value. Raises `NotFound` if the counter does not exist."""
        return (await self.read(timeout=timeout)).value

    async def read(self, *, timeout: float | None = None) -> CounterValue:
        """Like `get`, but also returns the revision."""
        read = pb.GetCounter(path=self._path)
        return await self._call(pb.Operation(get_counter=read), timeout, "get_counter")

    async def set(self, value: int, *, if_value: int | None = None, timeout: float | None = None) -> None:
        """Sets the value. With `if_value`, raises `ValueMismatch` unless the counter has that value."""
        reset = pb.ResetCounter(path=self._path, value=value, expect=if_value, create=if_value is None)
        await self._call(pb.Operation(reset_counter=reset), timeout, "set_counter")

    async def _call(self, operation: pb.Operation, timeout: float | None, name: str) -> CounterValue:
        counter = (await self._client._call(operation, timeout, name, self._path)).counter
        return CounterValue(counter.value, counter.revision)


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
    lazy: bool = False,
    observer: Observer | None = None,
) -> Client:
    """Opens a session. Raises `Unavailable` or `Unauthenticated` with the problem at each address.

    - `addresses`: `HOST:PORT` of some replicas, in a list or separated by commas or semicolons. `https://`
      enables TLS. Without them, the addresses, and the credentials and cell name that you omit, come from the
      command line's environment variables, such as `BRAMAH_ADDRESSES`. The default is `bramah dev`.
    - `token`, `token_file`: identify the client. The file is read for each connection.
    - `timeout`: the limit for connecting, and the default for each call.
    - `lease`: how long the session outlives a dead client; 1 to 60 s.
    - `grace`: how long the session may be in jeopardy before the client gives it up.
    - `name`: shown by `bramah session ls`. The default has the program, host and process ID.
    - `expect_cell`: the cell's name, as in `BRAMAH_EXPECT_CELL`. Another cell counts as a failed address.
    - `fixed_addresses`: ignores the addresses that the cell reports, as you need behind a tunnel.
    - `lazy`: returns at once. Each process opens its own session with its first call, so a server can create
      the client before it forks. Of its objects, only counters, queues and semaphores survive a fork.
    - `observer`: is told of each call and each change of a session, for metrics and tracing.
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
        name=name or "",
        timeout=timeout,
        lease=lease,
        grace=grace,
        tls=tls,
        token=token,
        token_file=token_file,
        expect_cell=expect_cell or "",
        fixed_addresses=fixed_addresses,
        lazy=lazy,
        observer=observer,
    )
    client = Client(options)
    if lazy:
        return client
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
