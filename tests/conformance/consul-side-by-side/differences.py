"""Finds where two answers differ, and lists the differences that are intended."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from calls import MIXED
from server import Answer, Call

ABSENT = "<absent>"


@dataclass(frozen=True)
class Difference:
    call: Call
    path: tuple[str, ...]
    """Fields, and the names of rows."""
    consul: Any
    bramah: Any


def why_intended(it: Difference) -> str | None:
    match it.path, it.consul, it.bramah:
        case (*_, key, "LockIndex") | (*_, key, "KV", "LockIndex"), int(reset), int(kept) if (
            MIXED in key and kept > reset
        ):
            return "a plain put keeps the LockIndex"
        case ("index",), str(), "sound":
            return "an index never falls, and grows with each change"
    return None


def name_of(row: Any) -> str:
    if not isinstance(row, dict):
        return str(row)
    fields = ("KV", "Key", "OpIndex", "CheckID", "ServiceID", "Service", "Node", "ID")
    return " ".join(filter(None, (name_of(row.get(field, "")) for field in fields)))


def by_name(call: Call, rows: list[Any]) -> dict[str, Any]:
    """Only keys have a promised order."""
    named: dict[str, Any] = {}
    for place, row in enumerate(rows):
        name = f"[{name_of(row)}]"
        named[f"[{place}]{name}" if call.route in ("kv/", "txn") or name in named else name] = row
    return named


def within(call: Call, path: tuple[str, ...], consul: Any, bramah: Any) -> Iterator[Difference]:
    if isinstance(consul, list) and isinstance(bramah, list) and not path[-1].endswith("Tags"):
        consul, bramah = by_name(call, consul), by_name(call, bramah)
    if isinstance(consul, dict) and isinstance(bramah, dict):
        for name in consul | bramah:
            yield from within(call, (*path, name), consul.get(name, ABSENT), bramah.get(name, ABSENT))
    elif consul != bramah or type(consul) is not type(bramah):
        yield Difference(call, path, consul, bramah)


def between(call: Call, consul: Answer, bramah: Answer) -> list[Difference]:
    if consul["status"] != bramah["status"]:
        return [Difference(call, ("status",), consul, bramah)]
    return list(within(call, (), consul, bramah))
