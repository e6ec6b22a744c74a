"""One run of a job, as in "Periodic jobs" of `docs/protocol.md`."""

import os
import re
import socket
import time

from .._options import check_seconds
from .._proto import bramah_pb2 as pb
from .._txn import Guard, Op, to_operation
from ..errors import Error, InvalidArgument, LockHeld
from .lock import Acquisition, lock_request
from .reads import read_file
from .router import Router
from .runtime import log

# A start that lies further in the future is reported, because it would silently keep the job from running.
_MAX_SKEW_MS = 3_600_000


class NotDueError(Exception):
    """The job has started in this period, or is still running."""


def _utc_now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Run(Acquisition):
    def __init__(self, router: Router, path: str, period: float, lock_delay: float) -> None:
        super().__init__(router, lock_request(path, lock_delay), 0)
        self._period_ms = round(check_seconds("period", period, 0.001, 10**10) * 1000)
        self._now_ms = int(time.time() * 1000)
        self._record_of_start = ""
        self._result = "released"

    async def start(self) -> None:
        # A late client must not hold the lock, because one of the next period would take it for a run.
        await self._check_due()
        try:
            await self._attempt()
        except LockHeld:
            page = await self._router.call(pb.Operation(list_locks=pb.ListLocks(below=self.path, limit=1)))
            if not all(withheld.keys for withheld in page.locks.withheld):
                raise
            await self._report_earlier_run([it for lock in page.locks.locks for it in lock.holders])
            raise NotDueError from None
        await self._check_due()
        await self.while_held([Op.set(self.path, f"started {self._now_ms}\n")], None)
        self._record_of_start = (
            f"started: {_utc_now()}\nhost: {socket.gethostname()}\nprocess: {os.getpid()}\n"
        )
        try:
            await self._router.call(self._record(self._record_of_start))
        except Error as error:  # The record is only for people.
            log.warning("cannot record the run of %s: %s", self.path, error)

    async def _report_earlier_run(self, holders: list[pb.LockParty]) -> None:
        """A holder of this period is a rival, which is about to record its start."""
        age_of_period = time.time() * 1000 - (self._now_ms - self._now_ms % self._period_ms)
        if holders and holders[0].for_ms > age_of_period:
            await self._check_due()
            log.warning(
                "the job %s is due, but an earlier run still holds its lock: %s", self.path, holders[0].client
            )

    def _record(self, text: str) -> pb.Operation:
        return to_operation([Guard.held(self.sequencer)], [Op.set(f"{self.path}.last-run", text)])

    def note_exit(self, exception: object) -> None:
        self._result = "ok" if exception is None else f"failed: {exception!r:.1000}"

    def last_write(self) -> pb.Operation | None:
        if not self._record_of_start:
            return None
        return self._record(f"{self._record_of_start}ended: {_utc_now()}\nresult: {self._result}\n")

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
