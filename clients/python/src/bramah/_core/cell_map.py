"""What one cell knows of the others: their addresses, and the directories that it shares with them."""

from dataclasses import dataclass, field

from .._values import in_cell
from ..errors import Internal

MAP_PATH = "/ls/_map"


@dataclass(frozen=True)
class KnownCell:
    name: str
    history: str
    addresses: str = ""


@dataclass(frozen=True)
class Mount:
    state: str
    home: str
    cells: list[str]
    path: str
    digest: int

    def owner(self, path: str) -> str:
        child = path[len(self.path) + 1 :].partition("/")[0]
        return self.cells[hash_of(child) % len(self.cells) if child else 0]


@dataclass
class CellMap:
    """An empty one stands for a map that was not read yet."""

    name: str = ""
    history: str = ""
    cells: dict[str, KnownCell] = field(default_factory=dict)
    mounts: list[Mount] = field(default_factory=list)

    def mount_at(self, path: str) -> Mount | None:
        around = (mount for mount in self.mounts if _within(mount.path, path))
        return min(around, key=lambda mount: mount.state == "removed", default=None)

    def mounts_within(self, path: str) -> list[Mount]:
        return [mount for mount in self.mounts if mount.state != "removed" and _within(path, mount.path)]

    def part(self, path: str) -> str:
        """Returns the name that asks a cell for its own part of a path."""
        digest = 0
        for mount in self.mounts_within(path):
            digest ^= mount.digest
        return in_cell(f"_part.{digest:x}", path)


def parse_map(text: bytes) -> CellMap:
    found = CellMap()
    for raw in text.splitlines():  # As a str, it would also be split at characters that paths may contain.
        line = raw.decode(errors="replace")
        match line.split(" ", 4):
            case ["self", name, history]:
                found.name, found.history = name, history
            case ["cell", name, history, addresses]:
                found.cells[name] = KnownCell(name, history, addresses)
            case ["mount", state, home, cells, path]:
                found.mounts.append(Mount(state, home, cells.split(","), path, hash_of(line + "\n")))
            case _:
                raise Internal(f"cannot read {line[:200]!r} in the map of the cell: upgrade this client")
    return found


def hash_of(text: str) -> int:
    value = 0xCBF29CE484222325
    for byte in text.encode():
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return (value ^ value >> 32) * 0x9E3779B97F4A7C15 % 2**64 >> 32


def _within(root: str, path: str) -> bool:
    return root in ("/", path) or (bool(root) and path.startswith(root + "/"))
