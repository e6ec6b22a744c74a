"""Options, TLS, tokens, and the errors of connecting."""

import os
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import bramah
from bramah import Tls
from bramah.testing import Cell
from conditions import skip_in
from support import PATIENCE, eventually, serve


@pytest.fixture(scope="module")
def secure(bramah_cell: Cell) -> Iterator[Cell]:
    """A cell with TLS and tokens. The folder of `bramah_cell` gets the files of another CA."""
    key = str(bramah_cell.folder / "token.key")
    bramah_cell.run("token", "key", key)
    bramah_cell.run("cert", "authority")
    bramah_cell.run("cert", "user", "alice")
    with Cell(tls=True, flags=["--token-key-file", key]) as cell:
        cell.run("cert", "user", "alice")
        (cell.folder / "alice.token").write_text(cell.run("token", "create", "alice", "--key-file", key))
        yield cell


def assert_unavailable(address: str, advice: str, tls: Tls | None = None) -> None:
    timeouts = (min(0.05 * 2**attempt, 10) for attempt in range(100))

    def explains() -> bool:
        with pytest.raises(bramah.Unavailable, match=address) as failure:
            bramah.connect(address, tls=tls, timeout=next(timeouts))
        print(failure.value)
        return advice in str(failure.value) and not failure.value.may_have_been_done

    eventually(explains)


def test_an_unreachable_cell() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert_unavailable(f"127.0.0.1:{unused.getsockname()[1]}", "connection refused; check the addresses")


def test_another_cell_than_the_expected_one_is_a_failed_address(
    cell: Cell, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = ";".join(2 * cell.addresses)
    environment = {"BRAMAH_EXPECT_CELL": "prod", "BRAMAH_ADDRESSES": addresses}
    monkeypatch.setattr(os, "environ", cell.environment() | environment)
    with bramah.connect(expect_cell=cell.name, timeout=PATIENCE) as client:
        assert client.cell == cell.name
    timeouts = (min(0.1 * 2**attempt, 10) for attempt in range(100))

    def names_both() -> bool:
        with pytest.raises(bramah.Unavailable) as failure:
            bramah.connect(timeout=next(timeouts))
        return f"the cell {cell.name}, and not to prod" in str(failure.value)

    eventually(names_both)


def test_the_wrong_kind_of_port(cell: Cell) -> None:
    assert_unavailable(cell._peers[0], "not the client port")
    with serve(lambda peer: (peer.recv(65536), peer.send(b"HTTP/1.1 400 Bad Request\r\n\r\n"))) as address:
        assert_unavailable(address, "not the client port")


@skip_in("secured", "it needs the shared cell as one without TLS")
def test_tls_to_a_plain_cell(cell: Cell, secure: Cell) -> None:
    assert_unavailable(cell.addresses[0], "serves TLS", secure.tls)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"addresses": "localhost"}, "HOST:PORT"),
        ({"addresses": []}, "no address"),
        ({"lease": 12_000}, "lease"),
        ({"timeout": float("nan")}, "timeout"),
        ({"name": "x" * 257}, "name"),
        ({"token": "two\nlines"}, "malformed"),
        ({"token_file": os.devnull}, f"{os.devnull} is malformed"),
        ({"token_file": "missing"}, "token in missing"),
        ({"tls": Tls(ca_file=__file__)}, "PEM"),
    ],
)
def test_bad_options(cell: Cell, options: dict[str, Any], message: str) -> None:
    with pytest.raises(bramah.InvalidArgument, match=message):
        bramah.connect(**{"addresses": cell.addresses, **options})


def test_wrong_credentials_say_what_to_change(cell: Cell, secure: Cell) -> None:
    ca = secure.folder / "ca.pem"
    mistakes = {
        "accepts only TLS": None,
        "set ca_file": Tls(ca_file=cell.folder / "ca.pem"),
        "set server_name": Tls(ca_file=ca, server_name="other.invalid"),
        "set cert_file": Tls(ca_file=ca, cert_file=cell.folder / "alice.pem"),
        "token": secure.tls,
    }
    for advice, tls in mistakes.items():
        with pytest.raises(bramah.Unauthenticated, match=advice):
            bramah.connect(secure.addresses, tls=tls, token="wrong", timeout=PATIENCE)
    with pytest.raises(bramah.Unauthenticated, match="not trusted"):
        bramah.connect(f"https://{secure.addresses[0]}/", timeout=PATIENCE)


@pytest.mark.parametrize(
    ("variable", "file"), [("BRAMAH_CERT_FILE", "alice.pem"), ("BRAMAH_TOKEN_FILE", "alice.token")]
)
def test_the_environment_identifies_the_client(
    secure: Cell, monkeypatch: pytest.MonkeyPatch, variable: str, file: str
) -> None:
    monkeypatch.setattr(os, "environ", secure.environment() | {variable: str(secure.folder / file)})
    path, names = f"/{file}", bramah.AclNames(write="owners")
    with bramah.connect(timeout=PATIENCE) as alice, secure.connect() as anonymous:
        lock = anonymous.lock(path)
        alice.set("/acl/owners", "alice\n", parents=True)
        alice.set_acl(path, names)
        alice.set(path, "mine")
        assert alice.stat(path).acl == names
        assert lock.wait_untrusted(timeout=PATIENCE)
        with pytest.raises(bramah.PermissionDenied):
            anonymous.set(path, "theirs")


def test_the_session_waits_for_a_renewed_file(
    cell: Cell, secure: Cell, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG", "bramah")
    ca = shutil.copy(secure.folder / "ca.pem", tmp_path)
    with bramah.connect(secure.addresses, tls=Tls(ca_file=ca), lease=60, timeout=PATIENCE) as client:
        lock = client.lock("/renewal")
        shutil.copy(cell.folder / "ca.pem", ca)
        secure.kill(1)
        secure.restart(1)
        eventually(lambda: "not trusted" in caplog.text)
        shutil.copy(secure.folder / "ca.pem", ca)
        client.check_sequencer(lock.sequencer)
        assert lock.held


def test_a_refused_token_ends_watches_and_calls_until_it_is_renewed(secure: Cell, tmp_path: Path) -> None:
    token = Path(shutil.copy(secure.folder / "alice.token", tmp_path))
    with bramah.connect(secure.addresses, tls=secure.tls, token_file=token, timeout=PATIENCE) as client:
        watch = client.watch("/quiet")
        token.write_text("wrong")
        client._inner._runtime.post(client._inner._session._drop_stream)
        with pytest.raises(bramah.Unauthenticated):
            watch.next(timeout=PATIENCE)
        with pytest.raises(bramah.Unauthenticated, match="no effect"):
            client.mkdir("/quiet")
        shutil.copy(secure.folder / "alice.token", token)
        eventually(lambda: client.state is bramah.SessionState.HEALTHY)
