"""The examples, the documentation, the generated code and the types."""

import ast
import graphlib
import inspect
import re
from importlib.util import resolve_name
from typing import Any, assert_type
from unittest import mock

import pytest

import bramah
import generate_docs
import generate_proto
from bramah import Client
from bramah.testing import Cell
from support import PATIENCE, ROOT, eventually, output_of, python, run_script, waiters


def test_the_counter_example(cell: Cell, client: Client) -> None:
    with python(cell, "examples/counter.py") as first, python(cell, "examples/counter.py") as second:
        assert all("drew 1000 different" in output_of(process) for process in (first, second))
    assert client.counter("/examples/visits").get() == 2000


def test_the_service_example(cell: Cell, client: Client) -> None:
    assert len((ROOT / "examples/service.py").read_text().splitlines()) < 50
    latest = client.watch_file("/reports/latest")

    def expect(text: str) -> None:
        eventually(lambda: (file := latest.current) and file.text == text)

    with python(cell, "examples/service.py", "a", "1") as first:
        expect("hello from a")
        with python(cell, "examples/service.py", "b", "2"):
            eventually(lambda: waiters(client, "/reports/leader"))
            client.set("/reports/greeting", "hi")
            first.terminate()
            output_of(first)
            expect("hi from b")
            eventually(lambda: list(client.registry().lookup("reports")) == ["b"])


def readme_examples() -> list[str]:
    return re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.S)


def test_the_worker_of_the_readme(cell: Cell, client: Client) -> None:
    worker, election = readme_examples()[2], client.election("/jobs/worker")
    assert len(worker.splitlines()) <= 10
    with python(cell, "-c", worker) as process:
        assert process.stdout
        first = process.stdout.readline()
        leader = election.leader()
        assert leader
        assert first == f"working under {leader.sequencer}\n"
        cell.expire(leader.session)
        eventually(lambda: (new := election.leader()) and new.sequencer.is_newer_than(leader.sequencer))
        process.terminate()
        output_of(process)
    assert election.campaign("next", timeout=PATIENCE).held


def test_the_readme(cell: Cell, client: Client, path: str) -> None:
    blocking, asynchronous, _, observer, test = readme_examples()
    output = run_script(cell, blocking + asynchronous + observer)
    assert re.fullmatch(r"visitor \d+\nleading in term \d+\nexists /jobs [\d.]+ s NoneType\n", output)
    names: dict[str, Any] = {}
    exec(test, names)
    names["test_an_expired_session_loses_its_lock"](cell, client, path)


def test_the_generated_files_are_current() -> None:
    for name in ("bramah_pb2.py", "bramah_pb2.pyi"):
        is_current = (generate_proto.TARGET / name).read_text().startswith(generate_proto.header())
        assert is_current, "bramah.proto has changed: run clients/python/tools/generate_proto.py"
    assert generate_docs.TARGET.read_text() == generate_docs.render(), "run tools/generate_docs.py"


def test_both_apis_have_the_same_members() -> None:
    for name in set(bramah.aio.__all__) - {"Opening"}:
        different = set(dir(getattr(bramah, name))) ^ set(dir(getattr(bramah.aio, name)))
        assert {member for member in different if not member.startswith("_")} <= {"protect"}


def test_the_blocking_api_keeps_its_types(client: Client, path: str) -> None:
    """mypy checks this too, and would report the ignore as unused if the signature were lost."""
    assert assert_type(client.watch_file(path).current, bramah.File | None) is None
    assert assert_type(client.counter(path).increment(), int) == 1
    with client.lock(path) as lock:
        assert assert_type(lock.held, bool)
    with pytest.raises(TypeError):
        client.lock(path, wait=1)  # type: ignore[call-arg]
    with pytest.raises(TypeError, match="connect"):
        Client("localhost:1")


def test_a_mock_of_the_blocking_client_has_plain_methods() -> None:
    fake = mock.Mock(spec=Client)
    fake.exists.return_value = False
    assert fake.exists("/a") is False
    # Newer Pythons decide by the unwrapped method.
    assert not inspect.iscoroutinefunction(inspect.unwrap(Client.exists))
    assert inspect.signature(Client.lock).return_annotation is bramah.Lock


def test_a_cell_that_cannot_start_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(RuntimeError, match="no-such-flag"):
        Cell(flags=["--no-such-flag"])
    monkeypatch.setenv("BRAMAH_PROGRAM", "no-such-program")
    with pytest.raises(FileNotFoundError, match="set BRAMAH_PROGRAM"):
        Cell()


def test_no_modules_import_each_other() -> None:
    """Imports that only a type checker sees count too."""
    imports: dict[str, set[str]] = {}
    for file in (ROOT / "src").rglob("*.py"):
        *package, name = file.relative_to(ROOT / "src").with_suffix("").parts
        imports[".".join([*package, name])] = {
            resolve_name("." * node.level + node.module, ".".join(package))
            for node in ast.walk(ast.parse(file.read_text()))
            if isinstance(node, ast.ImportFrom) and node.module
        }
    assert "bramah.aio._recipes" in imports["bramah.aio._client"]
    graphlib.TopologicalSorter(imports).prepare()
