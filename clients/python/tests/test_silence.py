"""Replicas that accept connections but stay silent. The session runs in fake time, without a network."""

import asyncio
import itertools
import selectors
from collections.abc import Callable
from typing import Any

import pytest

from bramah import SessionState
from bramah._core import clock
from bramah._core.session import Session
from bramah._core.stream import Stream
from bramah._options import Options
from bramah._proto import bramah_pb2 as pb

LEASE = 12


class FakeTime(selectors.SelectSelector):
    """Moves the clock instead of waiting."""

    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "nothing would ever happen"
        self.now += max(timeout, 1e-6)
        return []


class Replicas:
    """Only the replicas in `answering` reply."""

    def __init__(self, count: int) -> None:
        self.addresses = [f"127.0.0.1:{port}" for port in range(1, count + 1)]
        self.answering = set(self.addresses)
        self.streams: list[ScriptedStream] = []

    async def dial(self, address: str, options: Options, timeout: float) -> Stream:
        self.streams.append(ScriptedStream(self, address))
        return self.streams[-1]

    @property
    def connected(self) -> list[str]:
        return [stream.address for stream in self.streams if not stream.is_closed]


class ScriptedStream(Stream):
    def __init__(self, replicas: Replicas, address: str) -> None:
        super().__init__([])
        self.address, self.began, self.is_closed = address, clock.now(), False
        self._replicas = replicas

    def send(self, request: pb.SessionRequest) -> int:
        if self.address in self._replicas.answering:
            opened = pb.Opened(session=1, lease_ms=LEASE * 1000) if request.HasField("open") else None
            self.replies.append(pb.SessionReply(opened=opened, lease_ms=LEASE * 1000))
            self.on_change()
        return 0

    def close(self, error: object = None) -> None:
        self.is_closed = True


def play(
    monkeypatch: pytest.MonkeyPatch,
    replicas: Replicas,
    answering: Callable[[Session], set[str]],
    check: Callable[[Session], None],
) -> None:
    """Opens a session, changes which replicas answer, and checks the session for two leases."""

    async def main() -> None:
        session = Session(Options(replicas.addresses, "", LEASE, LEASE, 45, None, None, None))
        await session.open()
        replicas.answering = answering(session)
        for _ in range(20 * LEASE):
            await asyncio.sleep(0.1)
            assert len(set(replicas.connected)) == len(replicas.connected)
            check(session)
        session._stop()

    time = FakeTime()
    loop = asyncio.SelectorEventLoop(time)
    monkeypatch.setattr(loop, "time", lambda: time.now)
    monkeypatch.setattr(clock, "now", lambda: time.now)
    monkeypatch.setattr("bramah._core.session.dial", replicas.dial)
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(main())


@pytest.mark.parametrize("place", range(4))
def test_four_silent_replicas_of_five_cause_no_jeopardy(monkeypatch: pytest.MonkeyPatch, place: int) -> None:
    replicas = Replicas(5)

    def one_other(session: Session) -> set[str]:
        return {[a for a in session._addresses._order if a not in replicas.connected][place]}

    def check(session: Session) -> None:
        assert session.state is SessionState.HEALTHY
        if session.is_connected:
            assert len(replicas.connected) == 1

    play(monkeypatch, replicas, one_other, check)
    assert replicas.streams[-1].address in replicas.answering
    starts = [stream.began for stream in replicas.streams[1:]]
    for earlier, later in itertools.pairwise(starts):
        assert later - earlier == pytest.approx(max((0.98 * LEASE - earlier) / 5, 1), abs=0.01)


@pytest.mark.parametrize("count", [1, 5])
def test_attempts_overlap_only_while_the_lease_lasts(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    replicas = Replicas(count)

    def check(session: Session) -> None:
        if replicas.streams[-1].began >= session.lease.valid_until or count == 1:
            assert len(replicas.connected) <= 1

    play(monkeypatch, replicas, lambda _: set(), check)
    assert replicas.streams[-1].began > LEASE
