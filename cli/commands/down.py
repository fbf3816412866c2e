"""`shoal down`: stop a local cluster."""

from __future__ import annotations

import signal
from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.local.nodes import STOP_TIMEOUT, until_stopped
from shoal.cli.local.state import require_state


async def run_down(directory: Path, printer: Printer) -> int:
    """Stop the recorded nodes: SIGTERM to all, SIGKILL to those that hang."""
    cluster = require_state(directory)
    alive = cluster.alive
    for process in alive:
        process.signal(signal.SIGTERM)
    await until_stopped(directory, lambda: not cluster.alive)
    killed = cluster.alive
    for process in killed:
        process.signal(signal.SIGKILL)
    if killed:
        printer.warning(
            f"{len(killed)} nodes did not stop within {STOP_TIMEOUT:g} s, nor save data, and were killed."
        )
    printer.ok(f"Stopped {len(alive)} nodes." if alive else "No node was running.")
    printer.document({"stopped": [process.pid for process in alive]})
    return 0
