"""`shoal down`: stop a local cluster."""

from __future__ import annotations

from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.folders import delete_cluster
from shoal.cli.local.membership import read_membership
from shoal.cli.local.nodes import STOP_TIMEOUT, stop_processes
from shoal.cli.local.state import locked, require_state


async def run_down(directory: Path, printer: Printer, *, port: int | None, delete: bool) -> int:
    """Stop the recorded nodes: SIGTERM to all, SIGKILL to those that hang."""
    with locked(directory):
        cluster = require_state(directory)
        if delete and port not in (None, *cluster.ports):
            raise CliError(f"the cluster in {directory} has no node on port {port}; nothing was deleted")
        alive, outsiders = cluster.alive, read_membership(directory, cluster).outsiders
        killed = await stop_processes(directory, alive, needs_data=not delete)
        kept = delete_cluster(directory, cluster) if delete else []
    if killed:
        printer.warning(
            f"Killed {count(killed, 'node')} that neither stopped within {STOP_TIMEOUT:g} s nor saved data."
        )
    stopped = f"the server on port {cluster.ports[0]}" if cluster.standalone else count(len(alive), "node")
    printer.ok(f"Stopped {stopped}." if alive else "No node was running.")
    for address in outsiders:
        printer.warning(f"Node {address} was left as it is, because shoal up did not start it.")
    if delete:
        printer.ok(f"Deleted the {cluster.kind} in {directory}.")
    for folder in kept:
        printer.warning(f"Kept {folder}, which holds files that shoal up did not make.")
    printer.document({"stopped": [process.pid for process in alive]})
    return 0
