"""Forks, signals and the exit of the interpreter."""

import pickle
import signal
import threading

import pytest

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
