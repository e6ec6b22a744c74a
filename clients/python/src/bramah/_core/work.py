"""What the application is doing under its locks, so that closing a client hands none of them on too early."""

import asyncio
import sys
import threading
import time
import weakref
from math import inf
from typing import NamedTuple

_LOOK_EVERY = 0.02
# The thread that runs the exit handlers will never leave a block that it is still in.
exiting_threads: set[int] = set()


class Worker(NamedTuple):
    thread: int
    # The exception of a task that has failed must not keep its locks from being dropped.
    task: "weakref.ref[asyncio.Task[object]] | None"

    @classmethod
    def current(cls) -> "Worker":
        try:
            task = asyncio.current_task()
        except RuntimeError:
            task = None
        return cls(threading.get_ident(), weakref.ref(task) if task else None)

    @property
    def is_alive(self) -> bool:
        if self.task is None:
            return self.thread in sys._current_frames()
        task = self.task()
        return task is not None and not task.done()


class Work:
    """Any thread may add to `running` and `acquirers`, and must then read `is_closing`."""

    def __init__(self) -> None:
        self.running: dict[object, Worker] = {}
        # Outside a `with` block, all that is known of a lock is who has acquired it.
        self.acquirers: dict[object, Worker] = {}
        self.is_closing = False

    def begin_close(self, caller: Worker) -> None:
        self.is_closing = True
        for lock, acquirer in self.acquirers.copy().items():
            if acquirer == caller:
                self.acquirers.pop(lock, None)

    def _workers(self) -> list[Worker]:
        return [*(it for it in self.acquirers.copy().values() if it.is_alive), *self.running.copy().values()]

    async def ended(self, timeout: float = inf, *, besides: Worker | None = None) -> bool:
        until = time.monotonic() + timeout
        while any(it != besides and it.thread not in exiting_threads for it in self._workers()):
            if time.monotonic() >= until:
                return False
            await asyncio.sleep(_LOOK_EVERY)
        return True
