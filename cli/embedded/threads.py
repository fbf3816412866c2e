"""Waits for another thread, under asyncio or trio."""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import TypeVar

Result = TypeVar("Result")


async def run_to_completion(work: Callable[[], object]) -> None:
    """Run `work` in a thread. On cancellation, block until it has finished, so that nothing is half done."""
    with ThreadPoolExecutor(1) as thread:
        await wait_for(thread.submit(work))


async def wait_for(future: Future[Result]) -> Result:
    """Wait for a future. Cancellation leaves the future alone."""
    if not _is_in_trio():
        import asyncio

        return await asyncio.shield(asyncio.wrap_future(future))
    import trio

    done = trio.Event()
    token = trio.lowlevel.current_trio_token()

    def wake(_: object) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(done.set)

    future.add_done_callback(wake)
    await done.wait()
    return future.result()


def _is_in_trio() -> bool:
    try:
        sys.modules["trio"].lowlevel.current_task()
    except (KeyError, AttributeError, RuntimeError):  # AttributeError: another thread is importing trio
        return False
    return True
