"""Keeps an ephemeral file in the cell across sessions. The client that wrote it last owns it."""

import asyncio
import contextlib
import copy
from math import inf

from .._proto import bramah_pb2 as pb
from .._values import EphemeralState, EventKind, File, to_file
from ..errors import (
    AlreadyExists,
    Closed,
    Error,
    GenerationMismatch,
    InvalidArgument,
    NodeDeleted,
    TooLarge,
    UnknownHandle,
    WrongKind,
)
from .addresses import backoff
from .cells import Deadline
from .handle import Handle
from .inbox import Changes
from .reads import read_file
from .resource import Resource
from .router import Router
from .runtime import log
from .watches import Watch

_TAKE_OVER_RETRIES = 8
_MAX_FILE_BYTES = 256 << 10


class Keeper(Resource):
    """With `recreate`, a file that others removed or replaced comes back once its path is free."""

    def __init__(
        self,
        router: Router,
        path: str,
        contents: bytes,
        timeout: float | None,
        *,
        recreate: bool,
        take_over: bool = True,
    ) -> None:
        self.path = path
        self._timeout = timeout
        self._take_over = take_over
        self.state = EphemeralState.AWAY
        self._router = router
        self._recreate = recreate
        self._desired = contents
        # The last write that was confirmed, and a later one that may have been done.
        self._written = contents
        self._unconfirmed: bytes | None = None
        self._instance = self._generation = 0
        self._changes = Changes()
        self._handle: Handle | None = None
        self._watch: Watch | None = None
        self._task: asyncio.Task[None] | None = None
        self._final_error: Error | None = None
        self._problem: Error | None = None

    async def start(self) -> None:
        deadline = self._router.deadline(self._timeout)
        await self._ensure_watch(deadline.left)
        for retries_left in reversed(range(_TAKE_OVER_RETRIES + 1)):
            try:
                await self._create(deadline)
                break
            except (GenerationMismatch, NodeDeleted):
                if not retries_left:
                    raise
        self.state = EphemeralState.PRESENT
        self._task = self._router.local.spawn(self._keep())

    async def set(self, contents: bytes, timeout: float | None) -> None:
        seconds = self._router.local.timeout(timeout)
        if len(contents) > _MAX_FILE_BYTES:
            raise TooLarge(f"the contents of {self.path} have {len(contents)} bytes; a file holds 256 KiB")
        self._desired = contents
        self._changes.notify()
        if not await self._changes.until(lambda: self._final_error or self._is_current(), seconds):
            cause = self._problem or "no answer"
            message = (
                f"{self.path} was not written within {seconds:g} s ({cause}), and the client keeps trying"
            )
            error = self._router.local.timed_out(message)
            error.may_have_been_done = True
            raise error
        if self._final_error:
            raise copy.copy(self._final_error)

    async def wait_ended(self, timeout: float | None) -> bool:
        return await self._changes.until(lambda: self._final_error, timeout)

    def _is_current(self) -> bool:
        return (
            self.state is EphemeralState.PRESENT
            and self._written == self._desired
            and self._unconfirmed is None
        )

    async def _keep(self) -> None:
        failures = 0
        while not self._final_error:
            try:
                await self._reconcile()
                failures = 0
            except Error as error:
                if not (isinstance(error, GenerationMismatch) and await self._was_only_overwritten()):
                    self._failed(error)
                failures += 1
                await self._changes.until(lambda: self._final_error, backoff(failures, 2))
        self._release()

    async def _was_only_overwritten(self) -> bool:
        """Closes the file of a registration. A successor would keep it alive."""
        if self._recreate or not (handle := self._handle):
            return False
        handle.close()
        self._handle = None
        with contextlib.suppress(Error):
            await self._changes.until(lambda: handle.close_result, self._router.patience(self._timeout))
            return await read_file(self._router, self.path) is None
        return False

    async def _reconcile(self) -> None:
        """Makes the file current, and waits until it may need attention again."""
        events = (await self._ensure_watch()).inbox
        events.items.clear()
        if self.state is EphemeralState.REPLACED and await read_file(self._router, self.path):
            await events.wait()
            return
        handle = self._handle
        if handle is None or handle.error:
            handle = await self._create(None)
        resyncs = handle.resyncs
        self._claim(await self._read(handle))
        if self._written != self._desired or self._unconfirmed is not None:
            await self._write(handle, inf)
        self._set_state(EphemeralState.PRESENT)
        await self._changes.until(
            lambda: (
                events.items
                or events.error
                or handle.error
                or handle.resyncs != resyncs
                or not self._is_current()
            )
        )
        handle.check()

    async def _ensure_watch(self, timeout: float | None = None) -> Watch:
        if not self._watch or self._watch.inbox.error or self._watch.started_after is None:
            self._unwatch()
            self._watch = Watch(self.path, kinds=[EventKind.DELETED, EventKind.CONTENTS_MODIFIED], buffer=1)
            self._watch.inbox.changes = self._changes
            await self._router.watch(self._watch, timeout)
        return self._watch

    async def _create(self, start: Deadline | None) -> Handle:
        """Only the `start` has a deadline, and may take over the file of another process."""
        self._close_handle()
        contents = self._desired
        create = pb.Creation(kind=pb.KIND_FILE, ephemeral=True, parents=True, contents=contents)
        create.must = bool(start) and not self._take_over
        request = pb.OpenNode(path=self.path, mode=pb.Mode(read=True, write=True), create=create)
        try:
            self._handle = handle = await self._router.open(
                request, self._changes, start.left if start else None
            )
        except Error:
            if self._unconfirmed is None:
                self._unconfirmed = contents
            raise
        file = await self._read(handle, start.left if start else inf)
        if handle.created:
            # The generation of a new file depends on the cell's past. Other contents are a successor's.
            self._confirm(handle, contents, file.stat.content_generation if file.contents == contents else 0)
            return handle
        if not file.stat.ephemeral:
            raise AlreadyExists(f"{self.path} is a permanent file: delete it first, or use another name")
        # A registration with equal contents describes this same instance.
        if start or (not self._recreate and file.contents in (self._written, self._unconfirmed)):
            self._generation = file.stat.content_generation
            await self._write(handle, start.left if start else inf)
        return handle

    def _claim(self, file: File) -> None:
        """Raises `GenerationMismatch` unless this client wrote the file last."""
        generation = file.stat.content_generation
        wrote_last = generation == self._generation or file.contents == self._unconfirmed
        if file.stat.instance != self._instance or not wrote_last:
            raise GenerationMismatch(f"another process has taken over {self.path}")
        self._written, self._generation = file.contents, generation

    async def _read(self, handle: Handle, timeout: float | None = inf) -> File:
        read = pb.ReadOnHandle(handle=handle.number, contents=pb.GetContents())
        return to_file(await handle.call(pb.Operation(read_on_handle=read), timeout))

    async def _write(self, handle: Handle, timeout: float | None) -> None:
        self._unconfirmed = contents = self._desired
        write = pb.SetContents(contents=contents, if_generation=self._generation)
        outcome = await handle.call(
            pb.Operation(on_handle=pb.OnHandle(handle=handle.number, set_contents=write)), timeout
        )
        self._confirm(handle, contents, outcome.written.generation)

    def _confirm(self, handle: Handle, contents: bytes, generation: int) -> None:
        self._instance, self._generation = handle.instance, generation
        self._written, self._unconfirmed = contents, None

    def _failed(self, error: Error) -> None:
        match error:
            case Closed():
                state, final = EphemeralState.CLOSED, True
            case InvalidArgument() | TooLarge():
                state, final = EphemeralState.REFUSED, True
            case NodeDeleted():
                state, final = EphemeralState.REMOVED, not self._recreate
            case GenerationMismatch() | AlreadyExists() | WrongKind():
                state, final = EphemeralState.REPLACED, not self._recreate
            case _:
                state, final = EphemeralState.AWAY, False
        # An open handle would keep a successor's file alive after the successor has gone.
        if state is not EphemeralState.AWAY or isinstance(error, UnknownHandle):
            self._close_handle()
        if state not in (self.state, EphemeralState.CLOSED):
            log.warning("the ephemeral file %s is %s: %s", self.path, state.value, error)
        self._final_error = error if final else None
        self._set_state(state, error)

    def _set_state(self, state: EphemeralState, problem: Error | None = None) -> None:
        self.state, self._problem = state, problem
        self._changes.notify()

    def stop(self) -> None:
        if self.state is EphemeralState.CLOSED:
            return
        self._final_error = Closed(f"the ephemeral file {self.path} is closed")
        self._set_state(EphemeralState.CLOSED)
        if self._task:
            self._task.cancel()
            self._task = self._router.local.spawn(self._delete())
        else:
            self._release()

    async def _delete(self) -> None:
        """Closing the handle is not enough while the session of a predecessor has the file open."""
        if (handle := self._handle) and handle.instance == self._instance:
            delete = pb.OnHandle(handle=handle.number, delete=pb.Delete(if_generation=self._generation))
            with contextlib.suppress(Error):  # It is gone, or belongs to a successor.
                await handle.call(pb.Operation(on_handle=delete), inf)
        self._release()

    async def stopped(self, timeout: float | None) -> None:
        handle = self._handle
        if handle and not await self._changes.until(
            lambda: handle.close_result, self._router.patience(timeout)
        ):
            log.warning("the deletion of %s is not confirmed yet, and continues in the background", self.path)

    def _release(self) -> None:
        self._close_handle()
        self._unwatch()

    def _close_handle(self) -> None:
        if self._handle:
            self._handle.close()

    def _unwatch(self) -> None:
        if self._watch:
            self._router.unwatch(self._watch)
