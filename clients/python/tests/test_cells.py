"""Names and mounts. In a directory that is spread over east and west, `a` is in east and `b` in west."""

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

import bramah
from bramah import Client, Event, Gap, Guard, Op, Sequencer
from bramah._core.cell_map import hash_of, parse_map
from bramah._core.router import merge_pages
from bramah._proto import bramah_pb2 as pb
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually, serve


def run(cell: Cell, *arguments: str) -> None:
    cell.run(*arguments, f"--timeout={PATIENCE}s")


def introduce(cell: Cell, other: Cell) -> None:
    with other.connect() as client:  # A new cell gets its identity shortly after its first election.
        eventually(lambda: parse_map(client.get("/ls/_map").contents).history != "0")
    run(cell, "cell", "add", other.name, other.addresses[0])


def next_path(watch: bramah.Watch) -> str:
    event = watch.next(timeout=PATIENCE)
    return event.path if isinstance(event, Event) else "gap"


@pytest.fixture(scope="module")
def west() -> Iterator[Cell]:
    with Cell() as cell:
        yield cell


@pytest.fixture(scope="module")
def east(west: Cell) -> Iterator[Cell]:
    with Cell() as cell:
        introduce(cell, west)
        yield cell


@pytest.fixture
def client(east: Cell) -> Iterator[Client]:
    with east.connect() as client:
        yield client


@pytest.fixture
def top(east: Cell, west: Cell, request: pytest.FixtureRequest) -> str:
    path = f"/{request.node.name}"
    run(east, "mount", "add", path, east.name, west.name)
    return path


def test_a_name_reaches_another_cell(client: Client, east: Cell, west: Cell) -> None:
    assert client.lock("/lock").sequencer.path == f"/ls/{east.name}/lock"
    path = f"/ls/{west.name}/leader"
    watch = client.watch(path)
    leadership = client.election(path).campaign("me")
    assert next_path(watch) == path
    elected = bramah.Elected(leadership.term, b"me", client.session_for(path).session)
    assert (leader := client.election(path).leader()) == elected
    assert leader
    assert leader.sequencer == leadership.sequencer
    assert not client.exists("/leader")
    with pytest.raises(bramah.InvalidArgument, match="not in the list"):
        client.get("/ls/nowhere/a")
    client.close()
    with west.connect() as there:
        assert there.lock("/leader", timeout=30).held  # Sooner than the lease runs out.


def test_a_stale_map_gives_no_second_lock(client: Client, east: Cell, west: Cell, top: str) -> None:
    """Guarantee M-1."""
    with contextlib.ExitStack() as stack:
        stale = [stack.enter_context(cell.connect()) for cell in (east, east, east, west)]
        assert not any(each.list(top) for each in stale)
        run(east, "mount", "remove", top)
        stale[3].set(f"{top}/b", "")
        client.delete(f"{top}/b")
        run(east, "mount", "add", top, west.name)

        sequencer = client.lock(f"{top}/a").sequencer
        assert sequencer.path == f"/ls/{west.name}{top}/a"
        with pytest.raises(bramah.LockHeld):
            stale[0].lock(f"{top}/a", timeout=0)
        assert stale[1].txn(when=[Guard.exists(f"{top}/a")], then=[Op.set(f"{top}/b", "")])
        with ThreadPoolExecutor(16) as pool:
            counts = pool.map(lambda each: each.counter(f"{top}/größe").increment(), stale * 4)
            assert sorted(counts) == list(range(1, 17))
        stale[2].check_sequencer(sequencer)
        with pytest.raises(bramah.SequencerInvalid):
            client.check_sequencer(replace(sequencer, path=f"{top}/a"))


def test_a_transaction_stays_in_one_cell(client: Client, east: Cell, west: Cell, top: str) -> None:
    with pytest.raises(bramah.InvalidArgument, match=f"/a is in {east.name} and .*/b is in {west.name}"):
        client.txn(then=[Op.set(f"{top}/a", ""), Op.set(f"{top}/b", "")])
    assert not client.list(top)


def test_listings_and_watches_are_merged(client: Client, top: str) -> None:
    watch = client.watch(top, subtree=True, after=1)
    assert next_path(watch) == "gap"
    for name in (names := ["a", "b", "größe"]):
        client.set(f"{top}/{name}", "")
        assert next_path(watch) == f"{top}/{name}"
    assert [entry.name for entry in client.list(top)] == names
    assert client.stat(top).children == 3


def test_a_watch_follows_a_new_mount(client: Client, east: Cell, west: Cell) -> None:
    watch = client.watch("/above", subtree=True)
    run(east, "mount", "add", "/above/d", west.name)
    eventually(lambda: isinstance(watch.next(timeout=PATIENCE), Gap))
    # Each step of the mount may cause a gap, which may stand for a write.
    eventually(lambda: client.set("/above/d/a", "") and next_path(watch) == "/above/d/a")
    watch.close()
    links = client._inner._router._cells._links.values()
    assert [len(link.session._watches._all) for link in links] == [0]


def test_a_watch_goes_on_in_its_own_cell_while_a_mount_is_closed(
    client: Client, east: Cell, west: Cell
) -> None:
    run(east, "mount", "add", "/beside/d", west.name)
    watch = client.watch("/beside", subtree=True)
    with west.connect() as there:
        found = there.get("/ls/_map")
        line = f"{east.name} {west.name} /beside/d".encode()
        closed = found.contents.replace(b"active " + line, b"closed " + line)
        there.set("/ls/_map", closed, if_generation=found.stat.content_generation)
    eventually(
        lambda: any(not link.session._watches._all for link in client._inner._router._cells._links.values())
    )
    client.set("/beside/own", "")
    eventually(lambda: next_path(watch) == "/beside/own")
    run(east, "mount", "add", "/beside/d", west.name)
    eventually(lambda: next_path(watch) == "gap")
    watch.close()


def test_a_session_expires_alone(client: Client, west: Cell, top: str) -> None:
    here, there = client.lock(f"{top}/a/lock"), client.lock(f"{top}/b/lock")
    client.ephemeral(f"{top}/b/alive")
    west.expire(client.session_for(f"{top}/b").session)
    with contextlib.suppress(bramah.SessionExpired):  # The client learns of it from its next command.
        client.set(f"{top}/b/file", "")
    assert there.wait_untrusted(timeout=PATIENCE)
    assert here.held
    eventually(lambda: client.exists(f"{top}/b/alive"))


@contextlib.contextmanager
def down(cell: Cell) -> Iterator[None]:
    cell.kill(1)
    try:
        yield
    finally:
        cell.restart(1)


def test_a_dead_cell_stops_no_other(client: Client, east: Cell, west: Cell, top: str) -> None:
    watch = client.watch(top, subtree=True)
    with east.connect() as late, ThreadPoolExecutor() as pool:
        with down(west):
            waiting = pool.submit(late.counter(f"{top}/b").increment)
            with pytest.raises(bramah.TransientError, match=west.name):
                client.get(f"{top}/b", timeout=0.1)
            with pytest.raises(bramah.TransientError):
                client.list(top, timeout=0.1)
            late.set(f"{top}/a", "")
            assert next_path(watch) == f"{top}/a"
        assert waiting.result() == 1
    assert next_path(watch) == f"{top}/b"
    with down(east):
        assert client.counter(f"{top}/b").increment() == 2


def test_a_cell_is_told_from_its_namesake(east: Cell, west: Cell, top: str) -> None:
    with Cell() as third, Cell(name=west.name) as namesake, third.connect() as client:
        introduce(third, east)
        introduce(third, namesake)
        watch = client.watch(f"/ls/{west.name}{top}/b")
        with pytest.raises(bramah.InvalidArgument, match="knows another cell named"):
            client.lock(f"/ls/{east.name}{top}/b")
        namesake.kill(1)
        introduce(third, west)
        assert next_path(watch) == "gap"
        assert client.lock(f"/ls/{east.name}{top}/b").sequencer.path == next_path(watch)


def test_a_replaced_cell_and_a_closed_mount_do_nothing(west: Cell) -> None:
    with Cell() as cell, cell.connect() as client:
        text = f"self {cell.name} 0\ncell {west.name} 1 {west.addresses[0]}\n"
        client.set("/ls/_map", f"{text}mount closed {cell.name} {west.name} /d\n", if_generation=0)
        with pytest.raises(bramah.Unavailable, match="restored or replaced"):
            client.set(f"/ls/{west.name}/a", "")

        def is_certain() -> bool:  # On a stalled machine, the time may run out during an attempt.
            with pytest.raises(bramah.TransientError) as raised:
                client.set("/d/a", "", timeout=0.3)
            return "being added" in str(raised.value) and not raised.value.may_have_been_done

        eventually(is_certain)


def test_a_cell_that_has_lost_a_mount_refuses_it() -> None:
    # Such a cell may be fenced, so the other tests cannot share it.
    with Cell() as east, Cell() as west:
        introduce(east, west)
        run(east, "mount", "add", "/d", east.name, west.name)
        with west.connect() as there:
            text = there.get("/ls/_map").text
            line = next(line for line in text.splitlines(keepends=True) if line.endswith("/d\n"))
            for new in (line.replace("active", "closed"), ""):
                generation = there.get("/ls/_map").stat.content_generation
                there.set("/ls/_map", text.replace(line, new), if_generation=generation)
        with east.connect() as client, pytest.raises(bramah.TransientError):
            client.set("/d/b", "", timeout=0.3)


def test_another_cell_gets_the_same_tls_options() -> None:
    with Cell(tls=True) as cell, Cell(tls=True) as other:
        with (cell.folder / "ca.pem").open("a") as authorities:
            authorities.write((other.folder / "ca.pem").read_text())
        introduce(cell, other)
        with cell.connect() as client, other.connect() as there:
            client.set(f"/ls/{other.name}/a", "secret")
            assert there.get("/a").text == "secret"


def test_a_lock_stays_fenced_when_its_sequencers_name_their_cell() -> None:
    check = bramah.SequencerCheck()
    for text in ("/a#x5.1", "/ls/east/a#x5.2", "/ls/west/a#x1.1"):
        check.admit(Sequencer.parse(text))
    with pytest.raises(bramah.SequencerInvalid):
        check.admit(Sequencer.parse("/a#x5.1"))


def test_the_examples_of_the_protocol() -> None:
    assert list(map(hash_of, ["a", "b", "größe"])) == [0x82B19D9C, 0x4A14E853, 0x80931048]
    found = parse_map("mount active east east,west /d\nmount removed west east /a b\u2028c\n".encode())
    assert (found.part("/d"), found.part("/")) == ("/ls/_part.151d71a1/d", "/ls/_part.151d71a1")
    assert found.mount_at("/a b\u2028c/d")
    assert not found.mount_at("/dd")


def test_an_incomplete_page_ends_the_merged_one() -> None:
    def page(names: str, more: bool) -> pb.DirectoryPage:
        return pb.DirectoryPage(entries=[pb.DirectoryEntry(name=name) for name in names], more=more)

    assert merge_pages([page("bz", False), page("ad", True), page("ce", True)]) == page("abcd", True)


def test_a_lock_survives_when_all_replicas_of_its_cell_move(west: Cell) -> None:
    old, new = Relay(west.addresses[0]), Relay(west.addresses[0])
    with Cell() as home, serve(new.forward) as moved, contextlib.ExitStack() as before:
        run(home, "cell", "add", west.name, before.enter_context(serve(old.forward)))
        with bramah.connect(home.addresses, fixed_addresses=True, timeout=PATIENCE, lease=60) as client:
            path = f"/ls/{west.name}/moving"
            lock = client.lock(path)
            before.close()
            old.heal()
            run(home, "cell", "add", west.name, moved)
            lock.release()
            assert client.lock(path, timeout=20).held
