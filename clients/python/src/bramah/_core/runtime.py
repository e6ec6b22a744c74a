"""The thread of a client. Application code never runs on it, so it cannot hold up a keep-alive."""

import asyncio
import contextlib
import contextvars
import logging
import os
import queue
import re
import threading
import time
import warnings
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Generic, TypeVar, cast

from .._observer import Call, Observer
from ..errors import Closed, Forked
from .exit import ExitHook
from .mailbox import Mailbox
from .threads import call_application, current_hub, new_selector, start_thread, this_thread
from .work import exiting_threads

T = TypeVar("T")
_STOP_TIMEOUT = 5.0
_TRACEPARENT = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")
_blocking = contextvars.ContextVar("bramah_blocking", default=False)
traceparent = contextvars.ContextVar("bramah_traceparent", default="")


class _Log(logging.LoggerAdapter[logging.Logger]):
    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        call_application(lambda: self.logger.log(level, msg, *args, stacklevel=4, **options))


log = _Log(logging.getLogger("bramah"))


def notify(hook: Callable[..., object], *arguments: object) -> None:
    """Calls a method of an `Observer`, whose failure must not harm the call or the session."""
    try:
        hook(*arguments)
    except Exception as error:
        log.error("the observer failed", exc_info=error)


def block_on(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits only in `Runtime.run`. This needs no event loop on the calling thread."""
    context = contextvars.copy_context()
    context.run(_blocking.set, True)
    try:
        context.run(coroutine.send, None)
    except StopIteration as finished:
        return cast(T, finished.value)
    raise AssertionError("a coroutine of the blocking API was suspended")


def is_blocking() -> bool:
    return _blocking.get()


class _Job(Generic[T]):
    """Work that an application thread has handed to the client's thread."""

    def __init__(self, work: Callable[[], Awaitable[T]], wake: Callable[[], object], trace: str) -> None:
        self._work = work
        self._trace = trace
        self._task: asyncio.Future[T] | None = None
        self.wake = wake

    def start(self) -> None:
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._done)

    async def _run(self) -> T:
        traceparent.set(self._trace)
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


class _Thread:
    """An event loop on a daemon thread."""

    def __init__(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        self.pid = os.getpid()
        self.jobs: set[_Job[Any]] = set()
        self.must_stop = self.has_stopped = False
        self._cleanup = cleanup
        self._stopping = asyncio.Event()
        self._hub = current_hub()
        self._loop = asyncio.SelectorEventLoop(new_selector())
        self._mailbox = Mailbox(self._loop)
        self._join = start_thread(self._main, "bramah")

    def post(self, callback: Callable[[], object]) -> None:
        if self.pid == os.getpid():
            self._mailbox.post(callback)

    def stop(self) -> None:
        self.must_stop = True
        self.post(self._stopping.set)

    def join(self) -> None:
        if self.pid == os.getpid():
            self._join(_STOP_TIMEOUT)

    def _main(self) -> None:
        _running.add(self)
        this_thread.client, this_thread.application = self, self._hub
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve())
        finally:
            self.has_stopped = True
            for job in self.jobs.copy():
                job.wake()
            _running.discard(self)

    async def _serve(self) -> None:
        await self._stopping.wait()
        await self._cleanup()
        self.has_stopped = True


class Runtime:
    """The application's access to the client's thread. Any thread may call its methods.

    It takes no mutex, so neither a signal handler nor a KeyboardInterrupt can leave it deadlocked.
    Under `block_on`, its coroutines block the calling thread instead of suspending.
    Only the application's objects refer to it. Once all are dropped, the thread stops unless `is_needed`.
    """

    def __init__(
        self,
        cleanup: Callable[[], Awaitable[None]],
        is_needed: Callable[[], bool] = lambda: False,
        observer: Observer | None = None,
    ) -> None:
        self._is_needed = is_needed
        self._observer = observer
        _exit_hook.cover_this_process()
        self._thread = _Thread(cleanup)

    def __del__(self) -> None:
        thread, is_needed = getattr(self, "_thread", None), self._is_needed
        if thread and not thread.must_stop and not self.is_forked:
            thread.post(lambda: is_needed() or thread.stop())
            warnings.warn("a bramah client was dropped without close()", ResourceWarning, stacklevel=2)

    @property
    def is_forked(self) -> bool:
        return self._thread.pid != os.getpid()

    def check_process(self) -> None:
        if self.is_forked:
            raise Forked(
                f"this client and its locks belong to process {self._thread.pid}: "
                "connect after the fork, or with lazy=True"
            )

    def post(self, callback: Callable[[], object]) -> None:
        """Calls `callback` on the client's thread, unless that is gone."""
        self._thread.post(callback)

    async def call(self, operation: str, path: str, work: Callable[[], Awaitable[T]]) -> T:
        """Like `run`, for work that the observer is told about."""
        if not self._observer:
            return await self.run(work)
        call, began = Call(operation, path), time.monotonic()
        notify(self._observer.call_started, call)
        try:
            found = _TRACEPARENT.fullmatch(str(call.traceparent))
            return await self.run(work, found[0] if found else "")
        except BaseException as error:
            call.error = error
            raise
        finally:
            call.duration = time.monotonic() - began
            notify(self._observer.call_finished, call)

    async def run(self, work: Callable[[], Awaitable[T]], trace: str = "") -> T:
        """Awaits `work()` on the client's thread. Cancels it if the caller is cancelled or interrupted."""
        self.check_process()
        thread = self._thread
        if getattr(this_thread, "client", None) is thread:
            raise RuntimeError(
                "this call would deadlock: do not use the client in a log handler, an observer or __del__"
            )
        wake, wait = _thread_signal() if _blocking.get() else _task_signal()
        job = _Job(work, wake, trace)
        try:
            thread.jobs.add(job)
            if not thread.has_stopped:
                thread.post(lambda: None if thread.has_stopped else job.start())
                await wait()
        except BaseException:
            thread.post(job.cancel)
            raise
        finally:
            thread.jobs.discard(job)
        return job.result()

    def stop(self) -> None:
        self._thread.stop()

    async def close(self, can_clean_up: Callable[[], Awaitable[bool]] | None = None) -> None:
        """Stops the thread, and waits for the cleanup unless that is held up."""
        self.stop()
        with contextlib.suppress(Closed):
            if can_clean_up and not await self.run(can_clean_up):
                return
            await self.run(lambda: asyncio.sleep(_STOP_TIMEOUT))
        if _blocking.get():
            self._thread.join()


# This also keeps a forked child from finalising the tasks and sockets of its parent.
_running: set[_Thread] = set()


def _stop_all() -> None:
    """Ends the sessions, so that others need not wait for their leases."""
    exiting_threads.add(threading.get_ident())
    threads = _running.copy()
    for thread in threads:
        thread.stop()
    for thread in threads:
        thread.join()


_exit_hook = ExitHook(_stop_all)

_Signal = tuple[Callable[[], None], Callable[[], Awaitable[object]]]


def _thread_signal() -> _Signal:
    hub = current_hub()
    woken: queue.Queue[None] | queue.SimpleQueue[None] = hub.new_queue() if hub else queue.SimpleQueue()

    is_done = False

    def wake() -> None:
        nonlocal is_done
        is_done = True  # An interrupt of the hub can lose the wake-up.
        if hub:
            hub.post(lambda: woken.put(None))
        else:
            woken.put(None)

    async def wait() -> None:
        while not is_done:
            # A signal that another thread receives does not interrupt this wait, so it must end by itself.
            with contextlib.suppress(queue.Empty):
                woken.get(timeout=0.5)

    return wake, wait


def _task_signal() -> _Signal:
    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    if not hasattr(this_thread, "mailbox") or this_thread.mailbox.loop is not loop:
        this_thread.mailbox = Mailbox(loop)
    mailbox: Mailbox = this_thread.mailbox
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
        start_thread(work, "bramah-connect")
    except RuntimeError:  # Python 3.12 starts no threads once the main thread is done.
        work()
    await wait()
    if isinstance(result := results[0], Exception):
        raise result
    return result
