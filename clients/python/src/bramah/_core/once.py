"""One run of a job, as in "Periodic jobs" of `docs/protocol.md`."""

import re
import time

from .._options import check_seconds
from .._proto import bramah_pb2 as pb
from .._txn import Op
from ..errors import InvalidArgument, LockHeld
from .lock import Acquisition, lock_request
from .reads import read_file
from .router import Router

# A start that lies further in the future is reported, because it would silently keep the job from running.
_MAX_SKEW_MS = 3_600_000


class NotDueError(Exception):
    """The job has started in this period, or is still running."""


class Run(Acquisition):
    def __init__(self, router: Router, path: str, period: float, lock_delay: float) -> None:
        super().__init__(router, lock_request(path, lock_delay), 0)
        self._period_ms = round(check_seconds("period", period, 0.001, 10**10) * 1000)
        self._now_ms = int(time.time() * 1000)

    async def start(self) -> None:
        # A late client must not hold the lock, because one of the next period would take it for a run.
        await self._check_due()
        try:
            await self._attempt()
        except LockHeld:
            page = await self._router.call(pb.Operation(list_locks=pb.ListLocks(below=self.path, limit=1)))
            if not all(withheld.keys for withheld in page.locks.withheld):
                raise
            raise NotDueError from None
        await self._check_due()
        await self.while_held([Op.set(self.path, f"started {self._now_ms}\n")], None)

    async def _check_due(self) -> None:
        file = await read_file(self._router, self.path)
        if file is None or not file.contents.strip():
            return
        if not (found := re.fullmatch(rb"started ([0-9]{1,19})", file.contents.strip())):
            raise InvalidArgument(
                f"{self.path} contains something other than a job's start: use another name"
            )
        if (started := int(found[1])) > self._now_ms + _MAX_SKEW_MS:
            raise InvalidArgument(
                f"the job {self.path} last started {(started - self._now_ms) // 1000} s in the future: "
                "correct the clock that is wrong, and empty the file"
            )
        if started // self._period_ms >= self._now_ms // self._period_ms:
            raise NotDueError
