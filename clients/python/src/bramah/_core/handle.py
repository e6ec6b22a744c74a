"""A node that the session has open. A handle serves one acquisition, so its state only moves forward."""

import asyncio
import contextlib
import copy
import math

from .._proto import bramah_pb2 as pb
from .._values import LockStatus, canonical
from ..errors import Closed, Error, NodeDeleted, UnknownHandle
from . import clock
from .calls import Call, Result
from .inbox import Changes
from .runtime import log
from .session import Session

_CAUSES = {number: name.lower() for name, number in pb.Embargo.Cause.items()}


class Handle:
    def __init__(self, session: Session, path: str, opened: pb.NodeOpened, changes: Changes) -> None:
        self._session = session
        self._lease = session.lease
        self._verified = True
        self._has_ended = False
        self._basis: Handle | None = None
        self._dependents: list[Handle] = []
        self.cell = session.cell
        self.path = canonical(path.removeprefix(f"/ls/_mount.{session.cell}"), session.cell)
        self.number, self.instance, self.created = opened.handle, opened.instance, opened.created
        self.has_moved = opened.has_moved
        # Why the cell withholds the lock, and until when at most.
        self._embargo = ("", 0.0)
        self.changes = changes
        self.lock_generation: int | None = None
        # How often reports may have been missed.
        self.resyncs = 0
        self.error: Error | None = None
        self.close_result: Result | None = None
        # What the application is doing under the lock. Any thread may add to it, and must then read `error`.
        self.work: set[object] = set()
        # A cell that was rolled back gives a number out again, and the earlier handle would never hear of it.
        if earlier := session.handles.pop(self.number, None):
            earlier.end(UnknownHandle("the cell was rolled back"))
        session.handles[self.number] = self

    @property
    def status(self) -> LockStatus:
        """Any thread may ask. It reads the clock, because the client's thread may not have run for long."""
        # The lease comes first, since a reply that reports a loss may extend it afterwards.
        trusted = self._lease.is_valid(clock.now()) and self._verified
        if self._basis and self._basis.status is not LockStatus.HELD:
            trusted = False
        if self.error or self.lock_generation is None:
            return LockStatus.LOST
        return LockStatus.HELD if trusted else LockStatus.IN_JEOPARDY

    def depend_on(self, basis: "Handle") -> None:
        """Trusts this handle no more than `basis`, and loses it with that. Both must share `changes`."""
        self._basis = basis
        basis._dependents.append(self)
        if basis.error:
            self._lose(basis.error)

    def end_work(self, work: object) -> None:
        if work in self.work:
            self.work.remove(work)
            if self.error and not self.work:
                self.end(self.error)
            self._session.work_ended()

    def check(self) -> None:
        if self.error:
            raise copy.copy(self.error)

    async def call(self, operation: pb.Operation, timeout: float | None = None) -> pb.Outcome:
        self.check()
        return await self._session.call(operation, timeout, bound=True)

    def reported(self, state: pb.HandleState) -> None:
        if state.place == pb.HandleState.HOLDING:
            self.lock_generation = state.lock_generation
            self.changes.notify()
        elif state.HasField("embargo"):
            cause = _CAUSES.get(state.embargo.cause, "disaster")
            self._embargo = (cause, clock.now() + state.embargo.left_ms / 1000)
            log.warning("waiting for the lock %s: %s", self.path, self.withheld() or "it is withheld")
        elif state.place == pb.HandleState.LOST:
            self._lose(NodeDeleted(f"{self.path} was deleted"))
        elif state.place == pb.HandleState.CLOSED:
            why = "no longer allows this client, or it was switched to another cell"
            self._lose(UnknownHandle(f"the ACL of {self.path} {why}"))

    def withheld(self) -> str:
        """Why the cell grants the lock to nobody. It is empty once that must be over."""
        cause, until = self._embargo
        left = math.ceil(until - clock.now())
        return f"it is withheld after a {cause}, for at most {left} s more" if cause and left > 0 else ""

    def resync(self, listed: pb.HandleState | None) -> None:
        self.resyncs += 1
        if self.lock_generation is not None and not (listed and listed.place == pb.HandleState.HOLDING):
            self._verified = False
            read = pb.ReadOnHandle(handle=self.number, sequencer=pb.GetSequencer())
            self._session.submit(Call(pb.Operation(read_on_handle=read), self._take_verdict, bound=True))
        self.changes.notify()

    def _take_verdict(self, result: Result) -> None:
        if isinstance(result, Error):
            self._lose(result)
        else:
            self._verified = True
            self.changes.notify()

    def _lose(self, error: Error) -> None:
        """Stops trusting the handle. Closing it lets the lock pass on, so that waits for the work."""
        self._lose_dependents(error)  # New work must see their error before this handle is closed.
        self.error = self.error or error
        if not self.work:
            self.end(error)
        self.changes.notify()

    def _lose_dependents(self, error: Error) -> None:
        while self._dependents:
            self._dependents.pop(0)._lose(error)

    def close(self) -> None:
        self._dependents.clear()
        self.end(Closed("it was released"))

    def end(self, error: Error) -> None:
        """Stops trusting the handle, and closes it in the background."""
        if self._has_ended:
            return
        self._lose_dependents(error)
        self._has_ended, self.error = True, self.error or error
        if not self._session.handles.pop(self.number, None):
            self.close_result = error
        elif self.lock_generation is None:
            self._send_close()
        else:  # Unlike closing the handle, this fails if the lock was lost.
            release = pb.Operation(release=pb.Release(handle=self.number))
            self._session.submit(Call(release, self._take_release_result, bound=True))
        self.changes.notify()

    def _take_release_result(self, result: Result) -> None:
        self._take_close_result(result)
        # Not at once, because this result may be part of the session's end.
        asyncio.get_running_loop().call_soon(self._send_close)

    def _send_close(self) -> None:
        if self._session.lease is self._lease:  # In another session, the number means another handle.
            close = pb.Operation(close_handles=pb.CloseHandles(handles=[self.number]))
            with contextlib.suppress(Error):  # The client is closed.
                self._session.submit(Call(close, self._take_close_result, bound=True))

    def _take_close_result(self, result: Result) -> None:
        self.close_result = self.close_result or result
        self.changes.notify()


async def open_handle(session: Session, request: pb.OpenNode, changes: Changes, timeout: float) -> Handle:
    """Opens a node. If the caller gives up, a handle that the cell opens later is closed."""
    opened: list[Handle] = []
    misses = session.misses

    def adopt(result: Result) -> None:
        if isinstance(result, pb.Outcome):
            opened.append(Handle(session, request.path, result.node_opened, changes))

    def undo(result: Result) -> None:
        if not opened:
            adopt(result)
        for handle in opened:
            handle.close()

    outcome = await session.call(pb.Operation(open_node=request), timeout, adopt=adopt, undo=undo)
    handle, generation = opened[0], outcome.node_opened.lock_generation
    if generation and misses != session.misses:  # The lock that came with the handle may be lost already.
        handle.close()
        await changes.until(lambda: handle.close_result, timeout)
        request.try_acquire = False
        return await open_handle(session, request, changes, timeout)
    handle.lock_generation = generation or None
    return handle
