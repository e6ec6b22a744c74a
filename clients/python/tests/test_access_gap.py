"""A token or a right that fails for a while is an outage for what runs in the background."""

import threading

import pytest

import bramah
from bramah.testing import Cell
from support import PATIENCE, eventually


def test_an_election_a_file_and_a_registration_resume(bramah_cell, tmp_path):
    key, admin_token, token = (str(tmp_path / name) for name in ("key", "admin", "shop"))
    bramah_cell.run("token", "key", key)
    (tmp_path / "admin").write_text(bramah_cell.run("token", "create", "admin", "--key-file", key))
    leads = threading.Event()

    def lead(leadership):
        leads.set()
        leadership.wait_untrusted()
        leads.clear()

    with Cell(flags=["--token-key-file", key, "--bootstrap-admin", "admin", "--require-identity"]) as cell:

        def admin(words):
            return cell.run("--token-file", admin_token, f"--timeout={PATIENCE}s", *words.split())

        grant = f"acl grant shop --directory /shop --service shop --key-file {key} --out {token}"
        admin(grant)
        admin("set /shop/config old")
        with bramah.connect(cell.addresses, token_file=token, timeout=PATIENCE) as client:
            with pytest.raises(bramah.PermissionDenied):
                client.election("/other").run("a", lead)
            candidate = threading.Thread(target=client.election("/shop/leader").run, args=("a", lead))
            candidate.start()
            config = client.watch_file("/shop/config")
            registration = client.registry().register("shop", "a", bramah.Instance("127.0.0.1", 80))
            eventually(leads.is_set)

            admin("token revoke --principal shop")
            eventually(lambda: not leads.is_set() and isinstance(config.refusal, bramah.Unauthenticated))
            assert config.current.text == "old"
            admin("set /shop/config new")
            admin(grant)
            eventually(lambda: leads.is_set() and config.current.text == "new" and config.refusal is None)
            eventually(lambda: registration.state is bramah.EphemeralState.PRESENT)

            admin("acl revoke shop")
            eventually(
                lambda: all(it in admin("acl audit shop") for it in ("/shop/leader", "/services/shop"))
            )
            assert not leads.is_set()
            admin(grant)
            eventually(lambda: leads.is_set() and registration.state is bramah.EphemeralState.PRESENT)
        candidate.join()
