"""Runs the commands of `shoal` as an operator does: one at a time, each in a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import trio

from shoal.cli.errors import CliError

LOG_FILE = "commands.log"
TIMEOUT_SECONDS = 30.0
"""A command may wait much longer for a stopped node, which only a later operation would start."""


class RefusedError(CliError):
    """An operation was impossible in the cluster's state, or did not finish. That breaks no guarantee."""


async def run_tool(
    directory: Path,
    arguments: Sequence[object],
    on_output: Callable[[], None] = lambda: None,
    interrupt: Callable[[], Awaitable[None]] = trio.sleep_forever,
) -> None:
    """Run a command, and append its output to the log. If `interrupt` returns first, kill the command.

    Raises RefusedError if the command fails or times out, and CliError if it crashes.
    """
    words = [str(word) for word in arguments]
    environment = {name: value for name, value in os.environ.items() if name != "REDISCLI_AUTH"}
    process = await trio.lowlevel.open_process(
        [sys.executable, "-u", "-P", "-m", "shoal.cli.main", *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment,
        start_new_session=True,
    )
    assert process.stdout is not None
    output = bytearray()

    async def interrupt_command() -> None:
        await interrupt()
        nursery.cancel_scope.cancel()

    try:
        with trio.move_on_after(TIMEOUT_SECONDS) as deadline:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(interrupt_command)
                async for data in process.stdout:
                    output += data
                    on_output()
                await process.wait()
                nursery.cancel_scope.cancel()
        status = process.returncode
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await process.stdout.aclose()
        text = output.decode(errors="replace")
        with (directory / LOG_FILE).open("a") as log:
            print("$ shoal", *words, f"\n{text}", file=log)
    if "Traceback (most recent call last)" in text:
        raise CliError(f"shoal {words[0]} crashed; see {LOG_FILE}")
    if deadline.cancelled_caught:
        raise RefusedError("timed out")
    if status:
        raise RefusedError(f"see {LOG_FILE}")
