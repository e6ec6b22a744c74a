"""Real threads, and the way back from them, also in a process that gevent or eventlet has patched.

There, `threading` makes greenlets. They share the application's thread, so they would stop while it computes,
and an event loop in one of them would be the running loop of all. Any thread may use this module.
"""

import contextlib
import importlib
import os
import queue
import selectors
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable
from typing import Any

_PATCHED = ("threading", "thread", "socket")
_SELECT = {"gevent": "gevent.select", "eventlet": "eventlet.green.select"}


def green_library() -> str | None:
    """Returns the name of the library that has patched the standard library, if any."""
    if (monkey := sys.modules.get("gevent.monkey")) and any(map(monkey.is_module_patched, _PATCHED)):
        return "gevent"
    if (patcher := sys.modules.get("eventlet.patcher")) and any(map(patcher.is_monkey_patched, _PATCHED)):
        return "eventlet"
    return None


def native(module: str, name: str) -> Any:
    """Returns a member of the standard library as it was before any patch."""
    match green_library():
        case "gevent":
            return sys.modules["gevent.monkey"].get_original(module, name)
        case "eventlet":
            return getattr(sys.modules["eventlet.patcher"].original(module), name)
    return getattr(importlib.import_module(module), name)


this_thread = native("_thread", "_local")()


def start_thread(function: Callable[[], object], name: str) -> Callable[[float], object]:
    """Starts a real daemon thread. Returns a function that waits for its end, up to a timeout."""
    if not green_library():
        thread = threading.Thread(target=function, name=name, daemon=True)
        thread.start()
        return thread.join
    running = native("_thread", "allocate_lock")()
    running.acquire()

    def main() -> None:
        try:
            function()
        finally:
            running.release()

    native("_thread", "start_new_thread")(main, ())
    return lambda timeout: running.acquire(timeout=timeout) and running.release()


def new_selector() -> selectors.BaseSelector:
    """A forked child would share an epoll instance with its parent. Poll has no state in the kernel."""
    if not green_library():
        return getattr(selectors, "PollSelector", selectors.SelectSelector)()
    # gevent changes the class `PollSelector` in place, and eventlet deletes it.
    members = {"_selector_cls": "poll", "_EVENT_READ": "POLLIN", "_EVENT_WRITE": "POLLOUT"}
    base = vars(selectors)["_PollLikeSelector"]
    poll = type("Poll", (base,), {ours: native("select", theirs) for ours, theirs in members.items()})
    selector: selectors.BaseSelector = poll()
    return selector


class Hub:
    """Runs callbacks from real threads among the greenlets of the thread that has created it."""

    def __init__(self, library: str) -> None:
        self.pid = os.getpid()
        self._callbacks: deque[Callable[[], object]] = deque()
        self._reader, self._writer = ends = os.pipe()
        for end in ends:
            os.set_blocking(end, False)
            weakref.finalize(self, native("os", "close"), end).atexit = False
        self._read, self._write = native("os", "read"), native("os", "write")
        self.spawn: Callable[[Callable[[], object]], object] = importlib.import_module(library).spawn
        self.new_queue: Callable[[], queue.Queue[None]] = importlib.import_module(f"{library}.queue").Queue
        self._select = importlib.import_module(_SELECT[library]).select
        self.spawn(self._serve)

    def post(self, callback: Callable[[], object]) -> None:
        """The callback must not block."""
        self._callbacks.append(callback)
        with contextlib.suppress(BlockingIOError):  # The pipe is full of earlier wake-ups.
            self._write(self._writer, b".")

    def _serve(self) -> None:
        try:
            # A forked child has a copy of this greenlet, which must not take the parent's wake-ups.
            # With eventlet, it also takes the pipe out of their shared epoll, until this asks again.
            while self._select([self._reader], [], [], 1) and self.pid == os.getpid():
                with contextlib.suppress(BlockingIOError):
                    self._read(self._reader, 65536)
                while self._callbacks:
                    self._callbacks.popleft()()
        except (Exception, KeyboardInterrupt, SystemExit):  # A signal handler's. Others depend on this loop.
            self.spawn(self._serve)
            self.post(lambda: None)
            raise


def current_hub() -> Hub | None:
    """Returns None unless the process is patched."""
    if not (library := green_library()):
        return None
    hub: Hub | None = getattr(this_thread, "hub", None)
    if hub is None or hub.pid != os.getpid():
        hub = this_thread.hub = Hub(library)
    return hub


def call_application(callback: Callable[[], object]) -> None:
    """Calls a log handler or a hook. Green locks, which it may take, do not work on a real thread."""
    hub: Hub | None = getattr(this_thread, "application", None)
    if hub:
        hub.post(lambda: hub.spawn(callback))
    else:
        callback()
