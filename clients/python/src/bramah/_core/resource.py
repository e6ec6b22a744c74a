"""The life cycle that locks, watches and ephemeral files have in common."""

from abc import ABC, abstractmethod


class Resource(ABC):
    """The caller has the object before it starts, so it can stop it wherever a cancellation strikes."""

    path = ""

    @abstractmethod
    async def start(self) -> None: ...

    @abstractmethod
    def stop(self) -> None:
        """Begins to clean up, however far `start` got. It may be called repeatedly."""

    async def stopped(self, timeout: float | None) -> None:
        """Waits until the cell has confirmed the cleanup, if that matters to others."""
        return
