"""How work passes between the application and the client's thread."""

import asyncio
import threading
from collections.abc import Iterator
from unittest import mock

import pytest

from bramah._core.mailbox import BATCH
from bramah._core.runtime import Runtime, block_on
from support import PATIENCE


async def nothing() -> None:
    pass


@pytest.fixture
def runtime() -> Iterator[Runtime]:
    runtime = Runtime(nothing)
    yield runtime
    block_on(runtime.close())


def test_timers_run_during_a_burst(runtime: Runtime) -> None:
    posted, steps = threading.Event(), []
    runtime.post(lambda: posted.wait(PATIENCE))
    runtime.post(lambda: asyncio.get_running_loop().call_later(0, lambda: steps.append("timer")))
    for _ in range(10 * BATCH):
        runtime.post(lambda: steps.append("call"))
    posted.set()
    block_on(runtime.run(nothing))
    assert steps.index("timer") < steps.count("call") == 10 * BATCH


def test_many_results_wake_a_busy_application_once(runtime: Runtime) -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        with mock.patch.object(loop, "call_soon_threadsafe", wraps=loop.call_soon_threadsafe) as wake:
            calls = asyncio.gather(*(runtime.run(nothing) for _ in range(100)))
            await asyncio.sleep(0)
            block_on(runtime.run(nothing))
            assert wake.call_count == 1
        await asyncio.wait_for(calls, PATIENCE)

    asyncio.run(main())


def test_a_call_on_the_client_s_own_thread_does_not_deadlock(runtime: Runtime) -> None:
    async def finaliser() -> None:
        block_on(runtime.run(nothing))

    with pytest.raises(RuntimeError, match="__del__"):
        asyncio.run(asyncio.wait_for(runtime.run(finaliser), PATIENCE))
