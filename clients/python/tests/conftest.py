"""Short names for the package's own fixtures, and clients with faults."""

import inspect
import logging
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import bramah
from bramah._core import clock
from bramah._core.addresses import Addresses
from bramah.testing import Cell
from conditions import GIVEN, RELAYS, GivenCell
from support import PATIENCE, Relay, serve


@pytest.fixture(autouse=True)
def _no_background_errors(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    assert not [record for record in caplog.get_records("call") if record.levelno >= logging.ERROR]


@pytest.fixture(scope="session")
def bramah_cell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cell]:
    """The cell that xtask has started, or else a new one."""
    if not GIVEN:
        with Cell() as cell:
            yield cell
        return
    given = GivenCell(tmp_path_factory.mktemp("cell"))
    with pytest.MonkeyPatch.context() as patch:
        if given.tls:
            for api in (bramah, bramah.aio):
                patch.setattr(api, "connect", given.with_identity(api.connect))
        yield given


@pytest.fixture
def cell(bramah_cell: Cell) -> Cell:
    return bramah_cell


@pytest.fixture
def client(bramah_client: bramah.Client) -> bramah.Client:
    return bramah_client


@pytest.fixture
def path(bramah_path: str, bramah_client: bramah.Client, request: pytest.FixtureRequest) -> str:
    # These tests disturb or inspect the session in the client's own cell, so they use its part of a mount.
    is_local = "relay" in request.fixturenames or "._session" in inspect.getsource(request.function)
    if parent := GIVEN.get("local_directory" if is_local else "directory"):
        bramah_client.mkdir(parent + bramah_path)
    return f"{parent or ''}{bramah_path}/node"


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    executor = ThreadPoolExecutor(8)
    yield executor
    executor.shutdown(wait=False)


@pytest.fixture
def relay(cell: Cell, monkeypatch: pytest.MonkeyPatch) -> Iterator[Relay]:
    monkeypatch.setattr(Addresses, "learn_members", lambda *_: None)  # Clients would bypass the relay.
    relay = Relay(cell.addresses[0])
    with serve(relay.forward) as relay.address:
        RELAYS.append(relay.address)
        yield relay
        RELAYS.remove(relay.address)


@pytest.fixture
def remote(relay: Relay) -> Iterator[bramah.Client]:
    """A client behind the relay."""
    with bramah.connect(relay.address, timeout=PATIENCE, lease=60, grace=1000) as client:
        yield client
        relay.heal()


@pytest.fixture
def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Moves the clock of the leases forward, as a pause of this process would."""

    def skip(seconds: float) -> None:
        before = clock.now
        monkeypatch.setattr(clock, "now", lambda: before() + seconds)

    return skip
