"""Which replica to try next and when, and what went wrong at each."""

import random
from collections import deque
from collections.abc import Container, Sequence
from math import inf

from .._proto import bramah_pb2 as pb
from ..errors import Error

_MAX_MEMBERS = 64
_LEADERLESS_PATIENCE = 1.0
_MAX_BACKOFF = 0.5


class Addresses:
    def __init__(self, given: list[str], *, fixed: bool = False) -> None:
        self._given = set(given)
        self._fixed = fixed
        # The random order spreads clients over the replicas.
        self._order = deque(_jitter.sample(sorted(self._given), len(self._given)))
        self._errors: dict[str, Error] = {}
        self._refusals: dict[str, Error] = {}
        self._failures = 0
        # The addresses that have failed since the last stream was opened, with the latest last.
        self._failed: list[str] = []
        self._not_before = -inf
        self._leaderless_since = inf
        self.current: str | None = None

    def __len__(self) -> int:
        return len(self._order)

    @property
    def failed_rounds(self) -> int:
        return self._failures // len(self._order)

    def attempt_at(self, unserved_at: float) -> float:
        """From `unserved_at` on, the current replica reaches no leader, whatever it reports."""
        if self.current is None:
            return self._not_before
        return max(self._not_before, min(unserved_at, self._leaderless_since + _LEADERLESS_PATIENCE))

    @property
    def knows_leader(self) -> bool:
        return self.current is not None and self._leaderless_since == inf

    @property
    def all_refuse(self) -> bool:
        return all(address in self._refusals for address in self._order)

    @property
    def refusal(self) -> Error | None:
        return next(iter(self._refusals.values()), None)

    def candidates(self, busy: Container[str]) -> list[str]:
        """Returns the addresses that may be tried, the best first. `busy` are being tried already."""
        others = [address for address in self._order if address != self.current] or self._order
        rank = {address: index for index, address in enumerate(self._failed)}
        return sorted((a for a in others if a not in busy), key=lambda address: rank.get(address, -1))

    def next(self, busy: Container[str] = ()) -> str:
        address = self.candidates(busy)[0]
        self._order.remove(address)
        self._order.append(address)
        return address

    def connected(self, address: str, now: float) -> None:
        self.current, self._failures, self._leaderless_since = address, 0, inf
        # A replica that ends each stream at once must not cause a busy loop.
        self._not_before = now + 0.1
        self._errors.clear()
        self._failed.clear()
        self.forget_refusals()

    def forget_refusals(self) -> None:
        self._refusals.clear()

    def disconnected(self, error: Error | None) -> None:
        if self.current and error:
            self._note(self.current, error)
        self.current = None

    def _note(self, address: str, error: Error) -> None:
        self._errors[address] = error
        self._failed = [*(other for other in self._failed if other != address), address]

    def failed(self, address: str, error: Error, now: float, *, refused: bool) -> None:
        self._note(address, error)
        self._refusals.pop(address, None)
        if refused:
            self._refusals[address] = error
        self._failures += 1
        pause = _MAX_BACKOFF if self.current else 0.0
        if self._failures % len(self._order) == 0:
            pause = max(pause, backoff(self.failed_rounds, _MAX_BACKOFF))
        self._not_before = now + max(pause, error.retry_after)

    def learn_leader(self, leader: pb.Leader, now: float) -> None:
        self._leaderless_since = inf if leader.replica else min(self._leaderless_since, now)

    def add(self, addresses: Sequence[str]) -> None:
        """They count until the cell names its members again."""
        self._order.extend(a for a in dict.fromkeys(addresses) if a not in self._order)

    def learn_members(self, members: Sequence[pb.Member]) -> None:
        if members and not self._fixed:
            known = self._given | {m.client_address for m in members[:_MAX_MEMBERS] if m.client_address}
            self._order = deque([*(a for a in self._order if a in known), *known.difference(self._order)])

    def describe(self) -> str:
        """Says what is wrong with the cell, and what to do."""
        if self.current:
            state = "is slow" if self.knows_leader else "knows no leader"
            return f"the replica at {self.current} {state}: check the cell with `bramah status`"
        errors = "; ".join(f"{a}: {self._errors.get(a, 'no reply yet')}" for a in sorted(self._order))
        return errors if self._refusals else f"{errors}; check the addresses, and that the cell is running"


_jitter = random.SystemRandom()  # The application may have seeded the default generator.


def backoff(tries: int, longest: float) -> float:
    return min(0.01 * (1 << min(tries, 16)), longest) * _jitter.uniform(0.5, 1)
