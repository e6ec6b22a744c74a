"""The Python snippets of the guides in `docs`."""

import contextlib
import io
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import bramah
from bramah import Client
from bramah.testing import Cell
from support import PATIENCE, eventually

Output = pytest.CaptureFixture[str]


@contextlib.contextmanager
def printing(snippet: Callable[[], None], client: Client) -> Iterator[io.StringIO]:
    """Runs an endless snippet until the block ends, and yields what it prints."""
    with contextlib.redirect_stdout(io.StringIO()) as output, ThreadPoolExecutor(1) as pool:
        running = pool.submit(snippet)
        with client:
            yield output
        running.result(PATIENCE)


def test_getting_started(cell: Cell, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", cell.environment())
    reader = client
    # guide: getting-started
    with bramah.connect() as client:
        client.set("/config/greeting", "hello", parents=True)
        print("visitor", client.counter("/visits").increment())
    # end guide
    assert reader.get("/config/greeting").text == "hello"


def test_locks(client: Client, capsys: Output) -> None:
    # guide: locks
    with client.lock("/jobs/backup") as lock:
        for step in ("dump", "upload"):
            lock.check()  # Raises LockLost if the lock can no longer be trusted.
            print(step, "under", lock.sequencer)
    # end guide
    assert f"upload under {lock.sequencer}" in capsys.readouterr().out


def test_elections(client: Client, capsys: Output) -> None:
    # guide: elections
    with client.election("/service/leader").campaign("node-1") as leadership:
        print("node-1 leads in term", leadership.term)
    # end guide
    assert "leads in term" in capsys.readouterr().out


def test_observe(client: Client) -> None:
    def snippet() -> None:
        # guide: observe
        for leader in client.election("/service/leader").observe():
            print(leader.value if leader else "no leader")
        # end guide

    with printing(snippet, client) as output:
        client.election("/service/leader").campaign("node-2")
        eventually(lambda: "node-2" in output.getvalue())


def test_watching(client: Client) -> None:
    def snippet() -> None:
        # guide: watching
        with client.watch("/config", subtree=True) as watch:
            print(client.get("/config/colour").text)
            for event in watch:
                if isinstance(event, bramah.Gap):
                    print(f"read /config again: changes up to {event.revision} may be missing")
                else:
                    print(event.path, event.kind.name)
        # end guide

    client.set("/config/colour", "blue", parents=True)
    with printing(snippet, client) as output:
        eventually(lambda: "blue" in output.getvalue())
        client.delete("/config/colour")
        eventually(lambda: "/config/colour DELETED" in output.getvalue())


def test_discovery(client: Client, capsys: Output) -> None:
    # guide: discovery
    registry = client.registry()
    here = bramah.Instance("10.0.0.7", 8080)
    with registry.register("web", "web-1", here), registry.follow("web") as follower:
        for name, instance in follower.current.items():
            print(name, "is at", instance.authority)
    # end guide
    assert capsys.readouterr().out == "web-1 is at 10.0.0.7:8080\n"


def test_sessions(cell: Cell, client: Client) -> None:
    def snippet() -> None:
        # guide: sessions
        for event in client.session_events():
            match event.state:
                case bramah.SessionState.JEOPARDY:
                    print("pause")
                case bramah.SessionState.HEALTHY:
                    print("continue in session", event.session)
                case bramah.SessionState.EXPIRED:
                    print("start again:", event.reason)
        # end guide

    with printing(snippet, client) as output:
        eventually(lambda: client._inner._session.listeners)
        cell.expire(client.session)
        eventually(lambda: "start again" in output.getvalue())


def test_ephemeral(client: Client, capsys: Output) -> None:
    # guide: ephemeral
    with client.ephemeral("/members/node-1", "10.0.0.1:80"):
        print([member.name for member in client.list("/members")])
    # end guide
    assert (capsys.readouterr().out, client.list("/members")) == ("['node-1']\n", [])


def test_transactions(client: Client) -> None:
    client.counter("/shop/stock").set(1)
    # guide: transactions
    result = client.txn(
        when=[bramah.Guard.counter("/shop/stock", ">", 0)],
        then=[
            bramah.Op.increment("/shop/stock", -1),
            bramah.Op.set("/shop/orders/1", "a pear", parents=True),
        ],
    )
    print("sold" if result.held else "sold out")
    # end guide
    assert (client.counter("/shop/stock").get(), client.get("/shop/orders/1").text) == (0, "a pear")


def test_recipes(client: Client, capsys: Output) -> None:
    # guide: periodic jobs
    if run := client.once_per("/jobs/report", 3600):
        with run:
            print("reporting under", run.sequencer)
    # end guide
    # guide: work queues
    mails = client.work_queue("/outbox", retry_delay=10)
    mails.put("to Alice")
    with mails.take() as delivery:  # An exception gives the item back.
        print("attempt", delivery.attempt, delivery.item.text)
    # end guide
    printed = capsys.readouterr().out
    assert "/jobs/report#x" in printed
    assert "attempt 1 to Alice" in printed
