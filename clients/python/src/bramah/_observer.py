"""The hook for metrics and tracing."""

from dataclasses import dataclass
from typing import Any

from ._values import SessionEvent


@dataclass(slots=True)
class Call:
    """A call of a method that talks to the cell, with all its retries and waits.

    `operation` is the method's name, such as `get` or `lock`. `duration` and `error` are set at the end.
    An `Observer` may set `traceparent` to a W3C Trace Context header, which the cell's spans then continue,
    and may keep anything in `data`, such as its own span.
    """

    operation: str
    path: str
    duration: float = 0.0
    error: BaseException | None = None
    traceparent: str = ""
    data: Any = None


class Observer:
    """Override some of these methods, and pass an instance to `connect`. Their exceptions are only logged."""

    def call_started(self, call: Call) -> None:
        """Runs in the caller's thread or task, so it sees the current span."""

    def call_finished(self, call: Call) -> None:
        """Runs in the caller's thread or task, also after a failure or a cancellation."""

    def session_changed(self, cell: str, event: SessionEvent) -> None:
        """Runs on the client's thread, so it must not block or call the client."""
