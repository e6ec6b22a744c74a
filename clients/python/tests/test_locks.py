"""Locks and elections."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import bramah
from bramah import Client, Guard, Sequencer
from bramah.testing import Cell
from conditions import in_sequencers
from support import PATIENCE, eventually, waiters


def test_waiters_get_the_lock_in_order(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    def generation() -> int:
        with client.lock(path) as lock:
            return lock.sequencer.generation

    turns = []
    with client.lock(path) as first:
        for _ in range(3):
            turns.append(pool.submit(generation))
            eventually(lambda: waiters(client, path) == len(turns))
    assert [turn.result(PATIENCE) - first.sequencer.generation for turn in turns] == [1, 2, 3]


@pytest.mark.parametrize("timeout", [0, 0.01])
def test_a_timeout_leaves_the_queue(client: Client, path: str, timeout: float) -> None:
    with client.lock(path, shared=True, timeout=timeout), client.lock(path, shared=True, timeout=0):
        with pytest.raises(bramah.LockHeld):
            client.lock(path, timeout=timeout)
        eventually(lambda: waiters(client, path) == 0)


def test_a_sequencer_is_valid_until_the_release(client: Client, path: str) -> None:
    client.mkdir(path)
    with client.lock(f"/ls/local{path}") as lock:
        assert lock.sequencer.path == in_sequencers(path)
        assert not lock.wait_untrusted(timeout=0)
        client.check_sequencer(Sequencer.parse(str(lock.sequencer)))
    assert not lock.held
    assert not client.txn(when=[Guard.held(lock.sequencer)])
    with pytest.raises(bramah.SequencerInvalid):
        client.check_sequencer(lock.sequencer)


def test_an_ephemeral_lock_file_goes_with_its_last_user(client: Client, path: str) -> None:
    with client.lock(path, ephemeral=True):
        assert client.exists(path)
    eventually(lambda: not client.exists(path))


def test_a_lock_cannot_be_entered_twice(client: Client, path: str) -> None:
    with client.lock(path) as lock, pytest.raises(RuntimeError, match="one acquisition"), lock:
        pass


@pytest.mark.parametrize("own_error", [False, True])
def test_a_loss_is_raised_unless_it_would_hide_an_error(client: Client, path: str, own_error: bool) -> None:
    def work() -> None:
        with client.lock(path) as lock:
            client.delete(path)
            assert lock.wait_untrusted(timeout=PATIENCE)
            if own_error:
                raise KeyError("was deleted")

    with pytest.raises(KeyError if own_error else bramah.LockLost, match="was deleted"):
        work()


def test_a_lock_delay_outlasts_the_session(cell: Cell, client: Client, path: str) -> None:
    lock = client.lock(path, lock_delay=60)
    cell.expire(client.session)
    assert lock.wait_untrusted(timeout=PATIENCE)
    with pytest.raises(bramah.LockHeld):
        client.lock(path, timeout=0)


def test_closing_the_client_wakes_a_waiter(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    lock, waiter = client.lock(path), pool.submit(client.lock, path)
    eventually(lambda: waiters(client, path))
    client.close()
    assert isinstance(waiter.exception(PATIENCE), bramah.Closed)
    assert not lock.held


def test_elections(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    election = client.election(path)
    with election.observe() as leaders:
        assert leaders.next() is None
        with election.campaign("a") as first:
            assert leaders.next(timeout=PATIENCE) == bramah.Elected(
                first.term, b"a", client.session_for(path).session
            )
            successor = pool.submit(election.campaign, "b")
            first.proclaim("two\nlines")
            assert leaders.next(timeout=PATIENCE) == bramah.Elected(
                first.term, b"two\nlines", client.session_for(path).session
            )
        with successor.result(PATIENCE):
            with pytest.raises(bramah.LockLost):
                first.proclaim("stale")
            assert election.leader() == bramah.Elected(first.term + 1, b"b", client.session_for(path).session)
        eventually(lambda: leaders.current is None)


def test_observers_can_order_leaders_across_a_deletion(client: Client, path: str) -> None:
    election = client.election(path)
    old = election.campaign("same")
    with election.observe(timeout=PATIENCE) as leaders:
        client.delete(path)
        with election.campaign("same") as new:
            eventually(lambda: (leader := leaders.current) and leader.sequencer == new.sequencer)
            assert new.sequencer.is_newer_than(old.sequencer)


def test_a_leader_loop_ends_with_its_client_or_a_failure(client: Client, path: str) -> None:
    def fail(_: bramah.Leadership) -> None:
        raise failures.pop()

    failures = [KeyError("final"), bramah.Outage("passing"), bramah.LockLost("passing")]
    with pytest.raises(KeyError):
        client.election(path).run("me", fail)
    assert client.election(path).leader() is None
    client.election(path).run("me", lambda _: client.close())


def test_a_finished_item_is_deleted_and_not_created_again(
    client: Client, path: str, pool: ThreadPoolExecutor
) -> None:
    client.set(path, "job")
    with client.lock(path, create=False) as lock:
        late = pool.submit(client.lock, path, create=False)
        eventually(lambda: waiters(client, path))
        lock.release(delete=True)
    assert isinstance(late.exception(PATIENCE), bramah.NodeDeleted)
    with pytest.raises(bramah.NotFound):
        client.lock(path, create=False)
    with client.lock(path, shared=True) as shared, pytest.raises(bramah.InvalidArgument, match="shared"):
        shared.release(delete=True)


def test_a_former_holder_deletes_nothing(client: Client, path: str) -> None:
    lock = client.lock(path)
    client.txn(then=[bramah.Op.delete(path), bramah.Op.set(path, "new")])
    with pytest.raises(bramah.LockLost):
        lock.release(delete=True)
    assert client.exists(path)


def test_a_callback_reports_a_loss_but_not_a_release(client: Client, path: str) -> None:
    before, calls = set(threading.enumerate()), []
    with client.lock(path) as released:
        released.on_untrusted(lambda: calls.append("released"))
    client.lock(path).on_untrusted(lambda: calls.append("lost"))
    client.delete(path)
    eventually(lambda: not [t for t in set(threading.enumerate()) - before if t.name == "bramah-alarm"])
    assert calls == ["lost"]


def test_a_sequencer_check_refuses_former_holders() -> None:
    check = bramah.SequencerCheck(limit=1)
    for text in ("/a#b#x1.9", "/a#b#s2.1", "/a#b#s2.1"):
        check.admit(Sequencer.parse(text))
    with pytest.raises(bramah.SequencerInvalid):
        check.admit(Sequencer("/ls/local/a#b", 1, 10))
    check.admit(Sequencer("/other", 1, 1))
    check.admit(Sequencer("/a#b", 1, 1))


@pytest.mark.parametrize("text", ["", "a#x1.1", "/a#y1.1", "/a#x+1.1", "/a#x1.1\n", f"/a#x{1 << 64}.1"])
def test_a_malformed_sequencer_is_refused(text: str) -> None:
    with pytest.raises(bramah.InvalidArgument):
        Sequencer.parse(text)
