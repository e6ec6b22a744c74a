"""Passes callbacks to the event loop of another thread, so that a burst cannot hold up keep-alives."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable

BATCH = 256


class Mailbox:
    """Like `call_soon_threadsafe`, but wakes the loop once for many callbacks, and runs them in batches.

    Each wake-up releases the GIL, and getting it back from a busy thread takes 5 ms. Between two batches, the
    loop serves its sockets and timers.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._callbacks: deque[Callable[[], object]] = deque()
        self._ticket: list[None] = []  # It is not empty while a scheduled batch has yet to begin.

    def post(self, callback: Callable[[], object]) -> None:
        """Any thread or signal handler may call this. It does nothing once the loop is closed."""
        if not self.loop.is_closed():
            self._callbacks.append(callback)
            self._schedule()

    def _schedule(self) -> None:
        if self._callbacks and not self._ticket:
            ticket = [None]
            with contextlib.suppress(RuntimeError):  # The loop has just been closed.
                self.loop.call_soon_threadsafe(self._run_batch, ticket)
            # This comes last, so that an interrupt cannot leave a ticket without a batch.
            self._ticket = ticket

    def _run_batch(self, ticket: list[None]) -> None:
        ticket.clear()
        try:
            for _ in range(min(len(self._callbacks), BATCH)):
                self._callbacks.popleft()()
        finally:
            self._schedule()
