"""The cell that `cargo xtask clients` has started in one of the conditions of `clients/README.md`."""

import contextlib
import functools
import json
import os
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import bramah
from bramah import testing

GIVEN: dict[str, Any] = json.loads(os.environ.get("BRAMAH_TEST_CELL", "{}"))


def skip_in(condition: str, reason: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(GIVEN.get("condition") == condition, reason=reason)


def in_sequencers(path: str) -> str:
    """How sequencers name the path of a test."""
    return f"/ls/{GIVEN['owner']}{path}" if GIVEN.get("owner") else path


class GivenCell(testing.Cell):
    """A cell whose replicas belong to xtask, so tests cannot kill them."""

    def __init__(self, folder: Path) -> None:
        self.name, self.addresses, self._peers = GIVEN["name"], GIVEN["addresses"], GIVEN["peers"]
        self.folder = folder
        files = {"ca_file": GIVEN["ca_file"], "cert_file": GIVEN["cert_file"]}
        self.tls = bramah.Tls(**files) if GIVEN["ca_file"] else None
        self._program, self._processes, self._clients = testing._find_program(), {}, weakref.WeakSet()

    def environment(self) -> dict[str, str]:
        return super().environment() | ({"BRAMAH_CERT_FILE": GIVEN["cert_file"]} if self.tls else {})

    def expire(self, session: int) -> None:
        """Also ends the client's session behind the mount, which has the locks of the test's paths."""
        directory, owner = GIVEN["directory"], ",".join(GIVEN["owner_addresses"])
        for client in [client for client in self._clients if owner and client.session == session]:
            client.exists(directory)
            behind = client.session_for(directory).session
            self._end_session(GIVEN["owner"], behind, f"--addresses={owner}")
            with contextlib.suppress(bramah.SessionExpired):
                client.txn(when=[bramah.Guard.exists(directory)])
        super().expire(session)

    def with_identity(self, connect: Callable[..., Any]) -> Callable[..., Any]:
        """Gives credentials to a test that connects to this cell with none of its own."""

        @functools.wraps(connect)
        def identified(addresses: Any = None, **options: Any) -> Any:
            if addresses and not options.keys() & {"tls", "token", "token_file"}:
                if addresses in (self.addresses, *self.addresses):
                    options["tls"] = self.tls
                elif addresses in RELAYS:  # A relay must be able to read the requests.
                    options["token_file"] = GIVEN["token_file"]
            return connect(addresses, **options)

        return identified


# The addresses of the relays that lead to the cell at the moment.
RELAYS: list[str] = []
