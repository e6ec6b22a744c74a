"""What services do with locks every day: deployments, outages, many names, periodic jobs and work queues."""

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import bramah
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually, holders, waiters

CENTURY = 100 * 365 * 86400


def test_closing_waits_for_the_block_of_another_thread(
    cell: Cell, client: bramah.Client, path: str, pool: ThreadPoolExecutor
) -> None:
    service = cell.connect()
    with service.lock(path) as lock:
        waiting = pool.submit(service.lock, path)
        eventually(lambda: waiters(client, path))
        closing = pool.submit(service.close)
        assert isinstance(waiting.exception(PATIENCE), bramah.Closed)
        with pytest.raises(bramah.LockLost, match="closed"):
            lock.check()
        service.check_sequencer(lock.sequencer)
        assert not closing.done()
    closing.result(PATIENCE)
    client.lock(path, timeout=0).release()


def test_closing_waits_for_the_release_by_another_thread(
    cell: Cell, path: str, pool: ThreadPoolExecutor
) -> None:
    service = cell.connect()
    lock = service.lock(path)
    closing = pool.submit(service.close)
    assert lock.wait_untrusted(timeout=PATIENCE)
    service.check_sequencer(lock.sequencer)
    lock.release()
    closing.result(PATIENCE)


def test_closing_in_a_block_ends_the_session_after_it(cell: Cell, client: bramah.Client, path: str) -> None:
    service = cell.connect()
    with service.lock(path) as lock:
        service.close()
        client.check_sequencer(lock.sequencer)
    eventually(lambda: not service.session and not holders(client, path))


def test_closing_cancels_protected_work_and_waits_for_it(cell: Cell, path: str) -> None:
    async def main() -> None:
        async def work() -> None:
            try:
                began.set()
                await asyncio.Event().wait()
            finally:
                await service.check_sequencer(lock.sequencer)
                began.clear()

        async with bramah.aio.connect(cell.addresses, timeout=PATIENCE) as service:
            lock, began = await service.lock(path), asyncio.Event()
            task = asyncio.create_task(lock.protect(work()))
            await began.wait()
        assert not began.is_set()
        with pytest.raises(bramah.LockLost):
            await task

    asyncio.run(main())


def test_closing_outlasts_refused_connections(
    client: bramah.Client, remote: bramah.Client, relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bramah._core.session._END_TIMEOUT", PATIENCE)
    lock = remote.lock(path)
    relay.refusals = 3
    relay.heal()
    remote.close()
    assert (lock.held, holders(client, path)) == (False, 0)


def test_a_wait_in_an_outage_ends_with_its_own_timeout(
    relay: Relay, path: str, pool: ThreadPoolExecutor
) -> None:
    with bramah.connect(relay.address, timeout=PATIENCE, lease=60) as remote:
        relay.refusals = 10**9
        relay.heal()
        waits: list[Future[object]] = [
            pool.submit(remote.lock, path, timeout=0.5),
            pool.submit(remote.semaphore(f"{path}-s", 2).acquire, timeout=0.5),
            pool.submit(remote.queue(f"{path}-q").take, timeout=0.5),
            pool.submit(remote.work_queue(f"{path}-w").take, timeout=0.5),
        ]
        for wait in waits:
            with pytest.raises(bramah.Unavailable, match=r"within 0\.[0-9]+ s"):
                wait.result(2 * PATIENCE)
        relay.refusals = 0


def test_an_unlimited_wait_outlasts_the_timeout_of_calls(
    relay: Relay, path: str, pool: ThreadPoolExecutor, caplog: pytest.LogCaptureFixture
) -> None:
    relay.refusals = 10**9
    with bramah.connect(relay.address, timeout=2, lazy=True) as remote:
        waiting = pool.submit(remote.lock, path)
        eventually(lambda: waiting.done() or "still waiting" in caplog.text)
        relay.refusals = 0
        assert waiting.result(PATIENCE).held


def test_ephemeral_locks_leave_nothing_and_a_file_in_the_way_is_named(
    client: bramah.Client, path: str
) -> None:
    with client.lock(f"{path}/7/pay", ephemeral=True), pytest.raises(bramah.WrongKind, match="pay is a file"):
        client.lock(f"{path}/7/pay/card")
    eventually(lambda: not client.exists(path))


def test_a_job_starts_once_and_not_beside_its_last_run(client: bramah.Client, path: str) -> None:
    run = client.once_per(path, CENTURY)
    assert run
    with run:
        assert client.once_per(path, 0.001) is None
    assert client.once_per(path, CENTURY) is None
    client.set(path, "started 99999999999999")
    with pytest.raises(bramah.InvalidArgument, match="in the future"):
        client.once_per(path, CENTURY)


def test_an_item_returns_after_an_exception_or_an_expiry(
    cell: Cell, client: bramah.Client, path: str
) -> None:
    queue, dying = client.work_queue(path), cell.connect()
    queue.put("mail")
    with pytest.raises(KeyError), queue.take():
        raise KeyError
    lost = dying.work_queue(path).take(timeout=PATIENCE)
    cell.expire(dying.session)
    with queue.take(timeout=PATIENCE) as delivery:
        assert (delivery.item.text, delivery.attempt) == ("mail", 3)
        with pytest.raises(bramah.LockLost):
            lost.ack()
    dying.close()
    assert client.list(f"{path}/items") == []
    with pytest.raises(bramah.QueueEmpty):
        queue.take(timeout=0)


def test_a_blocked_run_is_logged_and_the_end_is_recorded(
    client: bramah.Client, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    run = client.once_per(path, CENTURY)
    assert run
    eventually(lambda: not client.once_per(path, 0.001) and "an earlier run still holds" in caplog.text)
    with pytest.raises(KeyError), run:
        raise KeyError("rate")
    assert client.get(f"{path}.last-run").text.endswith("result: failed: KeyError('rate')\n")


def test_a_delayed_item_holds_up_no_other_and_a_stop_is_no_attempt(
    cell: Cell, client: bramah.Client, path: str
) -> None:
    queue = client.work_queue(path, retry_delay=3600)
    queue.put("bad")
    queue.put("long")
    with pytest.raises(KeyError), queue.take():
        raise KeyError
    with pytest.raises(SystemExit), cell.connect() as stopping, stopping.work_queue(path).take():
        raise SystemExit
    queue.take(timeout=PATIENCE).requeue()
    client.work_queue(path, retry_delay=0.05).take(timeout=PATIENCE).give_back()
    with queue.take(timeout=PATIENCE) as delivery:
        assert (delivery.item.text, delivery.attempt) == ("long", 2)
    assert len(client.list(f"{path}/delays")) == 1


def test_a_stray_file_or_a_deleted_item_stops_no_worker(client: bramah.Client, path: str) -> None:
    queue = client.work_queue(path)
    queue.put("mail")
    client.set(f"{path}/items/-stray", "x")
    client.mkdir(f"{path}/items/-folder")
    with queue.take(timeout=PATIENCE):
        client.delete_tree(f"{path}/items")
    assert client.list(f"{path}/attempts") == []
    assert client.get(f"{path}/failed/-stray").text == "x"


def test_idle_workers_wait_in_line(client: bramah.Client, path: str, pool: ThreadPoolExecutor) -> None:
    queue = client.work_queue(path)
    workers = [pool.submit(queue.take, timeout=PATIENCE) for _ in range(3)]
    eventually(lambda: waiters(client, f"{path}/idle-{client.session % 2}") == 2)
    numbers = [queue.put("mail") for _ in workers]
    deliveries = [worker.result(PATIENCE) for worker in workers]
    assert sorted(it.item.number for it in deliveries) == numbers
    for delivery in deliveries:
        delivery.ack()
