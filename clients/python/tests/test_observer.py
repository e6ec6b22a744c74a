"""The hook for metrics and tracing."""

import threading

import pytest

import bramah
from bramah import Call, SessionEvent, SessionState
from bramah._core.stream import Stream
from bramah._proto import bramah_pb2 as pb
from bramah.testing import Cell
from support import PATIENCE, eventually

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


class Recorder(bramah.Observer):
    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.states: dict[str, list[SessionState]] = {}

    def call_started(self, call: Call) -> None:
        call.data = threading.current_thread()
        call.traceparent = TRACE if call.operation == "lock" else "malformed"

    def call_finished(self, call: Call) -> None:
        self.calls.append(call)

    def session_changed(self, cell: str, event: SessionEvent) -> None:
        self.states.setdefault(cell, []).append(event.state)


def test_calls_and_sessions_are_reported(cell: Cell, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    recorder, send, traces = Recorder(), Stream.send, dict[object, str]()

    def note(stream: Stream, request: pb.SessionRequest) -> int:
        traces.update((call.operation.WhichOneof("operation"), call.traceparent) for call in request.calls)
        return send(stream, request)

    monkeypatch.setattr(Stream, "send", note)
    with bramah.connect(cell.addresses, timeout=PATIENCE, lease=60, observer=recorder) as client:
        with pytest.raises(bramah.NotFound) as missing:
            client.get(path)
        client.lock(path).release()
        assert [(call.operation, call.path, call.error) for call in recorder.calls] == [
            ("get", path, missing.value),
            ("lock", path, None),
            ("release", path, None),
        ]
        assert all(call.duration > 0 and call.data is threading.current_thread() for call in recorder.calls)
        assert [traces[name] for name in ("get_contents", "open_node")] == ["", TRACE]
        client._inner._runtime.post(lambda: client._inner._session._expire("a test ended it"))
        eventually(lambda: len(recorder.states[cell.name]) == 3)
    assert recorder.states[cell.name] == [SessionState.HEALTHY, SessionState.EXPIRED, SessionState.HEALTHY]


def test_a_failing_observer_harms_nothing(cell: Cell, caplog: pytest.LogCaptureFixture) -> None:
    recorder = Recorder()
    del recorder.calls, recorder.states
    with bramah.connect(cell.addresses, timeout=PATIENCE, observer=recorder) as client:
        assert client.exists("/")
    assert caplog.text.count("the observer failed") >= 2
    caplog.clear()
