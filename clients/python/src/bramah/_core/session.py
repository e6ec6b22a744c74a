"""Keeps a session alive across streams and replicas, and replaces it when it expires."""

import asyncio
import contextlib
import contextvars
import copy
import secrets
import time
from collections.abc import Callable, Coroutine
from math import inf
from typing import NamedTuple, Protocol

from .._options import Options, check_timeout
from .._proto import bramah_pb2 as pb
from .._values import GapReason, SessionEvent, SessionState
from ..errors import (
    Closed,
    DeadlineExceeded,
    Error,
    InvalidArgument,
    Outage,
    SessionExpired,
    SessionRevoked,
    TransientError,
    Unavailable,
    from_failure,
)
from . import clock
from .addresses import Addresses
from .calls import Call, Calls, Result
from .distances import Distances
from .inbox import Changes, Inbox
from .lease import Action, Lease
from .runtime import log, notify, traceparent
from .stream import Stream, TlsRefused, dial
from .threads import call_application
from .watches import Watch, Watches

_END_TIMEOUT = 2.0
_GIVE_UP_TIMEOUT = 3.0
_REFUSAL_GRACE = 0.5
_MIN_HEAD_START = 1.0
_REVOKED = "an operator ended the session"
_ENDED = "the cell has ended it"  # Its own message advises a new session, which this client opens by itself.

# The cells and numbers of the sessions that `testing.Cell.expire` is ending. An expiry waits for no work.
simulated_expiries: set[tuple[str, int]] = set()


class HandleListener(Protocol):
    changes: Changes
    work: set[object]

    def reported(self, state: pb.HandleState) -> None: ...
    def resync(self, listed: pb.HandleState | None) -> None: ...
    def end(self, error: Error) -> None: ...


class _Attempt(NamedTuple):
    task: "asyncio.Task[None]"
    slow_at: float  # From then on, another address may be tried beside it.


def _check_cell(request: pb.OpenSession, cell: str) -> None:
    """Older replicas do not check this."""
    if request.cell not in ("", cell):
        raise Unavailable(f"this replica belongs to the cell {cell}, and not to {request.cell}")


class Session:
    """Whatever happens schedules a turn, which does everything that is due."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.id = 0
        self.cell = ""  # Once it is known, the client stays with this cell.
        self.lease = Lease()
        self.handles: dict[int, HandleListener] = {}
        self.listeners: set[Inbox[SessionEvent]] = set()
        self._history: int | None = None
        self._last_address = ""
        self._nonce = secrets.token_bytes(16)
        self._sent_nonce = b""
        # How often the loss of a lock may have gone unnoticed, because its handle was not known yet.
        self.misses = 0
        self._calls = Calls()
        self._watches = Watches()
        self._addresses = Addresses(options.addresses, fixed=options.fixed_addresses)
        self._distances = Distances(options)
        self._changes = Changes()
        self._stream: Stream | None = None
        self._attempts: dict[str, _Attempt] = {}
        self._still_working: list[HandleListener] = []  # Handles that ended during the application's work.
        self._confirmations: set[asyncio.Task[None]] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._turn_scheduled = False
        self._reported = SessionState.EXPIRED
        self._refused_at = inf
        self._closed: Error | None = None
        self._end_sent = False
        self._stopped = False

    @property
    def state(self) -> SessionState:
        """Any thread may ask."""
        if not self.id:
            return SessionState.EXPIRED
        return SessionState.HEALTHY if self.lease.is_valid(clock.now()) else SessionState.JEOPARDY

    @property
    def is_connected(self) -> bool:
        return self._stream is not None

    @property
    def is_closed(self) -> bool:
        """Any thread may ask."""
        return self._closed is not None

    @property
    def _is_served(self) -> bool:
        return self._addresses.knows_leader and self.state is SessionState.HEALTHY

    @property
    def has_outage(self) -> bool:
        """The first attempt to connect is none."""
        return not self._is_served and bool(self.cell or self._addresses.failed_rounds)

    @property
    def is_idle(self) -> bool:
        return not self.handles and self._calls.is_empty

    @property
    def knows_other_cells(self) -> bool:
        return self._watches.other_cells_announced

    def add_addresses(self, addresses: list[str]) -> None:
        """Further places to look for the cell, whose replicas may all have moved."""
        self._addresses.add(addresses)

    def describe(self) -> str:
        return self._addresses.describe()

    def timed_out(self, message: str) -> DeadlineExceeded:
        """Returns the error for a timeout that has run out now."""
        return DeadlineExceeded(message) if self._is_served else Outage(message)

    async def open(self, timeout: float | None = None) -> None:
        addresses, timeout = self._addresses, self.timeout(timeout)
        self._wake()
        await self._changes.until(lambda: self.id or addresses.all_refuse or self._closed, timeout)
        self.check_open()
        if self.id:
            return
        if isinstance(addresses.refusal, InvalidArgument):
            raise copy.copy(addresses.refusal)
        if addresses.refusal:
            raise type(addresses.refusal)(f"cannot connect to {addresses.describe()}")
        raise Unavailable(f"cannot connect within {timeout:g} s: {addresses.describe()}")

    async def close(self) -> None:
        matters = not self.is_idle  # Others may be waiting for what the session has.
        self._shut(Closed("the client is closed: connect again"))
        self._wake()
        await self._changes.until(lambda: self._has_ended(insists=matters), _END_TIMEOUT)
        if self.id:
            report = log.warning if matters else log.info
            report("the cell did not confirm the end of session %d, so its lease must run out", self.id)
        self._stop()
        # Let the callers collect their errors before their tasks are cancelled.
        await asyncio.sleep(0.001)

    def _has_ended(self, *, insists: bool) -> bool:
        if self._confirmations:
            return False
        return not self.id or (self._addresses.failed_rounds > 0 and not insists)

    def check_open(self) -> None:
        if self._closed:
            raise copy.copy(self._closed)

    def timeout(self, given: float | None) -> float:
        if given is None:
            return self.options.timeout
        if not (seconds := check_timeout(given)):
            raise DeadlineExceeded(f"the timeout is {given:g} s, so the call was not made")
        return seconds

    def submit(self, call: Call) -> None:
        self.check_open()
        self._calls.submit(call)
        self._wake()

    async def call(
        self,
        operation: pb.Operation,
        timeout: float | None = None,
        *,
        bound: bool = False,
        adopt: Callable[[Result], None] | None = None,
        undo: Callable[[Result], None] | None = None,
    ) -> pb.Outcome:
        """Makes a call. With an infinite `timeout` it must be `bound`, so that it ends with the session.

        `adopt` gets the result before any later reply is processed, and so within the same session.
        """
        seconds = inf if timeout == inf and bound else self.timeout(timeout)
        results: asyncio.Queue[Result] = asyncio.Queue()

        def deliver(result: Result) -> None:
            if adopt:
                adopt(result)
            results.put_nowait(result)

        call = Call(
            operation, deliver, clock.now() + seconds, bound=bound, undo=undo, traceparent=traceparent.get()
        )
        self.submit(call)
        timer = asyncio.get_running_loop().call_later(seconds, self._time_out, call, seconds)
        try:
            result = await results.get()
        except asyncio.CancelledError:
            self._calls.abandon(call, Closed("the call was cancelled"))
            self._wake()
            if undo:
                undo(results.get_nowait())
            raise
        finally:
            timer.cancel()
        if isinstance(result, DeadlineExceeded):  # The replica may have given up first.
            error = self.timed_out(result.args[0])
            vars(error).update(vars(result))
            raise error
        if isinstance(result, Error):
            raise result
        return result

    def _time_out(self, call: Call, seconds: float) -> None:
        if self._stream and self._stream.replies:
            self._turn()  # If this process was paused, the answer may be among them.
        cause = (self._stream and call.last_failure) or self._addresses.describe()
        self._calls.abandon(call, DeadlineExceeded(f"no answer to {call} within {seconds:g} s: {cause}"))
        self._wake()

    async def watch(self, watch: Watch, timeout: float | None = None) -> None:
        """Waits until the watch has started. Call `unwatch` whatever the outcome."""
        self.check_open()
        seconds, inbox = self.timeout(timeout), watch.inbox
        self._watches.add(watch)
        self._wake()
        if not await inbox.changes.until(lambda: watch.started_after is not None or inbox.error, seconds):
            cause = self._addresses.describe()
            raise self.timed_out(f"the watch on {watch.path} did not start within {seconds:g} s: {cause}")
        await inbox.wait(0)

    def unwatch(self, watch: Watch) -> None:
        self._watches.remove(watch)
        watch.inbox.close()
        self._wake()

    def resume_watch(self, watch: Watch) -> None:
        if self._watches.resume(watch):
            self._wake()

    def end_watches(self, error: Error) -> None:
        self._watches.fail_all(error)
        self._wake()

    def spawn(self, work: Coroutine[None, None, None]) -> "asyncio.Task[None]":
        task = asyncio.create_task(work, context=contextvars.Context())  # It outlives the caller's trace.
        self._tasks.add(task)
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: "asyncio.Task[None]") -> None:
        self._tasks.remove(task)
        if not task.cancelled() and (error := task.exception()):
            self._crash(error)
        self._wake()

    def _wake(self) -> None:
        if not self._turn_scheduled and not self._stopped:
            self._turn_scheduled = True
            asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        self._turn_scheduled = False
        if self._stopped:
            return
        try:
            now = clock.now()
            self._report_lease(now)
            self._receive(now)
            self._check_expiry(now)
            self._calls.end_backoffs(now)
            self._watches.end_backoffs(now)
            self._renew(now)
            if self._stream:
                self._send(self._stream, now)
                self._renew(now)
            if now >= self._attempt_at(now):
                self._begin_attempt(self._addresses.next(self._attempts), now)
            elif self._is_served and len(self._addresses) > 1 and self._distances.begin_survey(now):
                self.spawn(self._move_nearer())
            self._set_timer(now)
        except Exception as error:
            self._crash(error)
        self._changes.notify()

    def _set_timer(self, now: float) -> None:
        times = [self._attempt_at(now), self._expires_at(), self._calls.retry_at, self._watches.retry_at]
        if self._reported is SessionState.HEALTHY:
            times.append(self.lease.valid_until)
        times.append(self.lease.next_step_at(now))
        if self._timer:
            self._timer.cancel()
        # The loop's clock stops during a suspend, so look at ours at least every second.
        self._timer = asyncio.get_running_loop().call_later(min(min(times) - now, 1), self._wake)

    # Streams

    def _attempt_at(self, now: float) -> float:
        self._attempts = {address: it for address, it in self._attempts.items() if not it.task.done()}
        if self._closed and not self.id:
            return inf
        due = self._addresses.attempt_at(self.lease.search_at)
        if not self._attempts:
            return due
        # Silent addresses must not use up the lease. Without one, more attempts would only add load.
        if not self.lease.is_valid(now) or not self._addresses.candidates(self._attempts):
            return inf
        return max(due, *(attempt.slow_at for attempt in self._attempts.values()))

    async def _move_nearer(self) -> None:
        stream = self._stream
        address = await self._distances.nearer(self._last_address, self._addresses.candidates(()))
        if address and stream is self._stream and not self._attempts and not self._closed:
            self._begin_attempt(address, clock.now())

    def _begin_attempt(self, address: str, now: float) -> None:
        head_start = max((self.lease.valid_until - now) / len(self._addresses), _MIN_HEAD_START)
        self._attempts[address] = _Attempt(self.spawn(self._connect(address)), now + head_start)

    def _cancel_attempts(self) -> None:
        while self._attempts:
            self._attempts.popitem()[1].task.cancel()

    async def _connect(self, address: str) -> None:
        # The first rounds skip a dead host quickly. Later ones allow for a slow link.
        patience = min(1 + self._addresses.failed_rounds, 4)
        stream = None
        try:
            stream = await dial(address, self.options, patience)
            asked, seen = clock.now(), self._watches.newest_revision
            await self._open_on(stream, patience + 2)
            self._install(stream, address, asked, seen)
        except SessionExpired as error:
            self._addresses.failed(address, error, clock.now(), refused=False)
            self._expire(_ENDED, revoked_at=address if isinstance(error, SessionRevoked) else None)
        except Error as error:
            self._attempt_failed(address, error)
        finally:
            if stream and stream is not self._stream:
                stream.close()

    def _open_request(self) -> pb.OpenSession:
        return pb.OpenSession(
            session=self.id,
            nonce=self._nonce,
            lease_ms=round(self.options.lease * 1000),
            client=self.options.name,
            cell=self.cell or self.options.expect_cell,
            seen_revision=self._watches.newest_revision,
            seen_timeline=self._watches.seen_timeline,
        )

    async def _open_on(self, stream: Stream, timeout: float) -> None:
        request, deadline = self._open_request(), time.monotonic() + timeout
        request.first_try, self._sent_nonce = request.nonce != self._sent_nonce, request.nonce
        first = await stream.open(request, timeout)
        if first.HasField("ended"):
            error = from_failure(first.ended)
            is_final = isinstance(error, SessionExpired) or not isinstance(error, TransientError)
            # An older replica of another cell refuses the session as if it had expired.
            if request.session and is_final and not isinstance(error, SessionRevoked):
                _check_cell(request, await stream.ask_cell(deadline - time.monotonic()) or request.cell)
            raise error
        _check_cell(request, first.opened.cell)
        if not first.opened.session or not first.opened.lease_ms or self.id not in (0, first.opened.session):
            raise Unavailable("the replica did not open the session that the client asked for")

    def _install(self, stream: Stream, address: str, asked: float, seen: int) -> None:
        now, first = clock.now(), stream.replies[0]
        log.debug("session %d is connected to %s", first.opened.session, address)
        self._report_lease(now)
        self._cancel_attempts()
        self._drop_stream()
        self._stream, self._end_sent = stream, False
        stream.on_change = self._wake
        self._watches.timeline = first.timeline
        self._check_history(first.opened, seen)
        self.id, self.cell, self._last_address = first.opened.session, first.opened.cell, address
        self._addresses.connected(address, now)
        self._distances.connected(now)
        self._addresses.learn_members(first.opened.members)
        # The lease comes after the rest of the reply, which may report a lost lock.
        length, first.lease_ms = max(first.lease_ms, first.opened.lease_ms) / 1000, 0
        self._take_reply(stream.replies.popleft(), now)
        if self._stream:
            self.lease.opened(asked, length, now)
        self._receive(now)

    def _check_history(self, opened: pb.Opened, seen: int) -> None:
        """Gives all watches a gap if the cell no longer has the changes that it reported, up to `seen`."""
        previous, self._history = self._history, opened.history
        if not opened.HasField("revision"):
            if seen and not self.id and not self._closed:
                self._read_revision(seen)
            return
        # A cell may get its history after its first sessions. Only a surviving one proves it the same.
        if previous not in (None, opened.history) and (previous or not self.id):
            log.warning("the cell was founded again, restored or recovered: watches have a gap")
            self._watches.rewind(opened.revision, GapReason.NEW_HISTORY)
        elif opened.revision < seen or opened.went_back:
            self._went_back(seen, opened.revision)

    def _went_back(self, seen: int, revision: int) -> None:
        log.warning("the cell has lost the revision %d that this client saw: watches have a gap", seen)
        self._watches.rewind(revision, GapReason.WENT_BACK)

    def _read_revision(self, seen: int) -> None:
        """Older replicas do not report their revision."""

        def compare(result: Result) -> None:
            # A replica may be behind, but this read is linearizable.
            if isinstance(result, pb.Outcome) and (revision := result.directory.revision) < seen:
                self._went_back(seen, revision)

        read = pb.Operation(read_directory=pb.ReadDirectory(path="/", limit=1))
        self.submit(Call(read, compare, bound=True))

    def _attempt_failed(self, address: str, error: Error) -> None:
        log.debug("cannot connect to %s: %s", address, error)
        # Files that have worked before may be in the middle of a renewal.
        renewable = bool(self.cell) and isinstance(error, TlsRefused | InvalidArgument)
        refused = not (renewable or self._stream or isinstance(error, TransientError))
        self._addresses.failed(address, error, clock.now(), refused=refused)
        if self._addresses.all_refuse:
            if self.id:  # The refusal may concern only this session, whose number a wiped cell has reused.
                self._addresses.forget_refusals()
            else:
                self._fail_all(error)
            self._expire(str(error))

    def _renew(self, now: float) -> None:
        if not (stream := self._stream):
            return
        if stream.error:
            self._drop_stream(stream.error)
            return
        if stream.has_moved:
            stream.has_moved = False
            self.lease.heard()
        self.lease.is_busy = self._calls.awaits_reply or self._watches.awaits_reply or self._end_sent
        match self.lease.step(now):
            case Action.KEEP_ALIVE if not self._end_sent:
                stream.send(pb.SessionRequest(keep_alive=True, confirmed=self._calls.confirmed))
            case Action.LEAVE_SILENT:
                self._drop_stream(Unavailable("the replica stopped answering keep-alives"))
            case Action.LEAVE_OVERDUE:
                self._drop_stream(Unavailable("the replica did not extend the lease in time"))

    def _drop_stream(self, error: Error | None = None) -> None:
        if not self._stream:
            return
        if error:
            log.info("lost the connection to %s: %s", self._addresses.current, error)
        self._stream.close()
        self._stream = None
        self._addresses.disconnected(error)
        self._calls.stream_lost()
        self._watches.stream_lost()
        self.lease.closed()

    # Messages

    def _send(self, stream: Stream, now: float) -> None:
        if self._closed and not self._end_sent:
            self._end_sent = True
            stream.send(pb.SessionRequest(end=True))
        while stream.has_room and not self._closed and not self._calls.session_refused:
            watches, unwatches = self._watches.next_batch()
            calls = self._calls.next_batch(now) if self.lease.is_valid(now) else []
            if not (calls or watches or unwatches):
                break
            request = pb.SessionRequest(
                calls=calls, confirmed=self._calls.confirmed, watches=watches, unwatches=unwatches
            )
            self.lease.uploaded(stream.send(request), now)

    def _receive(self, now: float) -> None:
        while self._stream and self._stream.replies:
            self._take_reply(self._stream.replies.popleft(), now)
        self._report_lease(now)

    def _take_reply(self, reply: pb.SessionReply, now: float) -> None:
        if reply.HasField("leader"):
            self._addresses.learn_leader(reply.leader, now)
            if reply.leader.replica:
                self._calls.end_backoffs(inf)
        self._addresses.learn_members(reply.members)
        for answer in reply.answers:
            self._calls.answered(answer, now)
        self._take_handles(reply)
        self._watches.replied(reply, now)
        if reply.lease_ms:
            self.lease.granted(reply.lease_ms / 1000)
        elif reply.keep_alive_failed:
            self.lease.failed()
        if reply.HasField("ended"):
            error = from_failure(reply.ended)
            if isinstance(error, TransientError) and not isinstance(error, SessionExpired):
                self._drop_stream(error)
            else:  # After an invalid message, a resumed session would send that message again.
                revoked_at = self._last_address if isinstance(error, SessionRevoked) else None
                reason = _ENDED if isinstance(error, SessionExpired) else reply.ended.message
                self._expire(reason, revoked_at=revoked_at)

    def _take_handles(self, reply: pb.SessionReply) -> None:
        for state in reply.handles:
            if handle := self.handles.get(state.handle):
                handle.reported(state)
            elif reply.HasField("opened"):  # A cell that was rolled back has closed handles again.
                close = pb.Operation(close_handles=pb.CloseHandles(handles=[state.handle]))
                self._calls.submit(Call(close, lambda _: None, bound=True))
            elif state.place in (pb.HandleState.LOST, pb.HandleState.CLOSED):
                self.misses += 1
        if reply.all_handles or reply.HasField("opened"):
            self.misses += 1
            listed = {state.handle: state for state in reply.handles}
            for number, handle in list(self.handles.items()):
                handle.resync(listed.get(number))

    # Jeopardy and expiry

    def _report_lease(self, now: float) -> None:
        if self.id:
            self._report(SessionState.HEALTHY if self.lease.is_valid(now) else SessionState.JEOPARDY)

    def _report(self, state: SessionState, reason: str = "") -> None:
        if state is self._reported:
            return
        self._reported = state
        if self._closed:
            return
        if state is SessionState.JEOPARDY:
            reason = f"its lease ran out; this process was paused, or {self._addresses.describe()}"
        event = SessionEvent(state, self.id, reason)
        for inbox in self.listeners:
            inbox.put(event)
        if observer := self.options.observer:
            call_application(lambda: notify(observer.session_changed, self.cell, event))
        for handle in self.handles.values():
            handle.changes.notify()
        if state is SessionState.HEALTHY:
            log.info("session %d is healthy", self.id)
        else:
            log.warning("session %d in %s: %s: %s", self.id, self.cell, state.value, reason)

    def _expires_at(self) -> float:
        return (
            min(self.lease.valid_until + self.options.grace, self._refused_at + _REFUSAL_GRACE)
            if self.id
            else inf
        )

    def _check_expiry(self, now: float) -> None:
        reason, revoked = "no replica extended its lease in time", self._calls.session_revoked
        if self._calls.session_refused:
            # Only the calls wait for their remaining answers. The locks may have new holders already.
            reason = _ENDED
            self._end_handles(self._expiry(reason, revoked=revoked))
            self._refused_at = min(self._refused_at, now)
        if now >= self._expires_at():
            self._expire(reason, revoked_at=self._last_address if revoked else None)

    def _expiry(self, reason: str, *, revoked: bool) -> SessionExpired:
        if revoked:
            return SessionRevoked(f"session {self.id} has expired ({_REVOKED})")
        return SessionExpired(f"session {self.id} has expired ({reason})")

    def _expire(self, reason: str, *, revoked_at: str | None = None) -> None:
        """`revoked_at` is the address of the replica that has reported a revocation."""
        error = self._expiry(reason, revoked=bool(revoked_at))
        self._end_handles(error)
        working, self._still_working = self._still_working, []
        if revoked_at and self.id:
            reason = _REVOKED
            if (self.cell, self.id) in simulated_expiries:
                working = []
            task = self.spawn(self._confirm(revoked_at, self._open_request(), working, self.lease))
            self._confirmations.add(task)
            task.add_done_callback(self._confirmations.discard)
        self._drop_stream()
        self._calls.session_lost(error)
        self._report(SessionState.EXPIRED, reason)
        self.id, self.lease, self._nonce, self._refused_at = 0, Lease(), secrets.token_bytes(16), inf
        self._cancel_attempts()

    async def _confirm(
        self, address: str, request: pb.OpenSession, working: list[HandleListener], lease: Lease
    ) -> None:
        """Gives up a revoked session once the work under its locks has ended, so that no holders overlap."""

        def has_stopped() -> bool:
            # A client closes its sessions only after the work.
            return isinstance(self._closed, Closed) or not any(handle.work for handle in working)

        if await self._changes.until(has_stopped, max(lease.valid_until - clock.now(), 0)):
            await self._give_up(address, request)
        else:
            log.warning("the work under the locks of session %d has outlasted its lease", request.session)

    def work_ended(self) -> None:
        self._changes.notify()

    async def _give_up(self, address: str, request: pb.OpenSession) -> None:
        """Lets the locks of a revoked session pass on now. If this fails, they wait for its lease."""
        request.give_up = True
        try:
            with contextlib.closing(await dial(address, self.options, _GIVE_UP_TIMEOUT)) as stream:
                await stream.open(request, _GIVE_UP_TIMEOUT)
        except Error as error:
            log.info("cannot confirm the end of session %d: %s", request.session, error)

    def _end_handles(self, error: Error) -> None:
        handles, self.handles = self.handles, {}
        for handle in handles.values():
            handle.end(error)
            if handle.work:  # Work that begins later sees the error.
                self._still_working.append(handle)

    def _fail_all(self, error: Error) -> None:
        self._end_handles(error)
        self._calls.session_lost(error, fail_all=True)
        self._watches.fail_all(error)

    def _shut(self, error: Error) -> None:
        self._closed = self._closed or error
        self._fail_all(error)
        for inbox in self.listeners:
            inbox.end(error)

    def _stop(self) -> None:
        self._stopped, self.id = True, 0
        self._drop_stream()
        self._cancel_attempts()

    def _crash(self, error: BaseException) -> None:
        """After a bug the state cannot be trusted, and nobody may be left waiting."""
        log.error("the client failed", exc_info=error)
        self._shut(Error(f"the client failed with {error!r}: connect again, and report this as a bug"))
        self._stop()
