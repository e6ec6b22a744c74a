"""A service instance, stored as JSON in `/services/<service>/<id>`. The limits are those of all readers."""

import enum
import ipaddress
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields

from .errors import InvalidArgument

ROOT = "/services"
DRAINED = ".drained."
"""While a file with this prefix and an id exists, an operator has drained the instance."""
_MAX_BYTES = 16 << 10
_MAX_ENTRIES = 64


class Health(enum.StrEnum):
    """The health of an instance. A `CRITICAL` instance should get no calls."""

    PASSING = "passing"
    WARNING = "warning"
    CRITICAL = "critical"


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance of a service. A `weight` of 0 drains it. The zone is a DNS label."""

    address: str
    port: int
    weight: int = 1
    zone: str | None = None
    tags: Sequence[str] = ()
    metadata: Mapping[str, str] = field(default_factory=dict, hash=False)
    health: Health = Health.PASSING

    def __post_init__(self) -> None:
        _require(_is_host(self.address), "address", self.address, "an IP address or a lower-case host name")
        for what, number, least in (("port", self.port, 1), ("weight", self.weight, 0)):
            _require(type(number) is int and least <= number <= 65535, what, number, f"{least} to 65535")
        if self.zone is not None:
            check_name("zone", self.zone)
        is_list = isinstance(self.tags, Sequence) and not isinstance(self.tags, str)
        _require(is_list and len(self.tags) <= _MAX_ENTRIES, "tags", self.tags, "a list of up to 64 names")
        _require(self.health in list(Health), "health", self.health, "passing, warning or critical")
        _check_metadata(self.metadata)
        object.__setattr__(self, "tags", tuple(_check_tag(tag) for tag in self.tags))
        object.__setattr__(self, "metadata", dict(self.metadata))
        object.__setattr__(self, "health", Health(self.health))

    @property
    def authority(self) -> str:
        """`address:port`, with an IPv6 address in brackets."""
        return f"[{self.address}]:{self.port}" if ":" in self.address else f"{self.address}:{self.port}"


_FIELDS = [entry.name for entry in fields(Instance)]


def encode(instance: Instance) -> bytes:
    values = {name: value for name in _FIELDS if (value := getattr(instance, name)) not in (None, (), {})}
    return _check_size(json.dumps(values, ensure_ascii=False, separators=(",", ":")).encode())


def decode(contents: bytes) -> Instance:
    try:
        values = json.loads(_check_size(contents).decode())
        return Instance(**{name: values[name] for name in _FIELDS if name in values})
    except (ValueError, TypeError, RecursionError) as error:
        raise InvalidArgument(f"the file does not describe an instance: {error}") from None


def service_path(service: str) -> str:
    return f"{ROOT}/{check_name('service', service)}"


def instance_path(service: str, instance_id: str) -> str:
    _require(is_id(instance_id), "instance id", instance_id, "1 to 200 ASCII letters, digits and -_.:@")
    return f"{service_path(service)}/{instance_id}"


def is_id(name: object) -> bool:
    return _matches(r"[A-Za-z0-9][A-Za-z0-9_.:@-]{0,199}", name)


def _check_tag(tag: str) -> str:
    _require(_matches(r"(?! )[ -~]{1,512}(?<! )", tag), "tag", tag, "1 to 512 printable ASCII characters")
    return tag


def is_name(name: object) -> bool:
    return _matches(r"(?!-)[a-z0-9-]{1,63}(?<!-)", name)


def check_name(what: str, name: str) -> str:
    _require(is_name(name), what, name, "1 to 63 characters of a-z, 0-9 and '-', with no '-' at either end")
    return name


def _is_host(address: str) -> bool:
    if not _matches(r"[^%]{1,253}", address):
        return False
    try:
        ipaddress.ip_address(address)
    except ValueError:
        labels = address.split(".")
        # A name that ends in a number is a mistyped IP address.
        return all(map(is_name, labels)) and not labels[-1].isdigit()
    return True


def _check_metadata(metadata: Mapping[str, str]) -> None:
    fits = isinstance(metadata, Mapping) and len(metadata) <= _MAX_ENTRIES
    _require(fits, "metadata", metadata, "a mapping with up to 64 entries")
    for key, value in metadata.items():
        _require(_matches(r"[ -<>-~]{1,63}", key), "metadata key", key, "1 to 63 ASCII characters except '='")
        fits = _matches(r"[^\x00-\x1f\x7f-\x9f]*", value) and len(value.encode()) <= 1024
        _require(fits, "metadata value", value, "a string of up to 1024 bytes without control characters")


def _check_size(contents: bytes) -> bytes:
    _require(len(contents) <= _MAX_BYTES, "instance size", len(contents), f"at most {_MAX_BYTES} bytes")
    return contents


def _matches(pattern: str, text: object) -> bool:
    return isinstance(text, str) and re.fullmatch(pattern, text) is not None


def _require(valid: bool, what: str, value: object, advice: str) -> None:
    if not valid:
        raise InvalidArgument(f"invalid {what} {value!r:.80}: use {advice}")
