"""Semaphores and queues."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

import bramah
from bramah import Client, Item
from bramah._core.lock import Acquisition
from bramah._proto import bramah_pb2 as pb
from bramah._values import to_file
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually, holders, waiters


def test_a_semaphore_grants_only_its_permits(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    semaphore = client.semaphore(path, 2)
    first, second = semaphore.acquire(timeout=0), semaphore.acquire()
    assert [entry.name for entry in client.list(path)] == ["0", "1", "permits"]
    assert first.sequencer.path != second.sequencer.path
    for timeout in (0, 0.1):
        with pytest.raises(bramah.LockHeld):
            semaphore.acquire(timeout=timeout)
    with pytest.raises(bramah.InvalidArgument, match="with 2 permits, not 3"):
        client.semaphore(path, 3).acquire()
    eventually(lambda: not waiters(client, path))
    waiting = pool.submit(semaphore.acquire)
    eventually(lambda: waiters(client, path) == 1)
    second.release()
    with waiting.result(PATIENCE) as third, first:
        assert third.sequencer.path == second.sequencer.path
        eventually(lambda: not waiters(client, path))
    eventually(lambda: not client.exists(f"{path}/permits") and not client._inner._router.keeps_something)


def test_the_lock_of_the_directory_excludes_all_permits(client: Client, path: str) -> None:
    semaphore = client.semaphore(path, 2)
    with semaphore.acquire(), pytest.raises(bramah.LockHeld):
        client.lock(path, timeout=0)
    with client.lock(path, timeout=PATIENCE), pytest.raises(bramah.LockHeld):
        semaphore.acquire(timeout=0)


def test_a_semaphore_refuses_a_file_and_a_bad_number(client: Client, path: str) -> None:
    client.set(path, "")
    with pytest.raises(bramah.WrongKind, match="use another name"):
        client.semaphore(path, 1).acquire()
    for permits in (0, 10_001):
        with pytest.raises(bramah.InvalidArgument, match="1 to 10000"):
            client.semaphore(path, permits)


def test_each_item_is_taken_once_and_in_order(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    queue = client.queue(path)
    assert [queue.put(text) for text in "abcd"] == [1, 2, 3, 4]
    assert client.list(f"{path}/items")[0].name == "0000000000000000001"
    assert queue.take(timeout=0) == Item(1, b"a")
    assert sorted(pool.map(lambda _: queue.take(timeout=PATIENCE).text, range(3))) == ["b", "c", "d"]
    for timeout in (0, 0.1):
        with pytest.raises(bramah.QueueEmpty):
            queue.take(timeout=timeout)


def test_consumers_wait_in_line(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    queue = client.queue(path)
    first = pool.submit(queue.take)
    eventually(lambda: holders(client, path))
    second = pool.submit(queue.take)
    eventually(lambda: waiters(client, path))
    with pytest.raises(bramah.QueueEmpty):
        queue.take(timeout=0)
    numbers = [queue.put(text) for text in "ab"]
    assert [taken.result(PATIENCE).number for taken in (first, second)] == numbers


@pytest.mark.parametrize("timeout", [0, 0.1])
def test_a_stuck_consumer_does_not_prolong_a_timeout(
    client: Client, path: str, pool: ThreadPoolExecutor, timeout: float
) -> None:
    client.queue(path).put("kept")
    with client.lock(f"{path}/lock"), pytest.raises(bramah.QueueEmpty, match="earlier consumer"):
        pool.submit(client.queue(path).take, timeout=timeout).result(PATIENCE / 2)


@pytest.mark.parametrize("loss", ["lock", "session"])
def test_a_consumer_waits_on_after_a_loss(
    cell: Cell, client: Client, path: str, pool: ThreadPoolExecutor, loss: str
) -> None:
    with cell.connect() as consumer:
        waiting = pool.submit(consumer.queue(path).take)
        eventually(lambda: holders(client, path))
        if loss == "lock":
            client.delete(f"{path}/lock")
        else:
            cell.expire(consumer.session)
        client.queue(path).put("a")
        assert waiting.result(PATIENCE) == Item(1, b"a")


def test_a_consumer_outlasts_an_outage(
    client: Client,
    remote: Client,
    relay: Relay,
    path: str,
    pool: ThreadPoolExecutor,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client.queue(path).put("a")
    session = remote._inner._session
    with monkeypatch.context() as patch:
        patch.setattr(session, "options", replace(session.options, timeout=0.05))
        relay.lose_replies()
        waiting = pool.submit(remote.queue(path).take)
        eventually(lambda: "still waiting" in caplog.text or waiting.done())
    relay.heal()
    assert waiting.result(PATIENCE) == Item(1, b"a")


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("loses_lock", [False, True])
def test_an_uncertain_deletion_is_settled_or_reported(
    cell: Cell, client: Client, path: str, monkeypatch: pytest.MonkeyPatch, is_deleted: bool, loses_lock: bool
) -> None:
    while_held = Acquisition.while_held

    async def lose_the_answer(lock: Acquisition, ops: list[bramah.Op], timeout: float | None) -> None:
        monkeypatch.undo()
        if is_deleted:
            await while_held(lock, ops, timeout)
        if loses_lock:
            client.delete(f"{path}/lock")
        raise bramah.Outage("no answer", may_have_been_done=True)

    for text in "ab":
        client.queue(path).put(text)
    monkeypatch.setattr(Acquisition, "while_held", lose_the_answer)
    with cell.connect() as consumer:
        if is_deleted and loses_lock:  # Another consumer may have taken it just as well.
            with pytest.raises(bramah.LockLost, match="may have taken effect"):
                consumer.queue(path).take()
        else:
            assert consumer.queue(path).take() == Item(1, b"a")
    assert [int(entry.name) for entry in client.list(f"{path}/items")] == [2]


def test_a_consumer_that_loses_the_lock_after_reading_an_item_leaves_it(
    cell: Cell, client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_the_lock(read: pb.Outcome) -> bramah.File:
        client.delete(f"{path}/lock")
        return to_file(read)

    client.queue(path).put("kept")
    monkeypatch.setattr("bramah._core.queue.to_file", lose_the_lock)
    with cell.connect() as consumer, pytest.raises(bramah.LockLost):
        consumer.queue(path).take(timeout=0)
    assert len(client.list(f"{path}/items")) == 1


def test_a_stranger_among_the_items_is_named(client: Client, path: str) -> None:
    client.set(f"{path}/items/notes", "", parents=True)
    with pytest.raises(bramah.InvalidArgument, match="notes is not a queue item"):
        client.queue(path).take()
