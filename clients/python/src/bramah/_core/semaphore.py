"""One acquisition of a permit, as in "Semaphores" of `docs/protocol.md`."""

import asyncio
import contextlib
import secrets

from .._proto import bramah_pb2 as pb
from ..errors import InvalidArgument, LockHeld, PermissionDenied, WrongKind
from .handle import Handle
from .lock import UNTIL_STOP, Acquisition, lock_request
from .router import Router

MAX_PERMITS = 10_000
_MAX_QUEUES = 64  # In a cell that cannot count permits, a client waits for so many of them at once.
_LOOK_EVERY = 0.25


class Permit(Acquisition):
    """Takes over the handle of the first permit file whose lock it gets."""

    def __init__(
        self, router: Router, path: str, permits: int, timeout: float | None, lock_delay: float
    ) -> None:
        # With several permits, those of the others must stay usable when a holder fails.
        request = lock_request(path, lock_delay if permits == 1 else 0)
        request.create.kind = pb.KIND_DIRECTORY
        request.permits, request.try_acquire, request.shared = permits, True, True
        super().__init__(router, request, timeout)
        self._permits = permits
        self._lock_delay = lock_delay
        self._directory: Acquisition | None = None
        self._number: Handle | None = None
        self._files: list[Acquisition] = []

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
        if self._directory:  # Only as many clients share its lock as there are permits.
            await self._directory.acquire(self._patience.left)
        await self._check_number()
        granted = await self._take_free() or await self._take_any()
        self._handle, self.sequencer = granted._handle, granted.sequencer
        self._files.remove(granted)
        self._close_files()

    async def _open_directory(self) -> None:
        self._directory = Acquisition(
            self._router, self._request, self._patience.timeout, shared=True, changes=self.changes
        )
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
        self._include(handle)
        if handle.created:
            return
        read = pb.ReadOnHandle(handle=handle.number, contents=pb.GetContents())
        theirs = (await handle.call(pb.Operation(read_on_handle=read))).contents.contents
        if theirs != ours:
            raise InvalidArgument(
                f"clients are using {self.path} with {theirs.decode(errors='replace'):.20} permits, "
                f"not {self._permits}: use the same number"
            )

    def _include(self, handle: Handle | None) -> None:
        """Lets the handle be lost with the lock of the directory."""
        if handle and self._directory and self._directory._handle:
            handle.depend_on(self._directory._handle)

    async def _take_free(self) -> Acquisition | None:
        """Takes a permit that the cell names. Returns None if the cell cannot do that."""
        while self._directory and (directory := self._directory._handle):
            self._directory.check_handle()
            find = pb.ReadOnHandle(handle=directory.number, permit=pb.FindPermit())
            try:
                free = (await directory.call(pb.Operation(read_on_handle=find))).permit
            except InvalidArgument:
                break
            if free.HasField("number"):
                await self._open_file(free.number, try_acquire=True)
                if granted := await self._try_each():
                    return granted
                self._close_files()  # Somebody else has got that one.
            elif self._patience.left == 0:
                raise self._in_use()
            else:  # The remaining permit is in its lock-delay, whose end has no event.
                await self._patience.sleep(_LOOK_EVERY)
        return None

    async def _take_any(self) -> Acquisition:
        """Takes a permit without the help of the cell, by joining the queue of each."""
        first = secrets.randbelow(self._permits)  # Clients should not all try the same one first.
        numbers = [(first + offset) % self._permits for offset in range(min(self._permits, _MAX_QUEUES))]
        # All must have ended before a failure closes them.
        for error in await asyncio.gather(*map(self._open_file, numbers), return_exceptions=True):
            if error:
                raise error
        return await self._try_each() or await self._wait_for_any()

    async def _open_file(self, number: int, *, try_acquire: bool = False) -> None:
        request = lock_request(f"{self.path}/{number}", self._lock_delay)
        request.try_acquire = try_acquire
        self._files.append(file := Acquisition(self._router, request, None, changes=self.changes))
        await file.open()
        self._include(file._handle)

    async def _try_each(self) -> Acquisition | None:
        for file in self._files:
            with contextlib.suppress(LockHeld):
                await file.acquire(0)
                return file
        return None

    async def _wait_for_any(self) -> Acquisition:
        if (left := self._patience.left) != 0:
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
        raise self._in_use()

    def _in_use(self) -> LockHeld:
        seconds = self._patience.timeout
        return LockHeld(f"no permit of {self.path} was free within {seconds} s: see `bramah lock ls`")

    def _close_files(self) -> None:
        while self._files:
            self._files.pop().stop()

    def close_handles(self) -> None:
        # The directory comes last, so that the next client finds the permit free.
        self._close_files()
        super().close_handles()
        if self._number:
            self._number.close()
        if self._directory:
            self._directory.stop()

    async def stopped(self, timeout: float | None) -> None:
        await super().stopped(timeout)
        # Its release may reveal a loss that was not reported yet.
        if self._directory and self._handle and self._handle.close_result:
            await self._directory.stopped(timeout)
