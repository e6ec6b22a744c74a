"""The clock of the lease. Any thread may read it."""

import sys
import time


def now() -> float:
    """Returns monotonic seconds. On Linux and macOS they include the time that the host was suspended."""
    if sys.platform == "linux":
        seconds = time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        seconds = time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
    else:
        seconds = time.monotonic()
    return seconds
