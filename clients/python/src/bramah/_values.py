"""The values that calls and watches return, and their conversion from messages."""

import enum
from dataclasses import dataclass, field

from ._proto import bramah_pb2 as pb


class Kind(enum.Enum):
    """The kind of a node. `UNKNOWN` is a kind that is newer than this client."""

    UNKNOWN = pb.KIND_UNSPECIFIED
    DIRECTORY = pb.KIND_DIRECTORY
    FILE = pb.KIND_FILE
    COUNTER = pb.KIND_COUNTER

    @classmethod
    def _missing_(cls, value: object) -> "Kind":
        return cls.UNKNOWN


@dataclass(frozen=True, slots=True)
class AclNames:
    """For each right, the file in `/acl` that lists who has it. An empty name allows everybody."""

    read: str = ""
    write: str = ""
    change_acl: str = ""


@dataclass(frozen=True, slots=True)
class Stat:
    """The metadata of a node. `instance` is greater than that of any earlier node with the same path."""

    kind: Kind
    instance: int
    content_generation: int
    lock_generation: int
    acl_generation: int
    checksum: int
    length: int
    children: int
    created_revision: int
    modified_revision: int
    ephemeral: bool
    acl: AclNames


@dataclass(frozen=True, slots=True)
class File:
    """The contents and metadata of a file at one revision."""

    contents: bytes
    stat: Stat

    @property
    def text(self) -> str:
        """The contents, decoded as UTF-8."""
        return self.contents.decode()


@dataclass(frozen=True, slots=True)
class DirectoryEntry:
    """A child of a directory."""

    name: str
    stat: Stat


@dataclass(frozen=True, slots=True)
class Listing:
    """The children of a directory at `revision`, after which a watch can start.

    A directory that is spread over several cells has no common revision, so it has 0.
    """

    entries: list[DirectoryEntry]
    revision: int


@dataclass(frozen=True, slots=True)
class CounterValue:
    """The value of a counter, and the revision that last changed it."""

    value: int
    revision: int


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a write: the node's new content generation, and the cell's revision."""

    generation: int
    revision: int
    created: bool


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of a deletion."""

    revision: int


class EventKind(enum.Enum):
    """What happened to a node. A watch reports the `LOCK_` kinds only on request."""

    CREATED = pb.Event.CREATED
    CONTENTS_MODIFIED = pb.Event.CONTENTS_MODIFIED
    COUNTER_CHANGED = pb.Event.COUNTER_CHANGED
    DELETED = pb.Event.DELETED
    ACL_CHANGED = pb.Event.ACL_CHANGED
    LOCK_ACQUIRED = pb.Event.LOCK_ACQUIRED
    LOCK_WANTED = pb.Event.LOCK_WANTED
    LOCK_RELEASED = pb.Event.LOCK_RELEASED
    LOCK_LOST = pb.Event.LOCK_LOST


@dataclass(frozen=True, slots=True)
class Event:
    """A change of a node. All changes of one transaction have the same revision.

    `generation` is that of the contents, the ACL or the lock, depending on `kind`. `value` is set with
    `COUNTER_CHANGED`, `node` with `CREATED`, and `session` and `shared` with the `LOCK_` kinds.
    """

    revision: int
    path: str
    kind: EventKind
    generation: int
    value: int
    node: Kind
    session: int
    shared: bool


class GapReason(enum.Enum):
    """Why events may be missing.

    - `TOO_OLD`: the cell no longer has them, because the client was away or read too slowly.
    - `NEW_HISTORY`: the cell was founded again, restored or recovered. Forget all earlier revisions.
    - `WENT_BACK`: the cell has lost a revision that the watch knew, as after a rollback. It may have reached
      that number again. Forget all earlier revisions.
    - `MOUNT_CHANGED`: other cells own the path now, or a watch that spans cells cannot start in the past.
    """

    TOO_OLD = "too_old"
    NEW_HISTORY = "new_history"
    WENT_BACK = "went_back"
    MOUNT_CHANGED = "mount_changed"


@dataclass(frozen=True, slots=True)
class Gap:
    """Events up to `revision` may be missing, so read the watched nodes again. Later events follow."""

    revision: int
    reason: GapReason = field(default=GapReason.TOO_OLD, compare=False, kw_only=True)


class SessionState(enum.Enum):
    """What the client knows of its session. In `JEOPARDY` the lease has run out, and calls wait."""

    HEALTHY = "healthy"
    JEOPARDY = "jeopardy"
    EXPIRED = "expired"


@dataclass(frozen=True, slots=True)
class SessionEvent:
    """A session has entered a state. `HEALTHY` after `JEOPARDY` means that nothing was lost."""

    state: SessionState
    session: int
    reason: str = ""


class LockStatus(enum.Enum):
    """What the client knows of a lock. `IN_JEOPARDY` may return to `HELD`; `LOST` includes released."""

    HELD = "held"
    IN_JEOPARDY = "in_jeopardy"
    LOST = "lost"


@dataclass(frozen=True, slots=True)
class Item:
    """An item that was taken from a queue."""

    number: int
    contents: bytes

    @property
    def text(self) -> str:
        """The contents, decoded as UTF-8."""
        return self.contents.decode()


class EphemeralState(enum.Enum):
    """The state of an ephemeral file or a registration.

    While it is `AWAY`, the client tries to restore it. Another process has deleted it if it is `REMOVED`,
    and taken it over if it is `REPLACED`. `REFUSED` means that the cell rejects its contents.
    """

    PRESENT = "present"
    AWAY = "away"
    REMOVED = "removed"
    REPLACED = "replaced"
    REFUSED = "refused"
    CLOSED = "closed"


def to_bytes(contents: bytes | str) -> bytes:
    if isinstance(contents, str):
        return contents.encode()
    # Protobuf would take None for an empty file, and bytes() would take a number for a length.
    if not isinstance(contents, bytes | bytearray | memoryview):
        raise TypeError(f"contents must be bytes or str, not {type(contents).__name__}")
    return bytes(contents)


def to_stat(stat: pb.Stat) -> Stat:
    return Stat(
        Kind(stat.kind),
        stat.instance,
        stat.content_generation,
        stat.lock_generation,
        stat.acl_generation,
        stat.checksum,
        stat.length,
        stat.children,
        stat.created_revision,
        stat.modified_revision,
        stat.ephemeral,
        AclNames(stat.acl.read, stat.acl.write, stat.acl.change_acl),
    )


def to_file(outcome: pb.Outcome) -> File:
    return File(outcome.contents.contents, to_stat(outcome.contents.stat))


def to_written(outcome: pb.Outcome) -> Written:
    return Written(outcome.written.generation, outcome.written.revision, outcome.written.created)


def to_event(event: pb.Event) -> Event | None:
    """Returns None for a kind that is newer than this client."""
    try:
        kind = EventKind(event.kind)
    except ValueError:
        return None
    return Event(
        event.revision,
        event.path,
        kind,
        event.generation,
        event.value,
        Kind(event.node),
        event.session,
        event.shared,
    )


def canonical(path: str, cell: str) -> str:
    """Returns the path without the prefix that names the cell."""
    named, rest = split_cell(path)
    return rest if named in ("local", cell) else path


def split_cell(path: str) -> tuple[str, str]:
    """Returns the cell that a path names, or "", and the path within that cell."""
    if not path.startswith("/ls/") or path[4:5] in ("", "/", "_"):
        return "", path
    cell, _, rest = path[4:].partition("/")
    return cell, f"/{rest}"


def in_cell(cell: str, path: str) -> str:
    """The inverse of `split_cell`."""
    return f"/ls/{cell}{'' if path == '/' else path}" if cell else path
