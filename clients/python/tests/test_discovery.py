"""Ephemeral files and the registry."""

import dataclasses
from typing import Any

import pytest

import bramah
from bramah import Client, EphemeralState, Instance, Op
from bramah.testing import Cell
from support import PATIENCE, Relay, eventually

WEB = Instance("::1", 80, weight=0, zone="west", tags=["v2"], metadata={"city": "Köln"})


def test_an_ephemeral_file_returns_after_a_deletion(client: Client, path: str) -> None:
    with client.ephemeral(path, "a") as file:
        file.set("b")
        with pytest.raises(bramah.TooLarge):
            file.set(bytes(1 << 20))
        client.delete(path)
        eventually(lambda: client.exists(path))
        assert client.get(path).text == "b"
    assert (client.exists(path), file.state) == (False, EphemeralState.CLOSED)


def test_an_ephemeral_file_yields_while_a_successor_lives(cell: Cell, client: Client, path: str) -> None:
    file = client.ephemeral(path, "old")
    with cell.connect() as successor:
        successor.ephemeral(path, "new")
        eventually(lambda: file.state is EphemeralState.REPLACED)
        assert client.get(path).text == "new"
    eventually(lambda: file.state is EphemeralState.PRESENT)
    assert client.get(path).text == "old"


def test_a_dead_predecessor_does_not_keep_the_file(
    client: Client, remote: Client, relay: Relay, path: str
) -> None:
    remote.ephemeral(path, "old")
    relay.lose_replies()
    client.ephemeral(path, "new").close()
    assert not client.exists(path)


def test_a_live_file_need_not_be_taken_over(client: Client, path: str) -> None:
    with client.ephemeral(path, "first", take_over=False) as first:
        with pytest.raises(bramah.AlreadyExists):
            client.ephemeral(path, "second", take_over=False)
        assert (client.get(path).text, first.wait_ended(timeout=0)) == ("first", False)


def test_a_permanent_file_is_not_taken_over(client: Client, path: str) -> None:
    client.set(path, "keep")
    with pytest.raises(bramah.AlreadyExists):
        client.ephemeral(path)
    assert client.get(path).text == "keep"


def test_a_follower_sees_instances_come_change_and_go(client: Client) -> None:
    registry, sick = client.registry(), dataclasses.replace(WEB, health=bramah.Health.CRITICAL)
    with registry.follow("shop") as follower:
        assert follower.next() == {}
        with registry.register("shop", "a", WEB) as first:
            follower.next(timeout=PATIENCE).clear()
            registry.register("shop", "b", WEB)
            assert follower.next(timeout=PATIENCE) == {"a": WEB, "b": WEB}
            first.update(sick)
            assert follower.next(timeout=PATIENCE) == {"a": sick, "b": WEB}
        assert follower.next(timeout=PATIENCE) == registry.lookup("shop") == {"b": WEB}
    assert "shop" in registry.services()
    assert WEB.authority == "[::1]:80"


def test_a_removed_or_replaced_registration_stays_away(client: Client) -> None:
    old, new = (client.registry().register("mail", "a", WEB) for _ in range(2))
    eventually(lambda: old.state is EphemeralState.REPLACED)
    old.close()
    client.delete("/services/mail/a")
    assert new.wait_ended(timeout=PATIENCE)
    assert new.state is EphemeralState.REMOVED
    with pytest.raises(bramah.NodeDeleted):
        new.update(WEB)


def test_an_overwritten_registration_comes_back(client: Client) -> None:
    with client.registry().register("overwritten", "a", WEB):
        client.set("/services/overwritten/a", '{"address":"localhost","port":2}')
        eventually(lambda: client.registry().lookup("overwritten") == {"a": WEB})


def test_invalid_files_are_left_out(client: Client) -> None:
    files = ['{"address":"a","port":1,"newer":1}', "", "7", '["port"]', "[" * 9000, '{"address":1,"port":1}']
    client.mkdir("/services/junk/folder", parents=True)
    client.txn(then=[Op.set(f"/services/junk/{number}", text) for number, text in enumerate(files)])
    assert client.registry().lookup("junk") == {"0": Instance("a", 1)}
    with pytest.raises(bramah.InvalidArgument, match="a-z"):
        client.registry().lookup("No_Label")


@pytest.mark.parametrize(
    "change",
    [
        {"address": "10.0.0.256"},
        {"port": 0},
        {"port": "80"},
        {"weight": 65536},
        {"zone": "a-"},
        {"tags": "v2"},
        {"metadata": {"a=": ""}},
        {"metadata": {"a": "\n"}},
        {"health": "fine"},
    ],
)
def test_an_invalid_instance_names_the_field(change: dict[str, Any]) -> None:
    with pytest.raises(bramah.InvalidArgument, match=next(iter(change))):
        dataclasses.replace(WEB, **change)


def test_an_operator_drains_an_instance(client: Client) -> None:
    registry, own = client.registry(), Instance("localhost", 1, weight=2, tags=["a.b=c"])
    drained, marker = (
        {"Vault:8200": dataclasses.replace(own, weight=0)},
        "/services/vault/.drained.Vault:8200",
    )
    with registry.register("vault", "Vault:8200", own), registry.follow("vault") as follower:
        assert follower.next() == {"Vault:8200": own}
        client.set(marker, "")
        assert follower.next(timeout=PATIENCE) == registry.lookup("vault") == drained
        client.delete(marker)
        assert follower.next(timeout=PATIENCE) == {"Vault:8200": own}
