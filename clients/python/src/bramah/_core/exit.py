"""Runs a function when the process exits. Any thread may use this module."""

import atexit
import os
import sys
import threading
from collections.abc import Callable


class ExitHook:
    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._pid = 0
        atexit.register(function)

    def cover_this_process(self) -> None:
        """The forked children of `multiprocessing` skip `atexit`, but run finalizers of their own."""
        if self._pid != os.getpid() and (util := sys.modules.get("multiprocessing.util")):
            self._pid = os.getpid()
            if sys.modules["multiprocessing"].parent_process():
                util.Finalize(None, self._run_last, exitpriority=-1000)

    def _run_last(self) -> None:
        # Older Pythons run the finalizers while other threads still work, and wait for those afterwards.
        if _other_threads():
            threading.Thread(target=self._run_after_others, name="bramah-exit", daemon=False).start()
        else:
            self._function()

    def _run_after_others(self) -> None:
        while others := _other_threads():
            others[0].join()
        self._function()


def _other_threads() -> list[threading.Thread]:
    ours = (threading.current_thread(), threading.main_thread())
    return [t for t in threading.enumerate() if t.is_alive() and not t.daemon and t not in ours]
