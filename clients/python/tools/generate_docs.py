"""Writes API.md from the signatures and docstrings."""

import ast
import enum
import inspect
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import bramah
from bramah import pytest_plugin, testing

TARGET = Path(__file__).resolve().parents[1] / "API.md"
INTRODUCTION = """# Python API reference

<!-- Written by tools/generate_docs.py from the docstrings: change it there. -->

`bramah` is the blocking API, and `bramah.aio` has the same classes for asyncio. Only there must you await
the methods marked `async`. Those that return a context manager also work directly in `async with`.

Times are in seconds, and text is written as UTF-8. A `timeout` may be any number.

| `timeout` of | None | 0 or less |
|---|---|---|
| a call to the cell, or the start of a watch | the client's timeout | raises `DeadlineExceeded` at once |
| a wait for a lock, an item or an event | no limit | takes what is there, and does not wait |"""
SECTIONS = {
    "Client and files": "connect Tls Client Counter Guard Op TxnResult",
    "Locks and elections": "Lock LockStatus Sequencer SequencerCheck Election Leadership Elected",
    "Semaphores and queues": "Semaphore Queue Item WorkQueue Delivery",
    "Watches": "Stream Watch Follower Event EventKind Gap GapReason",
    "Ephemeral files and services": "EphemeralFile EphemeralState Registry Registration Instance Health",
    "Metrics and tracing": "Observer Call",
}


def parse(item: Any) -> ast.stmt:
    return ast.parse(textwrap.dedent(inspect.getsource(item))).body[0]


def describe_function(node: ast.stmt) -> Iterator[str]:
    if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) or node.name.startswith("_"):
        return
    result = ast.unparse(node.returns or ast.Constant(None)).strip("'").removeprefix("builtins.")
    if "property" in map(ast.unparse, node.decorator_list):
        yield f"**`{node.name}`**`: {result}`"
    else:
        prefix = "`async` " if isinstance(node, ast.AsyncFunctionDef) else ""
        yield f"{prefix}**`{node.name}`**`({parameters(node)}) -> {result}`"
    if not (doc := ast.get_docstring(node)):
        raise ValueError(f"{node.name} has no docstring")
    yield doc


def parameters(node: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    return ast.unparse(node.args).removeprefix("self").removeprefix(", ")


def describe(item: Any) -> Iterator[str]:
    node = parse(item)
    yield f"### {item.__name__}"
    if not isinstance(node, ast.ClassDef):
        yield from describe_function(node)
        return
    yield str(inspect.getdoc(item))
    if issubclass(item, enum.Enum):
        yield "Members: " + ", ".join(f"`{member.name}`" for member in item)
    fields = [ast.unparse(child) for child in node.body if isinstance(child, ast.AnnAssign)]
    if public := [f"`{field}`" for field in fields if not field.startswith("_")]:
        yield "Fields: " + ", ".join(public)
    hidden_bases = [parse(base) for base in item.__bases__ if base.__name__.startswith("_")]
    for child in (child for owner in [node, *hidden_bases] for child in ast.iter_child_nodes(owner)):
        if isinstance(child, ast.FunctionDef) and child.name == "__init__" and ".aio" not in item.__module__:
            yield f"**`{item.__name__}`**`({parameters(child)})`"
        elif isinstance(child, ast.stmt):
            yield from describe_function(child)


def paragraphs() -> Iterator[str]:
    yield INTRODUCTION
    items = {
        name: getattr(bramah.aio, name, getattr(bramah, name)) for name in bramah.__all__ if name != "aio"
    }
    for title, names in SECTIONS.items():
        yield f"## {title}"
        for name in names.split():
            yield from describe(items.pop(name))
    yield "## Other values"
    rows = ["| exception | derives from | meaning |", "|---|---|---|"]
    for name, item in items.items():
        if not issubclass(item, bramah.Error):
            yield from describe(item)
        elif item is not bramah.Error:
            bases = ", ".join(f"`{base.__name__}`" for base in item.__bases__)
            rows.append(f"| `{name}` | {bases} | {item.__doc__} |")
    yield from ["## Exceptions", *describe(bramah.Error), "\n".join(rows)]
    yield from ["## bramah.testing", *describe(testing.Cell), "### pytest fixtures"]
    for node in ast.parse(inspect.getsource(pytest_plugin)).body:
        yield from describe_function(node)


def render() -> str:
    return "\n\n".join(paragraphs()) + "\n"


if __name__ == "__main__":
    TARGET.write_text(render())
