"""The guards, operations and results of transactions."""

from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from typing import Literal, Self, TypeVar

from ._proto import bramah_pb2 as pb
from ._sequencer import Sequencer, to_message
from ._values import AclNames, Deleted, Written, to_bytes, to_written
from .errors import GuardFailed, InvalidArgument

T = TypeVar("T")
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
    def set(
        path: str, contents: bytes | str, *, parents: bool = False, if_generation: int | None = None
    ) -> "Op":
        """Like `Client.set`."""
        write = pb.SetContents(
            path=path, contents=to_bytes(contents), parents=parents, if_generation=if_generation
        )
        return Op(pb.TxnOperation(set_contents=write))

    @staticmethod
    def mkdir(path: str, *, parents: bool = False) -> "Op":
        """Like `Client.mkdir`."""
        return Op(pb.TxnOperation(create_directory=pb.CreateDirectory(path=path, parents=parents)))

    @staticmethod
    def delete(path: str, *, if_generation: int | None = None) -> "Op":
        """Like `Client.delete`."""
        return Op(pb.TxnOperation(delete=pb.Delete(path=path, if_generation=if_generation)))

    @staticmethod
    def delete_tree(path: str) -> "Op":
        """Like `Client.delete_tree`."""
        return Op(pb.TxnOperation(delete_tree=pb.DeleteTree(path=path)))

    @staticmethod
    def increment(path: str, delta: int = 1, *, floor: int | None = None, ceiling: int | None = None) -> "Op":
        """Like `Counter.increment`."""
        add = pb.Increment(path=path, delta=delta, create=True, floor=floor, ceiling=ceiling)
        return Op(pb.TxnOperation(increment=add))

    @staticmethod
    def set_counter(path: str, value: int, *, if_value: int | None = None) -> "Op":
        """Like `Counter.set`."""
        reset = pb.ResetCounter(path=path, value=value, expect=if_value, create=if_value is None)
        return Op(pb.TxnOperation(reset_counter=reset))

    @staticmethod
    def set_acl(path: str, names: AclNames, *, if_generation: int | None = None) -> "Op":
        """Like `Client.set_acl`. Its outcome is the new ACL generation."""
        change = pb.SetAcl(path=path, names=pb.AclNames(**asdict(names)), if_generation=if_generation)
        return Op(pb.TxnOperation(set_acl=change))


@dataclass(frozen=True, slots=True)
class TxnResult:
    """Whether all guards held, and the result of each operation that ran. Its truth value is `held`.

    `revision` is the highest that an operation has reported, or 0 if none ran.
    """

    held: bool
    outcomes: tuple[Written | Deleted | int | None, ...]
    revision: int = field(default=0, compare=False, kw_only=True)

    def __bool__(self) -> bool:
        return self.held

    def check(self) -> Self:
        """Raises `GuardFailed` unless all guards held."""
        if not self.held:
            raise GuardFailed("a guard of the transaction did not hold, so `then` did not run")
        return self

    def written(self, index: int) -> Written:
        """Returns the outcome of `Op.set` or `Op.mkdir`. Raises `TypeError` for another operation."""
        return self._outcome(index, Written)

    def deleted(self, index: int) -> Deleted:
        """Returns the outcome of `Op.delete` or `Op.delete_tree`."""
        return self._outcome(index, Deleted)

    def value(self, index: int) -> int:
        """Returns the outcome of `Op.increment`, `Op.set_counter` or `Op.set_acl`."""
        return self._outcome(index, int)

    def _outcome(self, index: int, kind: type[T]) -> T:
        if not isinstance(outcome := self.outcomes[index], kind):
            raise TypeError(f"operation {index} has the outcome {outcome!r}, which is no {kind.__name__}")
        return outcome


def to_operation(when: Iterable[Guard], then: Iterable[Op], otherwise: Iterable[Op] = ()) -> pb.Operation:
    txn = pb.Txn(
        guards=[guard._message for guard in when],
        then=[op._message for op in then],
        otherwise=[op._message for op in otherwise],
    )
    return pb.Operation(txn=txn)


def to_result(outcome: pb.Outcome) -> TxnResult:
    parts = outcome.txn.outcomes
    revision = max((getattr(value, "revision", 0) for p in parts for _, value in p.ListFields()), default=0)
    return TxnResult(outcome.txn.held, tuple(map(_to_part, parts)), revision=revision)


def _to_part(outcome: pb.Outcome) -> Written | Deleted | int | None:
    match outcome.WhichOneof("outcome"):
        case "written":
            return to_written(outcome)
        case "deleted":
            return Deleted(outcome.deleted.revision)
        case "counter":
            return outcome.counter.value
        case "acl_set":
            return outcome.acl_set.generation
    return None
