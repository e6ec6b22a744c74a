"""The renewal vectors that all clients share. `clients/README.md` describes their format."""

import json
from math import inf
from typing import Any

import pytest

from bramah._core.lease import Lease
from support import ROOT

CASES = json.loads((ROOT.parent / "renewal.json").read_text())


def feed(lease: Lease, step: dict[str, Any], now: float) -> None:
    match step["input"]:
        case "opened":
            lease.opened(now - (step["at"] - step["sent"]) / 1000, step["lease"] / 1000, now)
        case "lease":
            lease.granted(step["lease"] / 1000)
        case "closed" | "failed" | "heard":
            getattr(lease, step["input"])()
        case "busy" | "idle":
            lease.is_busy = step["input"] == "busy"
        case "upload":
            lease.uploaded(step["bytes"], now)
        case other:
            assert other == "tick"


def milliseconds(seconds: float) -> int | None:
    return None if seconds == inf else round(seconds * 1000)


@pytest.mark.parametrize("steps", [case["steps"] for case in CASES], ids=[case["name"] for case in CASES])
def test_the_vector(steps: list[dict[str, Any]]) -> None:
    lease = Lease()
    for number, step in enumerate(steps, 1):
        now = step["at"] / 1000 + number * 1e-9  # A rounding error must not make a step too early.
        feed(lease, step, now)
        action = lease.step(now)
        assert step == step | {
            "valid_until": milliseconds(max(lease.valid_until, 0)),
            "wake": milliseconds(lease.next_step_at(now)),
        }
        assert (action.name.lower() if action else None) == step.get("action"), step
        assert (now >= lease.search_at) == step.get("search", False), step
