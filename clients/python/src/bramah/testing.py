"""A real cell for tests. `bramah.pytest_plugin` offers it as a fixture."""

import contextlib
import os
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from ._blocking import Client, connect
from ._core.session import simulated_expiries
from ._core.stream import TlsRefused
from ._options import Tls
from .errors import InvalidArgument, SessionExpired, Unauthenticated, Unavailable

_TIMEOUT = 60
_PORT_ATTEMPTS = 5
_KEY = "cell.key"
# Ends the replica's own process group once its input closes, which happens even if the tests are killed.
_SUPERVISOR = 'exec 3<&0; (read -r _ <&3; kill -KILL 0) & exec "$@"'


class Cell:
    """A context manager that runs replicas as processes, on free loopback ports and in a temporary folder.

    The binary is `BRAMAH_PROGRAM`, or `bramah` on the PATH. `flags` are added to `bramah server`.
    The attributes `addresses` and `tls` are the arguments for `connect`. `folder` has the logs and the CA.
    `name` is that of the cell, as in `/ls/<name>`. The default is a unique one.
    A `closed` cell has the permissions of one from `bramah init`. `connect` and `run` act as its
    administrator, and `grant` admits your application.
    """

    _admin_token: Path | None = None

    def __init__(
        self,
        replicas: int = 1,
        *,
        tls: bool = False,
        flags: Sequence[str] = (),
        name: str | None = None,
        closed: bool = False,
    ) -> None:
        if replicas < 1:
            raise InvalidArgument(f"replicas is {replicas}; a cell needs at least one")
        self._program = _find_program()
        self.name = name or f"test-{os.urandom(4).hex()}"
        self._flags = list(flags)
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._clients: weakref.WeakSet[Client] = weakref.WeakSet()
        self._peers: list[str] = []
        self.addresses: list[str] = []
        self.folder = Path(tempfile.mkdtemp(prefix="bramah-"))
        self.tls = Tls(ca_file=self.folder / "ca.pem") if tls else None
        self._cleanup = weakref.finalize(self, _clean_up, os.getpid(), self._processes, self.folder)
        try:
            if tls:
                self.run("cert", "authority")
                self.run("cert", "member", "--cell", self.name, "localhost")
                self._flags += ["--tls-cert=localhost.pem", "--tls-ca=ca.pem"]
            if closed:
                self.run("token", "key", _KEY)
                token = self.run("token", "create", "admin", "--key-file", _KEY)
                self._admin_token = self.folder / "admin.token"
                self._admin_token.write_text(token)
                self._flags += [f"--token-key-file={_KEY}", "--bootstrap-admin=admin", "--require-identity"]
            self._start(replicas)
        except BaseException:
            self.close()
            raise

    def connect(self, *, token_file: Path | None = None) -> Client:
        """Returns a new client, with a lease and a timeout that are long enough for a busy test machine."""
        token_file = token_file or self._admin_token
        client = connect(
            self.addresses, tls=self.tls, token_file=token_file, timeout=_TIMEOUT, lease=_TIMEOUT
        )
        self._clients.add(client)
        return client

    def grant(self, principal: str, *flags: str) -> Path:
        """Runs `bramah acl grant` with flags such as `"--directory=/shop"` in a closed cell.

        Returns the file with the principal's token. A token that has expired is replaced.
        """
        file = self.folder / f"{principal.replace('/', '_')}.token"
        self.run(
            "acl", "grant", principal, f"--key-file={_KEY}", f"--out={file}", f"--timeout={_TIMEOUT}s", *flags
        )
        return file

    def expire_token(self, principal: str) -> None:
        """Makes the cell refuse the tokens of a principal, as after their expiry, until the next `grant`."""
        self.run("token", "revoke", "--principal", principal, f"--timeout={_TIMEOUT}s")

    def environment(self) -> dict[str, str]:
        """Returns the environment for a subprocess in which `connect()` and `bramah` use this cell."""
        variables = {"BRAMAH_ADDRESSES": ",".join(self.addresses)} if self.addresses else {}
        if self.tls and self.addresses:
            variables["BRAMAH_CA_FILE"] = str(self.tls.ca_file)
        if self._admin_token:
            variables["BRAMAH_TOKEN_FILE"] = str(self._admin_token)
        return _plain_environment() | variables

    def run(self, *arguments: str) -> str:
        """Runs the `bramah` command line in `folder`, and returns its output."""
        done = subprocess.run(
            [self._program, *arguments],
            cwd=self.folder,
            env=self.environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * _TIMEOUT,
        )
        if done.returncode:
            raise RuntimeError(f"bramah {' '.join(arguments)} failed: {done.stderr}")
        return done.stdout

    def expire(self, session: int) -> None:
        """Ends a session, such as `client.session`, as if its lease had run out.

        Unlike `bramah session end`, this does not wait for the work that this process does under the
        session's locks, so you can call it in their `with` blocks.
        """
        self._end_session(self.name, session)
        for client in list(self._clients):
            if client.session == session:
                with contextlib.suppress(SessionExpired):
                    client.txn()

    def _end_session(self, cell: str, session: int, *flags: str) -> None:
        simulated_expiries.add((cell, session))
        try:
            self.run("session", "end", str(session), f"--timeout={_TIMEOUT}s", *flags)
        finally:
            simulated_expiries.discard((cell, session))

    def kill(self, replica: int) -> None:
        """Kills a replica. They are numbered from 1."""
        if replica not in self._processes:
            raise InvalidArgument(f"replica {replica} is not running; these are: {list(self._processes)}")
        _kill(self._processes.pop(replica))

    def restart(self, replica: int) -> None:
        """Starts a killed replica with its data. This does not wait until it serves."""
        if replica in self._processes or not 1 <= replica <= len(self.addresses):
            raise InvalidArgument(f"replica {replica} was not killed")
        pairs = enumerate(zip(self._peers, self.addresses, strict=True), 1)
        flags = [
            f"--cell={self.name}",
            f"--replica={replica}",
            f"--data=data/{replica}",
            f"--clients-listen={self.addresses[replica - 1]}",
            f"--peers-listen={self._peers[replica - 1]}",
            "--members=" + ",".join(f"{number}={peer}/{address}" for number, (peer, address) in pairs),
            "--bootstrap=true",
        ]
        with (self.folder / f"{replica}.log").open("ab") as log:
            self._processes[replica] = subprocess.Popen(
                ["/bin/sh", "-c", _SUPERVISOR, "sh", self._program, "server", *flags, *self._flags],
                cwd=self.folder,
                env=_plain_environment(),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def close(self) -> None:
        """Kills the replicas and deletes their data."""
        self._cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _start(self, replicas: int) -> None:
        deadline = time.monotonic() + _TIMEOUT
        # Another process may take a port before the replica does.
        for _ in range(_PORT_ATTEMPTS):
            free = _free_addresses(2 * replicas)
            self.addresses, self._peers = free[:replicas], free[replicas:]
            for replica in range(1, replicas + 1):
                self.restart(replica)
            if all(self._serves(address, deadline) for address in self.addresses):
                return
            for replica in list(self._processes):
                self.kill(replica)
            shutil.rmtree(self.folder / "data", ignore_errors=True)
        logs = "\n".join(log.read_text(errors="replace")[-2000:] for log in self.folder.glob("*.log"))
        raise RuntimeError(f"the cell did not start:\n{logs}")

    def _serves(self, address: str, deadline: float) -> bool:
        timeout = 0.1
        while time.monotonic() < deadline and all(p.poll() is None for p in self._processes.values()):
            try:
                with connect(address, tls=self.tls, token_file=self._admin_token, timeout=timeout) as client:
                    return client.cell == self.name
            except Unavailable:
                timeout = min(2 * timeout, 10)
            except Unauthenticated as error:
                # Only a stranger on this port fails in TLS, or refuses the administrator. Otherwise `flags`
                # demand an identity.
                return not (isinstance(error, TlsRefused) or self._admin_token)
        return False


def _find_program() -> str:
    name = os.environ.get("BRAMAH_PROGRAM") or "bramah"
    if found := shutil.which(name):
        return str(Path(found).absolute())
    raise FileNotFoundError(f"cannot find {name}: put bramah on the PATH, or set BRAMAH_PROGRAM to its path")


def _plain_environment() -> dict[str, str]:
    """Leaves out the developer's own settings, which may name a real cell."""
    return {name: value for name, value in os.environ.items() if not name.startswith("BRAMAH_")}


def _free_addresses(count: int) -> list[str]:
    """Picks ports below the ephemeral range, so that no outgoing connection takes a killed replica's port."""
    addresses = []
    for port in secrets.SystemRandom().sample(range(10_000, 32_000), 1000):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            addresses.append(f"127.0.0.1:{port}")
        if len(addresses) == count:
            return addresses
    raise RuntimeError("found no free ports on 127.0.0.1 from 10000 to 31999")


def _kill(process: "subprocess.Popen[bytes]") -> None:
    with process:
        process.kill()


def _clean_up(owner: int, processes: "dict[int, subprocess.Popen[bytes]]", folder: Path) -> None:
    if owner == os.getpid():
        while processes:
            _kill(processes.popitem()[1])
        shutil.rmtree(folder)
