"""One acquisition of a permit, as in "Semaphores" of `docs/protocol.md`."""

import asyncio
import contextlib
import secrets
import time

from .._proto import bramah_pb2 as pb
from ..errors import InvalidArgument, LockHeld, PermissionDenied, WrongKind
from .handle import Handle
from .lock import UNTIL_STOP, Acquisition, lock_request
from .router import Router

MAX_PERMITS = 64


class Permit(Acquisition):
    """Takes over the handle of the first permit file whose lock it gets."""

    def __init__(
        self, router: Router, path: str, permits: int, timeout: float | None, lock_delay: float
    ) -> None:
        # With several permits, those of the others must stay usable when a holder fails.
        request = lock_request(path, lock_delay if permits == 1 else 0)
        request.create.kind = pb.KIND_DIRECTORY
        super().__init__(router, request, timeout)
        self._permits = permits
        self._lock_delay = lock_delay
        self._began = time.monotonic()
        self._directory: Acquisition | None = None
        self._number: Handle | None = None
        self._files: list[Acquisition] = []

    @property
    def _left(self) -> float | None:
        return None if self._timeout is None else max(self._began + self._timeout - time.monotonic(), 0)

    def begin_work(self, work: object = UNTIL_STOP) -> bool:
        if self._directory:  # The work relies on its shared lock too.
            self._directory.begin_work(work)
        if self._number:
            self._number.work.add(work)
        return super().begin_work(work)

    def end_work(self, work: object) -> None:
        if self._directory:
            self._directory.end_work(work)
        if self._number:
            self._number.end_work(work)
        super().end_work(work)

    async def _attempt(self) -> None:
        await self._open_directory()
        await self._check_number()
        await self._open_files()
        if self._directory:
            assert self._directory._handle
            for handle in filter(None, [*(file._handle for file in self._files), self._number]):
                handle.depend_on(self._directory._handle)
            await self._directory.acquire(self._left)
        granted = await self._try_each() or await self._wait_for_any()
        self._handle, self.sequencer = granted._handle, granted.sequencer
        self._files.remove(granted)
        self._close_files()

    async def _open_directory(self) -> None:
        self._directory = Acquisition(self._router, self._request, None, shared=True, changes=self.changes)
        try:
            await self._directory.open()
        except PermissionDenied:
            self._directory = None
        except WrongKind as error:
            raise WrongKind(f"{error}; a semaphore is a directory: use another name") from None

    async def _check_number(self) -> None:
        ours = b"%d" % self._permits
        create = pb.Creation(kind=pb.KIND_FILE, ephemeral=True, parents=True, contents=ours)
        request = pb.OpenNode(path=f"{self.path}/permits", mode=pb.Mode(read=True), create=create)
        try:
            self._number = handle = await self._router.open(request, self.changes)
        except PermissionDenied:
            return
        if handle.created:
            return
        read = pb.ReadOnHandle(handle=handle.number, contents=pb.GetContents())
        theirs = (await handle.call(pb.Operation(read_on_handle=read))).contents.contents
        if theirs != ours:
            raise InvalidArgument(
                f"clients are using {self.path} with {theirs.decode(errors='replace'):.20} permits, "
                f"not {self._permits}: use the same number"
            )

    async def _open_files(self) -> None:
        first = secrets.randbelow(self._permits)  # Clients should not all try the same one first.
        for index in range(first, first + self._permits):
            request = lock_request(f"{self.path}/{index % self._permits}", self._lock_delay)
            self._files.append(Acquisition(self._router, request, None, changes=self.changes))
        # All must have ended before a failure closes them.
        for error in await asyncio.gather(*(file.open() for file in self._files), return_exceptions=True):
            if error:
                raise error

    async def _try_each(self) -> Acquisition | None:
        for file in self._files:
            with contextlib.suppress(LockHeld):
                await file.acquire(0)
                return file
        return None

    async def _wait_for_any(self) -> Acquisition:
        if (left := self._left) != 0:
            waits = {asyncio.create_task(file.acquire(None)): file for file in self._files}
            try:
                done, _ = await asyncio.wait(waits, timeout=left, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for wait in waits:
                    wait.cancel()
                    wait.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            for wait in done:
                wait.result()
                return waits[wait]
        raise LockHeld(f"no permit of {self.path} was free within {self._timeout} s: see `bramah lock ls`")

    def _close_files(self) -> None:
        while self._files:
            self._files.pop().stop()

    def close_handles(self) -> None:
        # The permit comes last, so that the others are done once its release is confirmed.
        self._close_files()
        if self._number:
            self._number.close()
        if self._directory:
            self._directory.stop()
        super().close_handles()

    async def stopped(self, timeout: float | None) -> None:
        await super().stopped(timeout)
        # Its release may reveal a loss that was not reported yet.
        if self._directory and self._handle and self._handle.close_result:
            await self._directory.stopped(timeout)
