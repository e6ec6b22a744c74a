"""Waits, subprocesses and a faulty network for the tests."""

import contextlib
import select
import socket
import socketserver
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from math import inf
from pathlib import Path

import bramah
from bramah._core.runtime import block_on
from bramah._proto import bramah_pb2 as pb
from bramah.testing import Cell

PATIENCE = 60
ROOT = Path(__file__).resolve().parents[1]


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.02)


def _locks(client: bramah.Client, path: str) -> Sequence[pb.LockInfo]:
    listing = pb.Operation(list_locks=pb.ListLocks(below=path))
    return list(block_on(client._inner._call(listing, None)).locks.locks)


def waiters(client: bramah.Client, path: str) -> int:
    return sum(lock.waiter_count for lock in _locks(client, path))


def holders(client: bramah.Client, path: str) -> int:
    return sum(lock.holder_count for lock in _locks(client, path))


@contextlib.contextmanager
def python(cell: Cell, *arguments: str) -> Iterator["subprocess.Popen[str]"]:
    environment = cell.environment() | {"PYTHONPATH": str(ROOT / "src")}
    command, pipe = [sys.executable, *arguments], subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def output_of(process: "subprocess.Popen[str]") -> str:
    output, errors = process.communicate(timeout=PATIENCE)
    assert process.returncode == 0, errors
    assert not any(sign in errors for sign in ("Traceback", "Task was destroyed", "never awaited")), errors
    return output


def run_script(cell: Cell, source: str, *arguments: str) -> str:
    with python(cell, "-c", textwrap.dedent(source), *arguments) as process:
        return output_of(process)


@contextlib.contextmanager
def serve(handle: Callable[[socket.socket], object]) -> Iterator[str]:
    """Serves each connection on a thread, and yields the address."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                handle(self.request)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


class Relay:
    """Forwards connections to a replica, and can lose its replies."""

    def __init__(self, target: str) -> None:
        self.address = ""
        self._port = int(target.rpartition(":")[2])
        self.upload_rate = inf  # In bytes per second.
        self.reply_delay = 0.0
        self.refusals = 0  # So many further connections are closed at once.
        self._trigger: bytes | None = None
        self._losing = False
        self._generation = 0

    def lose_replies(self) -> None:
        self._losing = True

    def lose_replies_after(self, request: bytes) -> None:
        self._trigger = request

    def heal(self, *, reset: bool = True) -> None:
        """Lets new connections work. The old ones break, or stay silent without `reset`."""
        self._generation += reset
        self._trigger, self._losing = None, False

    def forward(self, client: socket.socket) -> None:
        if self.refusals > 0:
            self.refusals -= 1
            return
        generation, mute = self._generation, False
        with socket.create_connection(("127.0.0.1", self._port)) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while generation == self._generation:
                for source in select.select([client, server], [], [], 0.02)[0]:
                    if (
                        not (data := source.recv(int(min(self.upload_rate / 20, 65536))))
                        or generation != self._generation
                    ):
                        return
                    if self._trigger and self._trigger in data:
                        self._losing = True
                    mute = mute or self._losing
                    if source is client:
                        server.sendall(data)
                        time.sleep(len(data) / self.upload_rate)
                    elif not mute:
                        time.sleep(self.reply_delay)
                        client.sendall(data)
