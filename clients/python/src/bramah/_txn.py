"""The guards, operations and results of transactions."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from ._proto import bramah_pb2 as pb
from ._sequencer import Sequencer, to_message
from ._values import Deleted, Written, to_bytes, to_written
from .errors import InvalidArgument

_COMPARISONS = {
    "<": pb.CounterCompares.LESS,
    "<=": pb.CounterCompares.AT_MOST,
    "==": pb.CounterCompares.EQUAL,
    "!=": pb.CounterCompares.NOT_EQUAL,
    ">=": pb.CounterCompares.AT_LEAST,
    ">": pb.CounterCompares.GREATER,
}


@dataclass(frozen=True)
class Guard:
    """A condition of a transaction."""

    _message: pb.Guard

    @staticmethod
    def exists(path: str) -> "Guard":
        """The node exists."""
        return Guard(pb.Guard(exists=path))

    @staticmethod
    def absent(path: str) -> "Guard":
        """The node does not exist."""
        return Guard(pb.Guard(absent=path))

    @staticmethod
    def generation(path: str, generation: int) -> "Guard":
        """The node has this content generation. 0 means that it does not exist."""
        return Guard(pb.Guard(generation=pb.GenerationIs(path=path, generation=generation)))

    @staticmethod
    def held(sequencer: Sequencer) -> "Guard":
        """The lock is still held under this sequencer."""
        return Guard(pb.Guard(held=to_message(sequencer)))

    @staticmethod
    def counter(path: str, comparison: Literal["<", "<=", "==", "!=", ">=", ">"], value: int) -> "Guard":
        """The counter compares with `value` in this way."""
        if comparison not in _COMPARISONS:
            raise InvalidArgument(f"{comparison!r} is not a comparison: use one of {' '.join(_COMPARISONS)}")
        compares = pb.CounterCompares(path=path, comparison=_COMPARISONS[comparison], value=value)
        return Guard(pb.Guard(counter=compares))


@dataclass(frozen=True)
class Op:
    """An operation of a transaction."""

    _message: pb.TxnOperation

    @staticmethod
    def set(path: str, contents: bytes | str, *, parents: bool = False) -> "Op":
        """Like `Client.set`."""
        write = pb.SetContents(path=path, contents=to_bytes(contents), parents=parents)
        return Op(pb.TxnOperation(set_contents=write))

    @staticmethod
    def mkdir(path: str, *, parents: bool = False) -> "Op":
        """Like `Client.mkdir`."""
        return Op(pb.TxnOperation(create_directory=pb.CreateDirectory(path=path, parents=parents)))

    @staticmethod
    def delete(path: str) -> "Op":
        """Like `Client.delete`."""
        return Op(pb.TxnOperation(delete=pb.Delete(path=path)))

    @staticmethod
    def delete_tree(path: str) -> "Op":
        """Like `Client.delete_tree`."""
        return Op(pb.TxnOperation(delete_tree=pb.DeleteTree(path=path)))

    @staticmethod
    def increment(path: str, delta: int = 1) -> "Op":
        """Like `Counter.increment`."""
        return Op(pb.TxnOperation(increment=pb.Increment(path=path, delta=delta, create=True)))

    @staticmethod
    def set_counter(path: str, value: int) -> "Op":
        """Like `Counter.set`."""
        return Op(pb.TxnOperation(reset_counter=pb.ResetCounter(path=path, value=value, create=True)))


@dataclass(frozen=True, slots=True)
class TxnResult:
    """Whether all guards held, and the result of each operation that ran. Its truth value is `held`."""

    held: bool
    outcomes: tuple[Written | Deleted | int | None, ...]

    def __bool__(self) -> bool:
        return self.held


def to_operation(when: Iterable[Guard], then: Iterable[Op], otherwise: Iterable[Op] = ()) -> pb.Operation:
    txn = pb.Txn(
        guards=[guard._message for guard in when],
        then=[op._message for op in then],
        otherwise=[op._message for op in otherwise],
    )
    return pb.Operation(txn=txn)


def to_result(outcome: pb.Outcome) -> TxnResult:
    return TxnResult(outcome.txn.held, tuple(map(_to_part, outcome.txn.outcomes)))


def _to_part(outcome: pb.Outcome) -> Written | Deleted | int | None:
    match outcome.WhichOneof("outcome"):
        case "written":
            return to_written(outcome)
        case "deleted":
            return Deleted(outcome.deleted.revision)
        case "counter":
            return outcome.counter.value
    return None
