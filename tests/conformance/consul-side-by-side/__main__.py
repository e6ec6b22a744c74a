"""Sends the same random calls to Consul and to Bramah, and compares the answers. It ERASES the data of both.

Each round begins with empty servers. After each write, their contents are compared too. If those differ,
the round ends, because all later answers would. The summary has the shortest example of each kind.
"""

import argparse
import json
import re
import sys
import time
from collections import Counter

from calls import NODES, Calls
from differences import Difference, between, why_intended
from server import Call, Server

TOPICS = ["keys", "agent", "catalog", "all"]
CALLS_IN_A_ROUND = 60

KEYS = [Call("GET", "kv/", "?recurse"), Call("GET", "session/list")]
EVERYTHING = [
    Call("GET", "agent/services"),
    Call("GET", "agent/checks"),
    Call("GET", "health/state/", "any"),
    *(Call("GET", "catalog/node/", node) for node in ["<node>", *NODES]),
    *KEYS,
]


class Comparison:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.consul = Server(options.consul, options.dns and options.dns[0])
        self.bramah = Server(options.bramah, options.dns and options.dns[1])
        self.made: Counter[str] = Counter()
        self.intended: Counter[str] = Counter()
        self.examples: dict[tuple[str, str], list[list[str]]] = {}

    def ask(self, call: Call, calls: Calls) -> list[Difference]:
        consul, bramah = self.consul.ask(call), self.bramah.ask(call)
        if call in EVERYTHING:
            calls.state[call.route] = consul["body"]
        found = between(call, consul, bramah)
        self.intended.update(set(filter(None, map(why_intended, found))))
        ignored = self.options.ignore
        return [it for it in found if not (why_intended(it) or re.search(ignored, " ".join(kind_of(it))))]

    def settle(self, reads: list[Call], calls: Calls) -> list[Difference]:
        """Waits for equal contents: Consul syncs its catalog, and Bramah ends sessions, in the background."""
        deadline = time.monotonic() + self.options.patience
        while True:
            found = [it for read in reads for it in self.ask(read, calls)]
            # A wrong index shows only once.
            if not found or time.monotonic() > deadline or any(it.path == ("index",) for it in found):
                return found
            time.sleep(0.1)

    def round(self, seed: int) -> None:
        self.consul.erase()
        self.bramah.erase()
        calls, story = Calls(seed, self.consul.version), [f"with --seed {seed} --rounds 1:"]
        apart = self.settle(EVERYTHING, calls)
        for _ in range(CALLS_IN_A_ROUND):
            if apart:
                break
            call = calls.next(TOPICS[seed % len(TOPICS)], bool(self.options.dns))
            self.made[call.kind] += 1
            self.note(story, self.ask(call, calls))
            if call.method in ("PUT", "DELETE"):
                story.append(str(call))
                apart = self.settle(
                    EVERYTHING if call.route.startswith(("agent", "catalog")) else KEYS, calls
                )
        self.note(story, apart)

    def note(self, story: list[str], found: list[Difference]) -> None:
        for kind, it in {kind_of(it): it for it in found}.items():
            answers = [f"  Consul: {json.dumps(it.consul):.600}", f"  Bramah: {json.dumps(it.bramah):.600}"]
            example = [*story, f"{it.call} differs in {'.'.join(it.path)}", *answers]
            self.examples.setdefault(kind, []).append(example)

    def summarise(self) -> None:
        for call in sorted(self.made.keys() - {call for call, _ in self.examples}):
            print(f"PASS {call} ({self.made[call]} calls)")
        for reason, count in self.intended.most_common():
            print(f"intended, in {count} answers: {reason}")
        for (call, field), examples in sorted(self.examples.items()):
            print(f"FAIL {call} {field} ({len(examples)} times)", *min(examples, key=len), sep="\n    ")
        print(f"NOTE {self.made.total()} random calls, {len(self.examples)} kinds of difference")


def kind_of(it: Difference) -> tuple[str, str]:
    """The call and the place, without the names of rows. Refusals are told apart by their first words."""
    place = ".".join(
        [it.path[0], *(part if re.fullmatch("[A-Z][A-Za-z]+", part) else "*" for part in it.path[1:])]
    )
    if place == "status":
        place += f" {it.bramah['status']} for {it.consul['status']}"
    elif place == "refusal":
        place += f" {it.consul[:16]!r}"
    return it.call.kind, place


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("consul", help="the URL of a lone Consul server")
    parser.add_argument("bramah", help="the URL of a replica, or of another lone Consul server")
    parser.add_argument("--dns", nargs=2, metavar="HOST:PORT", help="their DNS servers, in the same order")
    parser.add_argument("--seed", type=int, default=1, help="of the first round; each round takes the next")
    parser.add_argument("--rounds", type=int, default=40)
    parser.add_argument("--patience", type=float, default=5, help="seconds to wait for equal contents")
    parser.add_argument(
        "--ignore", default="^$", metavar="REGEX", help="kinds to pass over, to see what they hide"
    )
    options = parser.parse_args()
    comparison = Comparison(options)
    try:
        for seed in range(options.seed, options.seed + options.rounds):
            comparison.round(seed)
    finally:
        comparison.summarise()
    return 1 if comparison.examples else 0


if __name__ == "__main__":
    sys.exit(main())
