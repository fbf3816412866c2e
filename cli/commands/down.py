"""`shoal down`: stop a local cluster."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.local import certificates
from shoal.cli.local.nodes import STOP_TIMEOUT, stop_processes
from shoal.cli.local.state import STATE_FILE, LocalCluster, locked, node_directory, require_state


async def run_down(directory: Path, printer: Printer, *, delete: bool) -> int:
    """Stop the recorded nodes: SIGTERM to all, SIGKILL to those that hang."""
    with locked(directory):
        cluster = require_state(directory)
        alive = cluster.alive
        killed = await stop_processes(directory, alive)
        if delete:
            _delete(directory, cluster)
    if killed:
        printer.warning(
            f"{killed} nodes did not stop within {STOP_TIMEOUT:g} s, nor save data, and were killed."
        )
    printer.ok(f"Stopped {len(alive)} nodes." if alive else "No node was running.")
    if delete:
        printer.ok(f"Deleted the cluster in {directory}.")
    printer.document({"stopped": [process.pid for process in alive]})
    return 0


def _delete(directory: Path, cluster: LocalCluster) -> None:
    """Delete only what `shoal up` created, since `--dir` may name a directory with other files."""
    folders = [node_directory(directory, port) for port in cluster.ports]
    if cluster.tls:
        folders.append(directory / certificates.FOLDER)
    for folder in folders:
        with suppress(FileNotFoundError):
            shutil.rmtree(folder)
    (directory / STATE_FILE).unlink()
    with suppress(OSError):
        directory.rmdir()
