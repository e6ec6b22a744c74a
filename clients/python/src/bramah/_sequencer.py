"""Sequencers: the fencing tokens of locks (Chubby §2.4)."""

import re
import threading
from collections import OrderedDict
from dataclasses import asdict, dataclass, field

from ._proto import bramah_pb2 as pb
from ._values import canonical, split_cell
from .errors import InvalidArgument, SequencerInvalid


@dataclass(frozen=True, slots=True)
class Sequencer:
    """Identifies one acquisition of a lock. `str()` gives the text form, which all clients understand."""

    path: str
    instance: int
    generation: int
    shared: bool = False

    def __str__(self) -> str:
        return f"{self.path}#{'s' if self.shared else 'x'}{self.instance}.{self.generation}"

    def is_newer_than(self, other: "Sequencer") -> bool:
        """Orders two acquisitions of one lock, even if its file was deleted between them."""
        return (self.instance, self.generation) > (other.instance, other.generation)

    @staticmethod
    def parse(text: str) -> "Sequencer":
        """Parses the text form, such as `/jobs/backup#x12.3`."""
        found = re.fullmatch(r"(/.*)#([sx])([0-9]{1,20})\.([0-9]{1,20})", text)
        if not found or max(int(found[3]), int(found[4])) >= 1 << 64:
            raise InvalidArgument(f"{text[:200]!r} is not a sequencer, such as /jobs/backup#x12.3")
        return Sequencer(found[1], int(found[3]), int(found[4]), found[2] == "s")


@dataclass(frozen=True, slots=True)
class Elected:
    """The leader of an election, and the value that it has published.

    Order leaders by `sequencer`. Before cell version 6, the `term` starts again if the file is deleted.
    """

    term: int
    value: bytes
    session: int
    sequencer: Sequencer = field(default=Sequencer("", 0, 0), compare=False, kw_only=True)


def to_message(sequencer: Sequencer) -> pb.Sequencer:
    return pb.Sequencer(**asdict(sequencer))


class SequencerCheck:
    """Lets a server refuse former lock holders without asking the cell.

    It remembers the `limit` most recently used locks. `/a` and `/ls/<cell>/a` are one lock. Without `cell`,
    that holds for the first cell that a sequencer of the lock names.
    """

    def __init__(self, *, limit: int = 10_000, cell: str = "local") -> None:
        if limit < 1:
            raise InvalidArgument(f"limit is {limit}; it must be at least 1")
        self._limit = limit
        self._cell = cell
        # For each lock also the cell that its short name stands for.
        self._newest: OrderedDict[str, tuple[Sequencer, str]] = OrderedDict()
        self._mutex = threading.Lock()

    def admit(self, sequencer: Sequencer) -> None:
        """Raises `SequencerInvalid` if a newer sequencer of the same lock was admitted before."""
        with self._mutex:
            path, cell = self._lock_of(sequencer)
            newest, _ = self._newest.get(path, (sequencer, ""))
            if newest.is_newer_than(sequencer):
                raise SequencerInvalid(f"{sequencer} is older than {newest}: refuse its request")
            self._newest[path] = sequencer, cell
            self._newest.move_to_end(path)
            if len(self._newest) > self._limit:
                self._newest.popitem(last=False)

    def _lock_of(self, sequencer: Sequencer) -> tuple[str, str]:
        full = canonical(sequencer.path, self._cell)
        named, short = split_cell(full)
        _, first = self._newest.get(short, (sequencer, ""))
        if named and (self._cell != "local" or full in self._newest or first not in ("", named)):
            return full, ""
        return short, named or first
