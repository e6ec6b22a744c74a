"""The thread of a client. Application code never runs on it, so it cannot hold up a keep-alive."""

import asyncio
import atexit
import contextlib
import contextvars
import logging
import os
import queue
import selectors
import threading
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Generic, TypeVar, cast

from ..errors import Closed, Forked
from .mailbox import Mailbox

T = TypeVar("T")
log = logging.getLogger("bramah")
_STOP_TIMEOUT = 5.0
_blocking = contextvars.ContextVar("bramah_blocking", default=False)
_this_thread = threading.local()


def block_on(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits only in `Runtime.run`. This needs no event loop on the calling thread."""
    context = contextvars.copy_context()
    context.run(_blocking.set, True)
    try:
        context.run(coroutine.send, None)
    except StopIteration as finished:
        return cast(T, finished.value)
    raise AssertionError("a coroutine of the blocking API was suspended")


class _Job(Generic[T]):
    """Work that an application thread has handed to the client's thread."""

    def __init__(self, work: Callable[[], Awaitable[T]], wake: Callable[[], object]) -> None:
        self._work = work
        self._task: asyncio.Future[T] | None = None
        self.wake = wake

    def start(self) -> None:
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._done)

    async def _run(self) -> T:
        return await self._work()

    def _done(self, task: "asyncio.Future[T]") -> None:
        if not task.cancelled():
            task.exception()  # The caller may have left, and asyncio would log the exception.
        self.wake()

    def cancel(self) -> None:
        if self._task:
            self._task.cancel()

    def result(self) -> T:
        if self._task is None or not self._task.done() or self._task.cancelled():
            raise Closed("the client is closed: connect again")
        return self._task.result()


class Runtime:
    """Runs an event loop on a daemon thread. Any thread may call its methods.

    It takes no mutex, so neither a signal handler nor a KeyboardInterrupt can leave it deadlocked.
    Under `block_on`, its coroutines block the calling thread instead of suspending.
    """

    def __init__(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        self._cleanup = cleanup
        self._pid = os.getpid()
        self._jobs: set[_Job[Any]] = set()
        self._stopping = asyncio.Event()
        self._stopped = False
        # A forked child would share an epoll instance with its parent. Poll has no state in the kernel.
        self._loop = asyncio.SelectorEventLoop(getattr(selectors, "PollSelector", selectors.SelectSelector)())
        self._mailbox = Mailbox(self._loop)
        self._thread = threading.Thread(target=self._main, name="bramah", daemon=True)
        _running.add(self)
        self._thread.start()

    @property
    def is_forked(self) -> bool:
        return self._pid != os.getpid()

    def check_process(self) -> None:
        if self.is_forked:
            raise Forked(f"this client and its locks belong to process {self._pid}: connect after the fork")

    def post(self, callback: Callable[[], object]) -> None:
        """Calls `callback` on the client's thread, unless that is gone."""
        if not self.is_forked:
            self._mailbox.post(callback)

    async def run(self, work: Callable[[], Awaitable[T]]) -> T:
        """Awaits `work()` on the client's thread. Cancels it if the caller is cancelled or interrupted."""
        self.check_process()
        if threading.current_thread() is self._thread:
            raise RuntimeError(
                "this call would deadlock: do not use the client in a log handler or in __del__"
            )
        wake, wait = _thread_signal() if _blocking.get() else _task_signal()
        job = _Job(work, wake)
        try:
            self._jobs.add(job)
            if not self._stopped:
                self.post(lambda: None if self._stopped else job.start())
                await wait()
        except BaseException:
            self.post(job.cancel)
            raise
        finally:
            self._jobs.discard(job)
        return job.result()

    def stop(self) -> None:
        self.post(self._stopping.set)

    async def close(self) -> None:
        """Stops the thread, and waits for the cleanup."""
        self.stop()
        with contextlib.suppress(Closed):
            await self.run(lambda: asyncio.sleep(_STOP_TIMEOUT))
        if _blocking.get():
            self.join()

    def join(self) -> None:
        if not self.is_forked:
            self._thread.join(_STOP_TIMEOUT)

    def _main(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve())
        finally:
            self._stopped = True
            for job in self._jobs.copy():
                job.wake()
            _running.discard(self)

    async def _serve(self) -> None:
        await self._stopping.wait()
        await self._cleanup()
        self._stopped = True


# This also keeps a forked child from finalising the tasks and sockets of its parent.
_running: set[Runtime] = set()


@atexit.register
def _stop_all() -> None:
    """Ends the sessions, so that others need not wait for their leases."""
    runtimes = _running.copy()
    for runtime in runtimes:
        runtime.stop()
    for runtime in runtimes:
        runtime.join()


_Signal = tuple[Callable[[], None], Callable[[], Awaitable[object]]]


def _thread_signal() -> _Signal:
    woken: queue.SimpleQueue[None] = queue.SimpleQueue()

    async def wait() -> None:
        while True:
            # A signal that another thread receives does not interrupt this wait, so it must end by itself.
            with contextlib.suppress(queue.Empty):
                return woken.get(timeout=0.5)

    return lambda: woken.put(None), wait


def _task_signal() -> _Signal:
    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    if not hasattr(_this_thread, "mailbox") or _this_thread.mailbox.loop is not loop:
        _this_thread.mailbox = Mailbox(loop)
    mailbox: Mailbox = _this_thread.mailbox
    return lambda: mailbox.post(woken.set), woken.wait


async def in_thread(function: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, whose pool delays the exit and refuses work once the main thread is done."""
    wake, wait = _task_signal()
    results: list[T | Exception] = []

    def work() -> None:
        try:
            results.append(function())
        except Exception as error:
            results.append(error)
        wake()

    try:
        threading.Thread(target=work, name="bramah-connect", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts no threads once the main thread is done.
        work()
    await wait()
    if isinstance(result := results[0], Exception):
        raise result
    return result
