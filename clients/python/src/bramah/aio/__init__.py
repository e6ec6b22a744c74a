"""The asyncio API. Values, options and exceptions are those of `bramah`.

The coroutines here only wait for the client's thread, which lets the blocking API run them without a loop.
"""

from ._client import Client, Counter, connect
from ._discovery import EphemeralFile, Registration, Registry
from ._locks import Election, Leadership, Lock
from ._recipes import Delivery, Queue, Semaphore, WorkQueue
from ._resource import Opening
from ._streams import Follower, Stream, Watch

__all__ = [
    "Client",
    "Counter",
    "Delivery",
    "Election",
    "EphemeralFile",
    "Follower",
    "Leadership",
    "Lock",
    "Opening",
    "Queue",
    "Registration",
    "Registry",
    "Semaphore",
    "Stream",
    "Watch",
    "WorkQueue",
    "connect",
]
