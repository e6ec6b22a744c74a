"""Files, counters, transactions and watches on a real cell."""

import gc
import os
import pickle
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import bramah
from bramah import Client, EventKind, Guard, Op
from support import PATIENCE, eventually


def test_files(client: Client, path: str) -> None:
    written = client.set(f"{path}/a", "grüß", parents=True, if_generation=0)
    assert written.created
    assert client.get(f"{path}/a").text == "grüß"
    with pytest.raises(bramah.GenerationMismatch) as mismatch:
        client.set(f"{path}/a", "again", if_generation=0)
    assert pickle.loads(pickle.dumps(mismatch.value)).current == written.generation
    with pytest.raises(bramah.GenerationMismatch):
        client.delete(f"{path}/a", if_generation=9)
    with pytest.raises(bramah.NotEmpty):
        client.delete(path)
    assert client.stat(path).kind is bramah.Kind.DIRECTORY
    assert client.delete_tree(path).revision > written.revision
    assert not client.exists(path)


def test_large_files_pass_both_flow_control_windows(
    client: Client, path: str, pool: ThreadPoolExecutor
) -> None:
    contents = os.urandom(256 << 10)
    list(pool.map(lambda _: client.set(path, contents), range(20)))
    assert set(pool.map(lambda _: client.get(path).contents, range(20))) == {contents}
    for size in (len(contents) + 1, 5 << 20):
        with pytest.raises(bramah.TooLarge):
            client.set(path, bytes(size))


@pytest.mark.parametrize("name", ["relative", "/a//b", "/a/../b", "", "/" + "x" * 5000], ids=range(5))
def test_a_bad_name_is_refused(client: Client, name: str) -> None:
    for call in (client.get, client.lock, client.watch, client.ephemeral):
        with pytest.raises(bramah.InvalidArgument) as refusal:
            call(name)
        assert not refusal.value.may_have_been_done


@pytest.mark.parametrize("contents", [None, 5])
def test_contents_must_be_bytes_or_text(client: Client, path: str, contents: Any) -> None:
    with pytest.raises(TypeError, match="bytes or str"):
        client.set(path, contents)


def test_a_listing_has_all_pages(client: Client, path: str) -> None:
    names = [f"{number:04}" for number in range(1024)]
    for start in range(0, len(names), 128):
        client.txn(then=[Op.mkdir(f"{path}/{name}", parents=True) for name in names[start : start + 128]])
    assert [entry.name for entry in client.list(path)] == names
    client.delete_tree(path)


def test_counters(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    counter = client.counter(path)
    assert sorted(pool.map(lambda _: counter.increment(), range(100))) == list(range(1, 101))
    for delta in (-101, 1):
        with pytest.raises(bramah.OutOfRange) as refusal:
            counter.increment(delta, floor=0, ceiling=100)
        assert refusal.value.current == 100
    with pytest.raises(bramah.ValueMismatch):
        counter.set(7, if_value=0)
    counter.set(-7, if_value=100)
    assert counter.get() == -7


def test_transactions(client: Client, path: str) -> None:
    assert client.txn(when=[Guard.absent(path), Guard.generation(path, 0)], then=[Op.set_counter(path, 2)])
    result = client.txn(when=[Guard.counter(path, ">", 2)], otherwise=[Op.increment(path, 3)])
    assert (bool(result), result.outcomes) == (False, (5,))
    with pytest.raises(bramah.NotFound) as refusal:
        client.txn(when=[Guard.exists(path)], then=[Op.delete_tree(path), Op.delete(path)])
    assert (refusal.value.part, client.counter(path).get()) == (1, 5)


def test_operations_have_conditions_and_typed_outcomes(client: Client, path: str) -> None:
    file = f"{path}-file"
    names = client.stat(path.rpartition("/")[0]).acl
    ops = [Op.increment(path, ceiling=1), Op.set(file, "a", if_generation=0), Op.set_acl(file, names)]
    result = client.txn(then=ops).check()
    assert (result.value(0), result.value(2)) == (1, client.stat(file).acl_generation)
    assert result.revision == result.written(1).revision == client.counter(path).read().revision
    with pytest.raises(TypeError, match="no Deleted"):
        result.deleted(0)
    for op, error in [
        (ops[0], bramah.OutOfRange),
        (ops[1], bramah.GenerationMismatch),
        (Op.increment(path, -2, floor=0), bramah.OutOfRange),
        (Op.set_counter(path, 5, if_value=0), bramah.ValueMismatch),
        (Op.delete(file, if_generation=result.written(1).generation + 1), bramah.GenerationMismatch),
    ]:
        with pytest.raises(error):
            client.txn(then=[op])
    with pytest.raises(bramah.GuardFailed):
        client.txn(when=[Guard.absent(file)]).check()


def test_a_watch_continues_after_a_listing(client: Client, path: str) -> None:
    client.set(f"{path}/listed", "", parents=True)
    listing, added = client.listing(path), client.counter(f"{path}/later").add(2)
    assert ([entry.name for entry in listing.entries], added.value) == (["listed"], 2)
    with client.watch(path, subtree=True, after=listing.revision) as watch:
        assert watch.next(timeout=PATIENCE).revision == added.revision


def test_any_rest_of_a_deadline_is_a_valid_timeout(client: Client, path: str) -> None:
    registry = client.registry()
    for call in (client.mkdir, client.watch_file, client.ephemeral):
        with pytest.raises(bramah.DeadlineExceeded):
            call(path, timeout=-1)
    with pytest.raises(bramah.DeadlineExceeded):
        registry.register("late", "a", bramah.Instance("a", 1), timeout=0)
    with pytest.raises(bramah.DeadlineExceeded):
        registry.follow("late", timeout=0)
    assert not client.exists(path, timeout=120)
    assert not client.exists(path, timeout=float("inf"))
    client.lock(path, timeout=-1).release(timeout=-1)


def test_a_watch_starts_in_the_past_and_filters(client: Client, path: str) -> None:
    first = client.set(path, "a").revision
    client.set(path, "b")
    last = client.delete(path).revision
    with client.watch(path, after=first, kinds=[EventKind.DELETED]) as watch:
        assert (watch.revision, watch.next(timeout=PATIENCE).revision) == (first, last)
        with pytest.raises(TimeoutError):
            watch.next(timeout=0.01)


def test_a_slow_reader_loses_no_event_that_the_cell_still_has(client: Client, path: str) -> None:
    start, names = client.mkdir(path).revision, [f"{path}/{number}" for number in range(30)]
    for first in range(0, len(names), 10):
        client.txn(then=[Op.set(name, "") for name in names[first : first + 10]])
    with client.watch(path, subtree=True, after=start, buffer=4) as watch:
        eventually(lambda: len(watch._inner._inbox.items) == 4)
        assert [getattr(watch.next(timeout=PATIENCE), "path", "gap") for _ in names] == names


def test_a_followed_file_comes_and_goes(client: Client, path: str) -> None:
    with client.watch_file(path) as config:
        assert config.next(timeout=0) is None
        client.set(path, "a")
        assert config.next(timeout=PATIENCE) == config.current == client.get(path)
        client.delete(path)
        assert config.next(timeout=PATIENCE) is None
        client.mkdir(path)
        with pytest.raises(bramah.WrongKind):
            config.next(timeout=PATIENCE)
        with pytest.raises(bramah.WrongKind):
            _ = config.current


def test_closing_ends_iteration_in_other_threads(client: Client, path: str, pool: ThreadPoolExecutor) -> None:
    first, second = client.watch(path), client.watch(path)
    readers = pool.map(list[object], [first, second], timeout=PATIENCE)
    first.close()
    assert next(readers) == []
    client.close()
    assert next(readers) == []
    with pytest.raises(bramah.Closed):
        client.get(path)


def test_a_forgotten_watch_ends(client: Client, path: str) -> None:
    client.watch(path)
    gc.collect()
    eventually(lambda: not client._inner._session._watches._all)
