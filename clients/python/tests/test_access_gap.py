"""A token or a right that fails for a while is an outage for what runs in the background."""

import threading
from pathlib import Path

import pytest

import bramah
from bramah.testing import Cell
from support import PATIENCE, eventually


def test_an_election_a_file_and_a_registration_resume() -> None:
    leads = threading.Event()

    def lead(leadership: bramah.Leadership) -> None:
        leads.set()
        leadership.wait_untrusted()
        leads.clear()

    with Cell(closed=True) as cell:

        def admin(words: str) -> str:
            return cell.run(f"--timeout={PATIENCE}s", *words.split())

        def grant() -> Path:
            return cell.grant("shop", "--directory=/shop", "--service=shop")

        token = grant()
        with cell.connect() as administrator, cell.connect(token_file=token) as shop:
            administrator.set("/shop/config", "old")
            with pytest.raises(bramah.PermissionDenied):
                shop.list("/")
        with bramah.connect(cell.addresses, token_file=token, timeout=PATIENCE) as client:
            with pytest.raises(bramah.PermissionDenied):
                client.election("/other").run("a", lead)
            candidate = threading.Thread(target=client.election("/shop/leader").run, args=("a", lead))
            candidate.start()
            config = client.watch_file("/shop/config")
            registration = client.registry().register("shop", "a", bramah.Instance("127.0.0.1", 80))
            eventually(leads.is_set)

            def text() -> str | None:
                return file.text if (file := config.current) else None

            cell.expire_token("shop")
            eventually(lambda: not leads.is_set() and isinstance(config.refusal, bramah.Unauthenticated))
            assert text() == "old"
            admin("set /shop/config new")
            grant()
            eventually(lambda: leads.is_set() and text() == "new" and config.refusal is None)
            eventually(lambda: registration.state is bramah.EphemeralState.PRESENT)

            admin("acl revoke shop")
            eventually(
                lambda: all(it in admin("acl audit shop") for it in ("/shop/leader", "/services/shop"))
            )
            assert not leads.is_set()
            grant()
            eventually(lambda: leads.is_set() and registration.state is bramah.EphemeralState.PRESENT)
        candidate.join()
