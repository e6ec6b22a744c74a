"""The asyncio API, above all under cancellation."""

import asyncio
from typing import Any

import pytest

import bramah
from bramah import (
    Client,
)
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually, waiters


def connect(addresses: str | list[str]) -> bramah.aio.Opening[bramah.aio.Client]:
    return bramah.aio.connect(addresses, timeout=PATIENCE, lease=60)


async def cancel(task: "asyncio.Task[Any]") -> None:
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


def test_a_lock_that_is_granted_during_the_cancellation_is_released(
    cell: Cell, client: Client, path: str
) -> None:
    async def main() -> None:
        async with connect(cell.addresses) as other:
            attempt = asyncio.create_task(other.lock(path))
            await asyncio.sleep(0)
            eventually(lambda: client.exists(path) and client.stat(path).lock_generation)
            granted = client.stat(path).lock_generation
            await cancel(attempt)
            async with other.lock(path, timeout=PATIENCE) as lock:
                assert lock.sequencer.generation == granted + 1

    asyncio.run(main())


def test_a_cancellation_during_an_outage_leaves_nothing_behind(
    client: Client, relay: Relay, path: str
) -> None:
    async def main() -> None:
        async with connect(relay.address) as remote:
            client.lock(path)
            waiting = asyncio.create_task(remote.lock(path))
            await asyncio.to_thread(eventually, lambda: waiters(client, path))
            relay.lose_replies_after(b"-opening")
            opening = asyncio.create_task(remote.lock(f"{path}-opening", ephemeral=True))
            await asyncio.to_thread(eventually, lambda: client.exists(f"{path}-opening"))
            await cancel(waiting)
            await cancel(opening)
            relay.heal()
            eventually(lambda: not waiters(client, path) and not client.exists(f"{path}-opening"))

    asyncio.run(main())


def test_a_cancelled_wait_loses_no_event(cell: Cell, client: Client, path: str) -> None:
    async def main() -> None:
        async with connect(cell.addresses) as other, other.watch(path) as watch:
            reader = asyncio.create_task(watch.next())
            await asyncio.sleep(0)
            revision = client.set(path, "a").revision
            eventually(lambda: watch._inbox.items)
            await cancel(reader)
            assert (await asyncio.wait_for(anext(watch), PATIENCE)).revision == revision
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())


def test_protected_work_stops_when_the_lock_is_lost(cell: Cell, client: Client, path: str) -> None:
    steps = []

    async def work() -> None:
        client.delete(path)
        with pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(PATIENCE)
        steps.append("cancelled")

    async def main() -> None:
        async with connect(cell.addresses) as other:
            lock = await other.lock(path)
            assert await lock.protect(asyncio.sleep(0, "result")) == "result"
            for _ in range(2):
                with pytest.raises(bramah.LockLost):
                    await lock.protect(work())
                assert steps == ["cancelled"]

    asyncio.run(main())


def test_protect_outwaits_its_work_however_often_it_is_cancelled(cell: Cell, path: str) -> None:
    async def main() -> None:
        working, cleaning, may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def work() -> None:
            try:
                working.set()
                await asyncio.sleep(PATIENCE)
            finally:
                cleaning.set()
                await may_end.wait()

        async with connect(cell.addresses) as other, other.lock(path) as lock:
            protected = asyncio.create_task(lock.protect(work()))
            await working.wait()
            for _ in range(20):
                protected.cancel()
                await asyncio.sleep(0)
            assert (cleaning.is_set(), protected.done()) == (True, False)
            may_end.set()
            await cancel(protected)

    asyncio.run(main())


def test_a_leader_s_work_is_cancelled_and_runs_again(cell: Cell, client: Client, path: str) -> None:
    steps = []

    async def work(leadership: bramah.aio.Leadership) -> None:
        leadership.on_untrusted(lambda: steps.append("alarm"))
        steps.append("work")
        if len(steps) == 1:
            client.delete(path)
            await asyncio.sleep(PATIENCE)

    async def main() -> None:
        async with connect(cell.addresses) as other:
            await asyncio.wait_for(other.election(path).run("me", work), PATIENCE)
            assert await other.election(path).leader() is None

    asyncio.run(main())
    assert sorted(steps) == ["alarm", "work", "work"]


def test_a_cancelled_take_puts_the_item_back_before_the_client_closes(
    cell: Cell, client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bramah._core.router._FINISH_TIMEOUT", PATIENCE)  # The machine may stall.

    async def main() -> None:
        async with connect(cell.addresses) as other:
            taking = asyncio.create_task(other.queue(path).take())
            await asyncio.sleep(0)
            eventually(lambda: not client.list(f"{path}/items"))
            await cancel(taking)

    number = client.queue(path).put("first")
    asyncio.run(main())
    assert client.queue(path).take(timeout=PATIENCE / 2) == bramah.Item(number, b"first")


def test_a_call_in_flight_gets_closed_and_not_cancelled(client: Client, relay: Relay, path: str) -> None:
    async def main() -> None:
        remote = await connect(relay.address)
        relay.lose_replies_after(path.encode())
        call = asyncio.create_task(remote.set(path, "a"))
        await asyncio.to_thread(eventually, lambda: client.exists(path))
        closing = asyncio.create_task(remote.close())
        with pytest.raises(bramah.Closed, match="may have taken effect"):
            await call
        relay.heal()
        await closing

    asyncio.run(main())


def test_keep_alives_go_on_while_the_event_loop_is_blocked(cell: Cell) -> None:
    async def main() -> None:
        async with bramah.aio.connect(cell.addresses, lease=1, timeout=PATIENCE) as client:
            first_seen: dict[object, float] = {}

            def is_extended() -> bool:
                lease = client._session.lease  # A stalled machine may lose one session, and use the next.
                until = lease.valid_until
                return until > 0 and until > first_seen.setdefault(lease, until)

            eventually(is_extended)

    asyncio.run(main())


def test_a_client_outlives_its_first_event_loop(cell: Cell) -> None:
    client = asyncio.run(connect(cell.addresses))
    assert asyncio.run(client.exists("/"))
    asyncio.run(client.close())
