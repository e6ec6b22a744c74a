"""The options of a client, and the credentials that they name."""

import os
import re
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from math import inf
from pathlib import Path
from typing import NoReturn

from ._observer import Observer
from .errors import InvalidArgument

DEV_ADDRESSES = "127.0.0.1:7501,127.0.0.1:7511,127.0.0.1:7521"
_LONGEST_TIMEOUT = 10**9
FilePath = str | os.PathLike[str]


@dataclass(frozen=True, kw_only=True)
class Tls:
    """TLS options. The files are in PEM, and are read for each connection, so you can renew them in place.

    Without `ca_file`, the system's CAs are trusted. Without `key_file`, the key is in `cert_file`.
    `server_name` is the name to verify in the replicas' certificates, instead of the host in each address.
    """

    ca_file: FilePath | None = None
    cert_file: FilePath | None = None
    key_file: FilePath | None = None
    server_name: str | None = None

    def __post_init__(self) -> None:
        if self.key_file and not self.cert_file:
            raise InvalidArgument("key_file was given without cert_file: give the certificate too")


@dataclass(frozen=True)
class Options:
    addresses: list[str]
    name: str
    timeout: float
    lease: float
    grace: float
    tls: Tls | None
    token: str | None = field(repr=False)
    token_file: FilePath | None
    expect_cell: str = ""
    fixed_addresses: bool = False
    lazy: bool = False
    observer: Observer | None = None

    def __post_init__(self) -> None:
        check_seconds("timeout", self.timeout, 0.001, _LONGEST_TIMEOUT)
        check_seconds("lease", self.lease, 1, 60)
        check_seconds("grace", self.grace, 0, 86_400)
        if len(self.name.encode()) > 256:
            raise InvalidArgument("the client's name is too long: use at most 256 bytes")
        if not re.fullmatch(r"[!-.0-~]{0,255}", self.expect_cell):
            raise InvalidArgument(f"expect_cell is {self.expect_cell!r:.300}, which is not a cell's name")
        if self.token is not None and self.token_file is not None:
            raise InvalidArgument("give either token or token_file, not both")

    def load_token(self) -> str | None:
        token = self.token
        if self.token_file is not None:
            try:
                with Path(self.token_file).open(encoding="utf-8-sig") as file:
                    token = file.read(4096)
            except (OSError, ValueError) as error:
                raise InvalidArgument(f"cannot read the token in {self.token_file}: {error}") from None
        if token is None:
            return None
        if not re.fullmatch(r"[!-~]{1,1024}", token.strip()):
            source = f" in {self.token_file}" if self.token_file else ""
            raise InvalidArgument(
                f"the token{source} is malformed: use the line that `bramah token create` prints"
            )
        return token.strip()

    def load_tls(self) -> ssl.SSLContext | None:
        if self.tls is None:
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.set_alpn_protocols(["h2"])
        # The common name of a user's certificate must not pass for a host name.
        context.hostname_checks_common_name = False
        loading = f"the CA certificate in {self.tls.ca_file}"
        try:
            if self.tls.ca_file is None:
                context.load_default_certs()
            else:
                context.load_verify_locations(self.tls.ca_file)
            if self.tls.cert_file is not None:
                key_file = self.tls.key_file or self.tls.cert_file
                loading = f"the certificate in {self.tls.cert_file} with the key in {key_file}"
                context.load_cert_chain(self.tls.cert_file, key_file, _refuse_password)
        except OSError as error:
            raise InvalidArgument(f"cannot load {loading}: {error}; give a readable PEM file") from None
        return context


def _refuse_password() -> NoReturn:
    """Keeps OpenSSL from prompting on the terminal."""
    raise OSError("the key is encrypted")


def tls_from_environment() -> Tls | None:
    tls = Tls(
        ca_file=os.environ.get("BRAMAH_CA_FILE") or None,
        cert_file=os.environ.get("BRAMAH_CERT_FILE") or None,
        key_file=os.environ.get("BRAMAH_CERT_KEY_FILE") or None,
        server_name=os.environ.get("BRAMAH_SERVER_NAME") or None,
    )
    return None if tls == Tls() else tls


def parse_addresses(addresses: str | Iterable[str]) -> tuple[list[str], bool]:
    """Returns the addresses as HOST:PORT, and whether one of them asks for TLS."""
    given = re.findall(r"[^,;\s]+", addresses if isinstance(addresses, str) else ",".join(addresses))
    if not given:
        raise InvalidArgument("no address was given: give that of a replica, such as 127.0.0.1:7501")
    bare = [re.sub(r"(?i)^https?://", "", address).rstrip("/") for address in given]
    for address in bare:
        split_address(address)
    return bare, any(address.lower().startswith("https://") for address in given)


def split_address(address: str) -> tuple[str, int]:
    found = re.fullmatch(r"(?:\[([\w:.%]+)\]|([\w.-]{1,254})):(\d{1,5})", address, re.ASCII)
    if not found or not 0 < int(found[3]) < 65536:
        raise InvalidArgument(f"{address!r} is not an address: write HOST:PORT, such as 127.0.0.1:7501")
    return found[1] or found[2], int(found[3])


def check_timeout(timeout: float) -> float:
    """Any number is valid, so that the rest of a deadline is. Only the client's own calls are endless."""
    return min(max(check_seconds("timeout", timeout, -inf, inf), 0), _LONGEST_TIMEOUT)


def check_wait(timeout: float | None) -> float | None:
    return None if timeout is None else check_timeout(timeout)


def check_seconds(what: str, seconds: float, least: float, most: float) -> float:
    if not least <= seconds <= most:
        raise InvalidArgument(f"{what} is {seconds}; it must be from {least} to {most} seconds")
    return seconds
