"""Finds where two answers differ, and lists the differences that are intended."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from calls import MIXED
from server import Answer, Call

ABSENT = "<absent>"

# What programs may look for in a refusal.
PHRASES = [
    "^invalid session",
    "^Invalid Session TTL '.*', must be between",
    "Session id '.*' not found",
    "No path to datacenter",
    "too many operations",
    "Missing (key|service) name",
    "^Request decode failed",
]


@dataclass(frozen=True)
class Difference:
    call: Call
    path: tuple[str, ...]
    """Fields, and the names of rows."""
    consul: Any
    bramah: Any

    @property
    def place(self) -> str:
        return f"{self.call.kind} {'.'.join(self.path)}"


def has_same_phrases(consul: Any, bramah: Any) -> bool:
    if not (isinstance(consul, str) and isinstance(bramah, str) and bramah):
        return False
    return all(re.search(phrase, bramah) for phrase in PHRASES if re.search(phrase, consul))


# The reason, a pattern for the place, and a test of Consul's value and Bramah's.
INTENDED: list[tuple[str, str, Callable[[Any, Any], bool]]] = [
    ("a plain put keeps the LockIndex", rf"/{MIXED}\].*LockIndex$", lambda c, b: b != ABSENT and b > c),
    ("all reads have an index that follows their changes", " index$", lambda _, b: b == "sound"),
    ("the agent's checks have indexes", "^GET agent/.*Index$", lambda c, b: (c, b) == (0, "<index>")),
    (
        "agent/health shows checks as agent/checks does, not with blank fields",
        r"^GET agent/health/.*\.(Type|Definition\.\w+)$",
        lambda c, b: (not c or c == "0s") and b in (ABSENT, "ttl", "maintenance"),
    ),
    (
        "of two unavailable instances, Consul names the status of either",
        "^GET agent/health/service/name/ body$",
        lambda c, b: sorted(map(str, (c, b))) == ["critical", "maintenance"],
    ),
    ("a field of newer versions", "ServiceSocketPath$", lambda c, b: (c, b) == (ABSENT, "")),
    ("a field of newer versions", r"^GET agent/.*\.Datacenter$", lambda c, b: (c, b) == (ABSENT, "dc1")),
    (
        "an empty list or map in the catalog is not null",
        "(Meta|Tags|Addresses|Services)$",
        lambda c, b: c is None and b in ([], {}),
    ),
    ("there is no segment", r"\.consul-network-segment$", lambda _, b: b == ABSENT),
    ("refusals have their own words, apart from PHRASES", " refusal$", has_same_phrases),
    (
        "a caller's mistake gets 400 or 404 for 500",
        "^PUT (agent|catalog|kv)/.* status$",
        lambda c, b: c["status"] == 500 and b["status"] in (400, 404),
    ),
    (
        "removing an unknown id gets 404, as in newer versions",
        "^PUT agent/.*/deregister/ status$",
        lambda c, b: (c["status"], b["status"]) == (200, 404),
    ),
    (
        "a transaction that only reads has the facts of its query only in the headers",
        r"^PUT txn body\.(Index|LastContact|KnownLeader|ConsistencyLevel)$",
        lambda _, b: b == ABSENT,
    ),
    ("a name with addresses is never an alias", "^DNS .*AAAA.* CNAME ", lambda _, b: b == ABSENT),
    ("DNS has no TXT records", "^DNS .* TXT ", lambda _, b: b == ABSENT),
    ("each empty DNS answer has an SOA record", "^DNS .* authority.* SOA ", lambda c, _: c == ABSENT),
]


def why_intended(it: Difference) -> str | None:
    found = (
        why for why, place, holds in INTENDED if re.search(place, it.place) and holds(it.consul, it.bramah)
    )
    return next(found, None)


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
