"""Fixtures that pytest finds by itself once the package is installed."""

import uuid
from collections.abc import Iterator

import pytest

from ._blocking import Client
from .testing import Cell


@pytest.fixture(scope="session")
def bramah_cell() -> Iterator[Cell]:
    """A cell with one replica, shared by all tests. Override this fixture for another kind of cell."""
    with Cell() as cell:
        yield cell


@pytest.fixture
def bramah_client(bramah_cell: Cell) -> Iterator[Client]:
    """A client of `bramah_cell`. Its locks and ephemeral files end with the test."""
    with bramah_cell.connect() as client:
        yield client


@pytest.fixture
def bramah_path(bramah_client: Client) -> str:
    """An empty directory in `bramah_cell` that no other test uses."""
    path = f"/test-{uuid.uuid4().hex}"
    bramah_client.mkdir(path)
    return path
