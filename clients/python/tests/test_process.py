"""Forks, signals and the exit of the interpreter."""

import asyncio
import gc
import pickle
import signal
import threading
import warnings

import pytest

import bramah
from bramah import Client
from bramah.testing import Cell
from support import eventually, output_of, python, run_script, waiters

PRELUDE = """
        import os, signal, sys, threading, bramah
        path = sys.argv[1]
        client = bramah.connect(lease=60, timeout=60)
"""


def test_a_forked_child_neither_uses_nor_harms_the_session(cell: Cell, path: str) -> None:
    script = """
        with client, client.lock(path) as lock, client.watch_file(path) as config:
            if os.fork() == 0:
                for use in (lambda: client.get(path), lambda: next(config), lambda: config.current):
                    try:
                        use()
                    except bramah.Forked:
                        print("forked")
                print(lock.held, bramah.connect(timeout=60).exists(path))
                sys.exit()
            assert os.wait()[1] == 0
            client.check_sequencer(lock.sequencer)
    """
    assert run_script(cell, PRELUDE + script, path).split() == ["forked"] * 3 + ["False", "True"]


def test_a_client_cannot_be_sent_to_a_process_pool(client: Client) -> None:
    with pytest.raises(TypeError, match="connect there"):
        pickle.dumps(client)


def test_the_exit_ends_the_session_despite_a_blocked_thread(cell: Cell, client: Client, path: str) -> None:
    script = """
        client.lock(path, lock_delay=60)
        client.ephemeral(path + "-file")
        threading.Thread(target=list, args=[client.watch(path)], daemon=True).start()
        bramah._core.session._END_TIMEOUT = bramah._core.runtime._STOP_TIMEOUT = 50  # The machine may stall.
    """
    run_script(cell, PRELUDE + script, path)
    assert client.lock(path, timeout=0).held
    assert not client.exists(f"{path}-file")


def test_a_worker_reconnects_after_the_main_thread_has_returned(cell: Cell, path: str) -> None:
    script = """
        def work():
            threading.main_thread().join()
            client._inner._runtime.post(client._inner._session._drop_stream)
            print(client.exists("/"))
        threading.Thread(target=work).start()
    """
    assert run_script(cell, PRELUDE + script, path) == "True\n"


def test_ctrl_c_leaves_the_queue_and_keeps_the_client(cell: Cell, client: Client, path: str) -> None:
    script = """
        signal.signal(signal.SIGINT, signal.default_int_handler)
        watch = client.watch(path)
        try:
            client.lock(path)
        except KeyboardInterrupt:
            print(watch.next().kind.name)
    """
    with client.lock(path), python(cell, "-c", "if True:" + PRELUDE + script, path) as process:
        eventually(lambda: waiters(client, path))
        process.send_signal(signal.SIGINT)
        eventually(lambda: not waiters(client, path))
        client.set(path, "go on")
        assert output_of(process) == "CONTENTS_MODIFIED\n"


def test_a_closed_client_leaves_no_thread(cell: Cell, path: str) -> None:
    before = set(threading.enumerate())
    with cell.connect() as client:
        client.watch_file(path)
    eventually(lambda: set(threading.enumerate()) <= before)


def test_a_dropped_client_warns_and_closes_unless_it_keeps_something(
    cell: Cell, client: Client, path: str, recwarn: pytest.WarningsRecorder
) -> None:
    warnings.simplefilter("always")
    idle, keeping = cell.connect(), cell.connect()
    lock = idle.lock(path)
    keeping.ephemeral(f"{path}-file")
    threads = [dropped._inner._runtime._thread for dropped in (idle, keeping)]
    del idle
    lock.release()
    del lock, keeping
    eventually(lambda: gc.collect() >= 0 and threads[0].has_stopped and len(recwarn) >= 2)
    assert "dropped without close" in str(recwarn.pop(ResourceWarning).message)
    assert client.exists(f"{path}-file")
    assert not threads[1].must_stop
    threads[1].stop()


def test_a_lazy_client_has_a_session_in_each_process_and_workers_end_theirs(
    cell: Cell, client: Client, path: str
) -> None:
    script = """
        import multiprocessing, sys, threading, bramah
        bramah._core.session._END_TIMEOUT = bramah._core.runtime._STOP_TIMEOUT = 50  # The machine may stall.
        path, client = sys.argv[1], bramah.connect(lease=60, timeout=60, lazy=True)
        counter = client.counter(path)
        print(threading.active_count(), counter.increment(), flush=True)

        def work(name):
            if name == "thread":
                threading.main_thread().join()
            client.ephemeral(f"{path}-{name}")
            print(counter.increment(), flush=True)

        def leave_it_to_a_thread():
            client.exists("/")
            threading.Thread(target=work, args=["thread"]).start()

        for target in (lambda: work("main"), leave_it_to_a_thread):
            worker = multiprocessing.get_context("fork").Process(target=target)
            worker.start()
            worker.join()
        print(client.exists(f"{path}-main"), client.exists(f"{path}-thread"))
    """
    assert run_script(cell, script, path).split() == ["1", "1", "2", "3", "False", "False"]


@pytest.mark.parametrize(
    "patch", ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"]
)
def test_the_client_has_a_real_thread_among_greenlets(cell: Cell, path: str, patch: str) -> None:
    script = f"""
        {patch}
        import asyncio, logging, sys, threading, time, bramah
        logging.basicConfig(level=logging.INFO, stream=sys.stdout, format="%(message)s")
        path = sys.argv[1]
        with bramah.connect(lease=60, timeout=60) as client, bramah.connect(lease=1, timeout=60) as brief:
            asyncio.run(asyncio.sleep(0))
            with client.watch(path) as watch:
                threading.Timer(0.01, client.set, [path, "from another greenlet"]).start()
                print(watch.next(timeout=60).kind.name)
            session, deadline = brief._inner._session, time.monotonic() + 50
            before = session.lease.valid_until
            while session.lease.valid_until <= before:
                assert time.monotonic() < deadline, "no renewal while the application computes"
    """
    output = run_script(cell, script, path)
    assert "CREATED" in output
    assert "is healthy" in output


@pytest.mark.parametrize("place", ["__init__", "__enter__", "__exit__"])
def test_an_interrupt_beside_the_block_releases_the_lock(
    client: Client, path: str, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(bramah._blocking._Scope, place, interrupt)
        with pytest.raises(KeyboardInterrupt), client.lock(path):
            pass
    eventually(lambda: gc.collect() >= 0 and is_free(client, path))


@pytest.mark.parametrize("form", ["direct", "unpacked", "returned", "async"])
def test_an_interrupt_before_the_block_is_entered_releases_the_lock(
    client: Client, path: str, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise TimeoutError

    def get_lock() -> bramah.Lock:
        return client.lock(path)

    async def enter() -> None:
        if form == "direct":
            with client.lock(path):
                pass
        elif form == "unpacked":
            with client.lock(*[path]):
                pass
        elif form == "returned":
            with get_lock():
                pass
        else:
            async with client._inner.lock(path):
                pass

    with monkeypatch.context() as patch:
        patch.setattr(bramah.Lock, "__enter__", interrupt)
        patch.setattr(bramah.aio.Lock, "__aenter__", interrupt)
        with pytest.raises(TimeoutError):
            asyncio.run(enter())
    eventually(lambda: gc.collect() >= 0 and is_free(client, path))


@pytest.mark.parametrize("form", ["direct", "returned", "async"])
def test_a_dropped_lock_stays_held(
    client: Client, path: str, form: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def drop() -> None:
        async with client._inner.lock(f"{path}-outer"):
            if form == "direct":
                client.lock(path)
            elif form == "returned":
                (lambda: client.lock(path))()
            else:
                await client._inner.lock(path)

    asyncio.run(drop())
    eventually(lambda: gc.collect() >= 0 and "was dropped" in caplog.text)
    assert not is_free(client, path)


def is_free(client: Client, path: str) -> bool:
    try:
        client.lock(path, timeout=0).release()
    except bramah.LockHeld:
        return False
    return True
