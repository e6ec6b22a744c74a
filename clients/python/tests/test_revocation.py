"""When a lock passes on after an operator has ended its session, or somebody has deleted it."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

import bramah
from bramah import Client
from bramah._core.handle import Handle
from bramah._core.session import Session
from bramah._proto import bramah_pb2 as pb
from bramah.testing import Cell
from conditions import GIVEN
from support import PATIENCE, eventually

Revoke = Callable[[int], None]


@pytest.fixture
def confirmed(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sessions whose confirmation has begun."""
    give_up, sessions = Session._give_up, []

    async def note(session: Session, address: str, request: pb.OpenSession) -> None:
        sessions.append(request.session)
        await give_up(session, address, request)

    monkeypatch.setattr(Session, "_give_up", note)
    return sessions


@pytest.fixture
def revoke(cell: Cell, pool: ThreadPoolExecutor) -> Iterator[Revoke]:
    """Starts `bramah session end` in the cell that has the test's path."""
    owner = [f"--addresses={','.join(GIVEN['owner_addresses'])}"] if GIVEN.get("owner") else []
    commands = []

    def start(session: int) -> None:
        commands.append(pool.submit(cell.run, "session", "end", str(session), "--timeout=60s", *owner))

    yield start
    for command in commands:
        command.result(2 * PATIENCE)


@pytest.mark.parametrize("kind", ["lock", "permit", "run"])
def test_the_confirmation_waits_for_the_block(
    client: Client, path: str, revoke: Revoke, confirmed: list[int], kind: str
) -> None:
    revoked: list[int] = []

    def work(lock: bramah.Lock) -> None:
        if not revoked:
            revoked.append(client.session_for(path).session)
            revoke(revoked[0])
            assert lock.wait_untrusted(timeout=PATIENCE)
            client.exists(path)  # The new session does not wait.
            if confirmed:
                pytest.fail("the client confirmed during the work")

    if kind == "run":
        client.election(path).run("me", work)
    else:
        lock = client.lock(path) if kind == "lock" else client.semaphore(path, 2).acquire()
        with pytest.raises(bramah.LockLost, match="operator"), lock:
            work(lock)
    eventually(lambda: confirmed == revoked)


def test_the_confirmation_waits_for_a_cancelled_task(
    cell: Cell, path: str, revoke: Revoke, confirmed: list[int]
) -> None:
    seen = []

    async def work(client: bramah.aio.Client) -> None:
        try:
            revoke((await client.session_for(path)).session)
            await asyncio.sleep(PATIENCE)
        finally:
            await client.exists(path)
            seen.append(list(confirmed))

    async def main() -> None:
        async with bramah.aio.connect(cell.addresses, timeout=PATIENCE, lease=60) as client:
            lock = await client.lock(path)
            with pytest.raises(bramah.LockLost, match="operator"):
                await lock.protect(work(client))
            eventually(lambda: confirmed)

    asyncio.run(main())
    assert seen == [[]]


@pytest.mark.parametrize("reason", ["operator", "deleted"])
def test_no_block_begins_after_the_confirmation(cell: Cell, client: Client, path: str, reason: str) -> None:
    lock = client.lock(path)
    if reason == "operator":
        cell.expire(client.session)
    else:
        client.delete(path)
    assert lock.wait_untrusted(timeout=PATIENCE)
    with pytest.raises(bramah.LockLost, match=reason), lock:
        pytest.fail("the block ran")


def test_a_test_can_expire_a_session_in_a_block(
    cell: Cell, client: Client, path: str, confirmed: list[int]
) -> None:
    with contextlib.suppress(bramah.LockLost), client.lock(path):
        session = client.session_for(path).session
        cell.expire(client.session)
        assert session in confirmed


@pytest.mark.parametrize("kind", ["lock", "permit"])
@pytest.mark.parametrize("way", ["block", "protect"])
def test_a_deleted_lock_passes_on_when_its_work_has_stopped(
    cell: Cell, client: Client, path: str, kind: str, way: str
) -> None:
    async def work(holder: bramah.aio.Client, lock: bramah.aio.Lock) -> None:
        client.delete_tree(path)
        with contextlib.suppress(asyncio.CancelledError):  # `protect` cancels the work.
            await (lock.wait_untrusted(timeout=PATIENCE) if way == "block" else asyncio.sleep(PATIENCE))
        await holder.set(path, "")  # An early confirmation would arrive before this.
        with pytest.raises(bramah.LockHeld):
            client.lock(path, timeout=0)
        checked.append(path)

    async def block(holder: bramah.aio.Client, lock: bramah.aio.Lock) -> None:
        async with lock:
            await work(holder, lock)

    async def main() -> None:
        async with bramah.aio.connect(cell.addresses, timeout=PATIENCE, lease=60) as holder:
            lock = await (holder.lock(path) if kind == "lock" else holder.semaphore(path, 2).acquire())
            with pytest.raises(bramah.LockLost, match="was deleted"):
                await (block(holder, lock) if way == "block" else lock.protect(work(holder, lock)))
            client.lock(path, timeout=30).release()  # Without a confirmation, the cell would wait for 60 s.

    checked: list[str] = []
    asyncio.run(main())
    assert checked


@contextlib.contextmanager
def writing_denied(client: Client, path: str) -> Iterator[None]:
    names = client.stat(path).acl
    client.set_acl(path, replace(names, write="nobody"))
    yield
    client.set_acl(path, names)


def test_a_permit_is_lost_with_the_lock_of_its_directory(cell: Cell, client: Client, path: str) -> None:
    async def work(holder: bramah.aio.Client, waiter: Awaitable[object]) -> None:
        with writing_denied(client, path), pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(PATIENCE)
        with pytest.raises(bramah.UnknownHandle):
            await waiter
        await holder.set(f"{path}-other", "")  # An early confirmation would arrive before this.
        for node in (path, f"{path}/0"):
            with pytest.raises(bramah.LockHeld):
                client.lock(node, timeout=0)
        checked.append(client.exists(f"{path}/permits"))

    async def main() -> None:
        async with bramah.aio.connect(cell.addresses, timeout=PATIENCE, lease=60) as holder:
            permit = await holder.semaphore(path, 1).acquire()
            async with holder.watch(path, kinds=[bramah.EventKind.LOCK_WANTED]) as watch:
                waiter = asyncio.create_task(holder.semaphore(path, 1).acquire())
                await anext(watch)
            with pytest.raises(bramah.LockLost, match="ACL"):
                await permit.protect(work(holder, waiter))
            assert permit.status is bramah.LockStatus.LOST
            for node in (path, f"{path}/0"):
                client.lock(node, timeout=30).release()  # The cell would wait 60 s for a confirmation.
            eventually(lambda: not client.exists(f"{path}/permits"))

    checked: list[bool] = []
    asyncio.run(main())
    assert checked == [True]


def test_a_release_finds_an_unreported_loss_of_the_directory(
    client: Client, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    permit = client.semaphore(path, 2).acquire()
    withheld: list[int] = []
    monkeypatch.setattr(Handle, "reported", lambda _, state: withheld.append(state.place))
    with writing_denied(client, path):
        eventually(lambda: pb.HandleState.CLOSED in withheld)
    with pytest.raises(bramah.LockLost, match="before its release"):
        permit.release()
