"""Lost replies, jeopardy, expired sessions and killed replicas."""

import contextlib
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import bramah
from bramah import Client, EphemeralState, Instance, LockStatus, SessionState
from bramah._core.handle import Handle
from bramah._core.session import Session
from bramah._core.stream import Stream
from bramah._options import Options
from bramah._proto import bramah_pb2 as pb
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually, holders, waiters

SkipTime = Callable[[float], None]


@pytest.mark.parametrize("reset", [True, False], ids=["broken", "silent"])
def test_a_lost_answer_counts_once(
    client: Client, remote: Client, relay: Relay, path: str, pool: ThreadPoolExecutor, reset: bool
) -> None:
    relay.lose_replies_after(path.encode())
    call = pool.submit(remote.counter(path).increment)
    eventually(lambda: client.exists(path))
    relay.heal(reset=reset)
    assert call.result(PATIENCE) == client.counter(path).get() == 1


def test_calls_and_watches_time_out(remote: Client, relay: Relay, path: str) -> None:
    relay.lose_replies()
    for call in (remote.mkdir, remote.watch):
        with pytest.raises(bramah.DeadlineExceeded, match=f"{path} .*{relay.address}"):
            call(path, timeout=0.05)


def test_a_timeout_without_a_replica_is_also_unavailable(remote: Client, relay: Relay, path: str) -> None:
    relay.lose_replies()
    remote._inner._runtime.post(remote._inner._session._drop_stream)
    for call in (remote.mkdir, remote.watch):
        with pytest.raises(bramah.Unavailable) as raised:
            call(path, timeout=0.05)
        assert isinstance(raised.value, bramah.DeadlineExceeded)


def test_a_slow_upload_is_a_sign_of_life(
    remote: Client, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The upload takes longer than the silence limit, and gets no allowance for its size."""
    monkeypatch.setattr("bramah._core.lease._UPLOAD_PER_SECOND", 1 << 30)
    relay.upload_rate = 100_000
    assert remote.set(path, bytes(130_000)).created


def test_a_revoked_session_distrusts_its_lock_and_then_confirms(
    cell: Cell, remote: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock, events, session = remote.lock(path), remote.session_events(), remote.session
    send, confirmations = Stream.send, []

    def note(stream: Stream, request: pb.SessionRequest) -> int:
        if request.open.give_up:
            confirmations.append((request.open.session, lock.held))
        return send(stream, request)

    monkeypatch.setattr(Stream, "send", note)
    cell.expire(session)
    assert "an operator ended the session" in events.next(timeout=PATIENCE).reason
    with pytest.raises(bramah.LockLost, match="an operator ended the session"):
        lock.check()
    eventually(lambda: confirmations)
    assert confirmations == [(session, False)]


def test_a_leader_that_stopped_in_a_passing_jeopardy_leads_again(
    remote: Client, relay: Relay, path: str, skip_time: SkipTime
) -> None:
    terms = []

    def work(leadership: bramah.Leadership) -> None:
        terms.append(leadership.term)
        if len(terms) == 1:
            relay.lose_replies()
            skip_time(60)
            assert not leadership.held
            relay.heal()
            assert leadership.revalidate(timeout=PATIENCE)

    remote.election(path).run("me", work)
    assert len(terms) == 2


def test_a_leader_whose_fenced_write_fails_campaigns_again(
    client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    terms = []

    def work(leadership: bramah.Leadership) -> None:
        terms.append(leadership.term)
        if len(terms) == 1:  # Only the cell knows of the loss.
            monkeypatch.setattr(leadership._inner._core._handle, "reported", lambda state: None)
            client.delete(path)
            client.txn(when=[bramah.Guard.held(leadership.sequencer)]).check()
        if len(terms) == 2:
            client.delete(path)
            assert leadership.wait_untrusted(timeout=PATIENCE)
        client.txn(when=[bramah.Guard.exists(f"{path}-missing")]).check()

    with pytest.raises(bramah.GuardFailed):
        client.election(path).run("me", work)
    assert len(terms) == 3


def test_an_expiry_gives_no_advice_to_open_a_session(client: Client, path: str) -> None:
    lock, inner = client.lock(path), client._inner
    ended = pb.Failure(code=pb.Failure.SESSION_EXPIRED, message="session 1 has ended; open another one")
    inner._runtime.post(lambda: inner._session._take_reply(pb.SessionReply(ended=ended), 0))
    assert lock.wait_untrusted(timeout=PATIENCE)
    with pytest.raises(bramah.LockLost, match=r"has expired \(the cell has ended it\)$"):
        lock.check()


def test_events_survive_a_broken_connection(client: Client, remote: Client, relay: Relay, path: str) -> None:
    watch = remote.watch(path)
    relay.lose_replies()
    revisions = [client.set(path, "missed").revision for _ in range(3)]
    relay.heal()
    revisions.append(remote.set(path, "later").revision)
    assert [watch.next(timeout=PATIENCE).revision for _ in revisions] == revisions


def test_missed_lock_changes_are_found(
    client: Client, remote: Client, relay: Relay, path: str, pool: ThreadPoolExecutor
) -> None:
    kept, lost = remote.lock(f"{path}/kept"), remote.lock(f"{path}/gone/held")
    blockers = [client.lock(f"{path}/{name}") for name in ("granted", "gone/awaited")]
    granted, orphaned = (pool.submit(remote.lock, lock.sequencer.path) for lock in blockers)
    eventually(lambda: waiters(remote, path) == 2)
    relay.lose_replies()
    blockers[0].release()
    client.delete_tree(f"{path}/gone")
    relay.heal()
    assert granted.result(PATIENCE).held
    assert (kept.held, lost.held, lost.revalidate()) == (True, False, False)
    assert isinstance(orphaned.exception(PATIENCE), bramah.NodeDeleted)


def asks_for_the_lock(call: Any, granting_call: str) -> bool:
    """A cell before version 6 grants no lock with the opening."""
    if call.name == "open_node" and granting_call == "acquire":
        call.operation.open_node.try_acquire = False
    return bool(call.name == granting_call)


@pytest.mark.parametrize("granting_call", ["open_node", "acquire"])
def test_a_stored_grant_is_not_trusted(
    granting_call: str,
    client: Client,
    remote: Client,
    relay: Relay,
    path: str,
    pool: ThreadPoolExecutor,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    session = remote._inner._session
    submit = session.submit

    def lose_the_grant(call: Any) -> None:
        if asks_for_the_lock(call, granting_call):
            relay.lose_replies_after(call.operation.SerializeToString())
            monkeypatch.setattr(session, "submit", submit)
        submit(call)

    monkeypatch.setattr(session, "submit", lose_the_grant)
    attempt = pool.submit(remote.lock, path)
    eventually(lambda: client.exists(path) and client.stat(path).lock_generation)
    deleted = client.stat(path).instance
    client.delete(path)
    relay.heal()
    if granting_call == "acquire":
        assert isinstance(attempt.exception(PATIENCE), bramah.NodeDeleted)
    else:
        assert attempt.result(PATIENCE).sequencer.instance == client.stat(path).instance != deleted


def test_jeopardy_is_seen_at_once_and_may_pass(
    remote: Client, relay: Relay, path: str, skip_time: SkipTime
) -> None:
    lock, events = remote.lock(path), remote.session_events()
    relay.lose_replies()
    skip_time(60)
    assert (lock.status, remote.state) == (LockStatus.IN_JEOPARDY, SessionState.JEOPARDY)
    with pytest.raises(bramah.LockLost, match="lease ran out"):
        lock.check()
    with pytest.raises(bramah.DeadlineExceeded) as held_back:
        remote.set(path, "never", timeout=0.01)
    assert not held_back.value.may_have_been_done
    relay.heal()
    assert lock.revalidate(timeout=PATIENCE)
    assert [events.next().state for _ in range(2)] == [SessionState.JEOPARDY, SessionState.HEALTHY]
    assert remote.get(path).text == ""


@pytest.mark.parametrize("survives", [True, False])
def test_a_release_in_jeopardy_asks_the_cell(
    client: Client,
    remote: Client,
    relay: Relay,
    path: str,
    skip_time: SkipTime,
    pool: ThreadPoolExecutor,
    survives: bool,
) -> None:
    lock = remote.lock(path)
    relay.lose_replies()
    skip_time(60)
    release = pool.submit(lock.release)
    eventually(lambda: not remote._inner._session.handles)
    if not survives:  # An operator would have to wait for the lease of a client that hears nothing.
        session = remote._inner._session
        remote._inner._runtime.post(
            lambda: session.spawn(session._give_up(relay.address, session._open_request()))
        )
        eventually(lambda: not holders(client, path))
    relay.heal()
    with contextlib.nullcontext() if survives else pytest.raises(bramah.LockLost):
        release.result(PATIENCE)


def test_a_release_finds_a_loss_that_was_not_reported(
    client: Client, remote: Client, relay: Relay, path: str, pool: ThreadPoolExecutor
) -> None:
    lock = remote.lock(path)
    relay.lose_replies()
    client.delete(path)
    release = pool.submit(lock.release)
    eventually(lambda: not remote._inner._session.handles)
    relay.heal()
    assert isinstance(release.exception(PATIENCE), bramah.LockLost)


def test_the_grace_period_ends_the_session(
    remote: Client, relay: Relay, path: str, skip_time: SkipTime
) -> None:
    lock, file, session = remote.lock(path), remote.ephemeral(f"{path}-file"), remote.session
    relay.lose_replies()
    skip_time(2000)
    eventually(lambda: lock.status is LockStatus.LOST and file.state is EphemeralState.AWAY)
    relay.heal()
    file.set("adopted from the old session, which the cell still has")
    assert remote.session not in (0, session)
    assert not lock.held


def test_everything_but_locks_continues_after_an_expiry(cell: Cell, client: Client, path: str) -> None:
    lock, events, watch = client.lock(path), client.session_events(), client.watch(path)
    client.ephemeral(f"{path}-file")
    client.registry().register("phoenix", "a", Instance("localhost", 1))
    cell.expire(client.session)
    assert [events.next(timeout=PATIENCE).state for _ in range(2)] == [
        SessionState.EXPIRED,
        SessionState.HEALTHY,
    ]
    assert (lock.held, client.lock(path, timeout=0).held) == (False, True)
    assert client.set(path, "a").revision == watch.next(timeout=PATIENCE).revision
    eventually(lambda: client.exists(f"{path}-file") and client.registry().lookup("phoenix"))


def test_a_bug_in_the_client_fails_calls_and_locks(
    client: Client, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    lock = client.lock(path)
    client._inner._session._take_reply = None
    with pytest.raises(bramah.Error, match="report this as a bug"):
        client.get(path)
    assert not lock.held
    caplog.clear()


def test_the_session_moves_to_a_replica_that_it_was_not_given() -> None:
    with Cell(3) as cell, bramah.connect(cell.addresses[0], timeout=PATIENCE, lease=60) as client:
        lock = client.lock("/lock")
        cell.kill(1)
        assert client.counter("/n").increment() == 1
        assert lock.held


def test_a_refused_call_ends_the_locks_at_once(
    client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bramah._core.session._REFUSAL_GRACE", 1000)
    lock = client.lock(path)
    client._inner._session._calls.session_refused = True
    assert lock.wait_untrusted(timeout=PATIENCE)


def test_an_invalid_message_ends_the_session(client: Client, path: str) -> None:
    lock, inner = client.lock(path), client._inner
    refusal = pb.SessionReply(ended=pb.Failure(code=pb.Failure.INVALID_ARGUMENT))
    inner._runtime.post(lambda: inner._session._take_reply(refusal, 0))
    assert client.exists(path)
    assert not lock.held


@pytest.mark.parametrize("granting_call", ["open_node", "acquire"])
def test_a_reconnection_does_not_make_a_free_lock_seem_held(
    granting_call: str, client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # With a distant cell, the calls and the reconnection may take long enough to count as an outage.
    monkeypatch.setattr("bramah._core.wait._SHORTEST_OUTAGE", PATIENCE)
    session = client._inner._session

    def reconnect_first(call: Any) -> None:
        if asks_for_the_lock(call, granting_call):
            del session.submit
            session._drop_stream()
        type(session).submit(session, call)

    session.submit = reconnect_first
    assert client.lock(path, timeout=1e-6).held


def test_watches_report_a_gap_and_continue_in_a_wiped_cell() -> None:
    with Cell() as cell, cell.connect() as client:
        watch = client.watch("/file")
        for _ in range(5):
            assert client.set("/file", "old").revision == watch.next(timeout=PATIENCE).revision
        cell.kill(1)
        shutil.rmtree(cell.folder / "data")
        cell.restart(1)
        assert isinstance(watch.next(timeout=PATIENCE), bramah.Gap)
        assert client.set("/file", "new").revision == watch.next(timeout=PATIENCE).revision


def test_a_rollback_that_the_cell_has_caught_up_with_is_a_gap(
    remote: Client, path: str, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    watch, inner, open_stream = remote.watch(path), remote._inner, Stream.open
    requests: list[pb.OpenSession] = []

    async def went_back_once(stream: Stream, request: pb.OpenSession, timeout: float) -> pb.SessionReply:
        first = await open_stream(stream, request, timeout)
        if first.opened.session == remote.session:
            first.opened.went_back, first.timeline = not requests, 0
            requests.append(request)
        return first

    revision = remote.set(path, "a").revision
    assert watch.next(timeout=PATIENCE).revision == revision
    monkeypatch.setattr(Stream, "open", went_back_once)
    inner._runtime.post(inner._session._drop_stream)
    gap = watch.next(timeout=PATIENCE)
    assert gap == bramah.Gap(gap.revision, reason=bramah.GapReason.WENT_BACK)
    assert requests[0].seen_revision >= revision
    assert requests[0].seen_timeline
    assert inner._session._open_request().seen_timeline == 0  # The rewind took that of the new stream.
    assert remote.set(path, "b").revision == watch.next(timeout=PATIENCE).revision


def test_a_revision_keeps_the_timeline_of_its_first_report_or_a_rewind() -> None:
    session = Session(Options(["127.0.0.1:1"], "", 1, 1, 1, None, None, None))
    for revision, timeline, expected in [
        (0, 1, (0, 0)),
        (7, 2, (7, 2)),
        (7, 3, (7, 2)),
        (8, 0, (8, 3)),
        (5, 4, (8, 3)),
    ]:
        session._watches.replied(pb.SessionReply(revision=revision, timeline=timeline), 0)
        request = session._open_request()
        assert (request.seen_revision, request.seen_timeline) == expected
    session._watches.rewind(8, bramah.GapReason.WENT_BACK)
    assert session._open_request().seen_timeline == 4


def test_ephemeral_files_and_watches_work_in_a_restored_cell() -> None:
    with Cell() as cell, cell.connect() as client:
        client._inner._session._history = 0  # As in a new cell that has none yet.
        watch = client.watch("/file")
        cell.run("snapshot", "save", "backup")
        cell.kill(1)
        shutil.rmtree(cell.folder / "data")
        member = f"1={cell._peers[0]}/{cell.addresses[0]}"
        cell.run("snapshot", "restore", "backup", "--data=data/1", f"--member={member}", "--yes")
        cell.restart(1)
        assert isinstance(gap := watch.next(timeout=PATIENCE), bramah.Gap)
        assert gap.reason is bramah.GapReason.NEW_HISTORY
        with client.ephemeral("/here", "one") as here:
            here.set("two")
            assert here.state is EphemeralState.PRESENT
            assert client.get("/here").stat.content_generation > 2


@pytest.mark.parametrize("is_older", [False, True])
def test_a_client_never_moves_to_another_cell(is_older: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    send = Stream.send

    def hide_the_cell(stream: Stream, request: pb.SessionRequest) -> int:
        if is_older and request.HasField("open"):
            request.open.cell = ""
        return send(stream, request)

    monkeypatch.setattr(Stream, "send", hide_the_cell)
    with Cell() as cell, bramah.connect(cell.addresses, timeout=PATIENCE, lease=60) as client:
        lock = client.lock("/lock")
        cell.kill(1)
        shutil.rmtree(cell.folder / "data")
        own, cell.name = cell.name, "staging"
        cell.restart(1)
        eventually(lambda: f"the cell staging, and not to {own}" in client._inner._session.describe())
        with pytest.raises(bramah.TransientError):
            client.set("/file", "x", timeout=0.2)
        assert lock.status is not LockStatus.LOST


def test_a_refusal_does_not_count_if_the_replica_does_not_name_its_cell(
    remote: Client, relay: Relay, path: str
) -> None:
    lock, session = remote.lock(path), remote._inner._session
    nonce, session._nonce = session._nonce, bytes(16)
    ask_cell, failures = Stream.ask_cell, []

    async def ask_in_vain(stream: Stream, timeout: float) -> str:
        failures.append(timeout)
        patch.setattr(stream, "_handle", lambda event: None)
        return await ask_cell(stream, 0.01)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Stream, "ask_cell", ask_in_vain)
        relay.heal()
        eventually(lambda: len(failures) > 1 or not lock.held)
        session._nonce = nonce
        assert remote.exists(path)
    assert lock.held


@pytest.mark.parametrize("method", ["Status", "Unimplemented"])
def test_watches_outlive_a_session_that_cannot_be_resumed(
    client: Client, path: str, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bramah._core.stream._STATUS_PATH", f"/bramah.v1.Bramah/{method}")
    lock, watch, inner = client.lock(f"{path}-lock"), client.watch(path), client._inner
    inner._session._nonce = bytes(16)
    inner._runtime.post(inner._session._drop_stream)
    assert client.set(path, "a").revision == watch.next(timeout=PATIENCE).revision
    assert not lock.held


def test_a_lock_that_a_rollback_has_brought_back_is_released_again() -> None:
    with Cell() as cell, cell.connect() as client:
        lock = client.lock("/lock")
        cell.kill(1)
        shutil.copytree(cell.folder / "data", cell.folder / "copy")
        cell.restart(1)
        lock.release()
        client.set("/later", "")  # The handle is closed before this.
        cell.kill(1)
        shutil.rmtree(cell.folder / "data")
        (cell.folder / "copy").rename(cell.folder / "data")
        cell.restart(1)
        eventually(lambda: holders(client, "/lock") == 0)


def test_a_lock_is_lost_when_its_number_is_given_out_again() -> None:
    with Cell() as cell, cell.connect() as client:
        lock, session = client.lock("/lock"), client._inner._session
        [(number, earlier)] = session.handles.items()
        opened = pb.NodeOpened(handle=number)
        client._inner._runtime.post(lambda: Handle(session, "/other", opened, earlier.changes))
        eventually(lambda: not lock.held)
        eventually(lambda: session.handles.get(number, earlier) is not earlier)


def test_a_far_replica_is_left_for_a_near_one(
    cell: Cell, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bramah._core.distances._FIRST_PAUSE", 0.2)
    relay.reply_delay = 0.1
    with bramah.connect(relay.address, timeout=PATIENCE) as client:
        session = client._inner._session
        number = session.id
        session.add_addresses(cell.addresses[:1])
        eventually(lambda: session._addresses.current == cell.addresses[0])
        assert session.id == number
