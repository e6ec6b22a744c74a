"""Semaphores and queues."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import bramah
from bramah import Client, Item
from bramah._proto import bramah_pb2 as pb
from bramah._values import to_file
from bramah.testing import Cell
from support import PATIENCE, eventually, holders, waiters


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
    eventually(lambda: waiters(client, path) == 2)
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
    for permits in (0, 65):
        with pytest.raises(bramah.InvalidArgument, match="1 to 64"):
            client.semaphore(path, permits)


def test_each_item_is_taken_once_and_in_order(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    queue = client.queue(path)
    assert [queue.put(text) for text in "abcd"] == [1, 2, 3, 4]
    assert client.list(f"{path}/items")[0].name == "0000000000000000001"
    assert queue.take(timeout=0) == Item(1, b"a")
    assert sorted(pool.map(lambda _: queue.take(timeout=0).text, range(3))) == ["b", "c", "d"]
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


def test_a_consumer_that_has_lost_the_lock_takes_nothing(
    client: Client, path: str, pool: ThreadPoolExecutor
) -> None:
    waiting = pool.submit(client.queue(path).take)
    eventually(lambda: holders(client, path))
    client.delete(f"{path}/lock")
    assert isinstance(waiting.exception(PATIENCE), bramah.NodeDeleted)


def test_a_consumer_that_loses_the_lock_after_reading_an_item_leaves_it(
    cell: Cell, client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_the_lock(read: pb.Outcome) -> bramah.File:
        client.delete(f"{path}/lock")
        return to_file(read)

    client.queue(path).put("kept")
    monkeypatch.setattr("bramah._core.queue.to_file", lose_the_lock)
    with cell.connect() as consumer, pytest.raises(bramah.LockLost):
        consumer.queue(path).take()
    assert len(client.list(f"{path}/items")) == 1


def test_a_stranger_among_the_items_is_named(client: Client, path: str) -> None:
    client.set(f"{path}/items/notes", "", parents=True)
    with pytest.raises(bramah.InvalidArgument, match="notes is not a queue item"):
        client.queue(path).take()
