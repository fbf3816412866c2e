"""`shoal down`: stop a local cluster."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.folders import delete_cluster
from shoal.cli.local.inventory import LocalServer, take_inventory
from shoal.cli.local.membership import read_membership
from shoal.cli.local.nodes import STOP_TIMEOUT, kill_processes, stop_processes
from shoal.cli.local.port_change import finish_port_change
from shoal.cli.local.ports import node_at
from shoal.cli.local.state import add_to_index, locked, require_state
from shoal.cli.local.unsaved import require_aofs_in_use


async def run_down(server: LocalServer, printer: Printer, *, port: int | None, delete: bool) -> None:
    """Stop the recorded nodes: SIGTERM to all, SIGKILL to those that hang."""
    if server.is_lost:
        await _stop_lost(server, printer, delete=delete)
        return
    directory = server.directory
    with locked(directory):
        finish_port_change(directory)
        cluster = require_state(directory)
        if delete and port is not None and not node_at(cluster, port):
            raise CliError(f"the cluster in {directory} has no node on port {port}; nothing was deleted")
        if not delete:
            require_aofs_in_use(directory, cluster, cluster.ports)
        alive = cluster.alive
        unmanaged = read_membership(directory, cluster).unmanaged
        add_to_index(directory, cluster)  # the folder may have a new name, or come from an earlier release
        killed = await stop_processes(directory, alive, needs_data=not delete)
        kept = delete_cluster(directory, cluster) if delete else []
    take_inventory()  # drops the entries of the index that are no longer needed
    if killed:
        printer.loss(
            f"Killed {count(killed, 'node')} that neither stopped within {STOP_TIMEOUT:g} s nor saved data. "
            "Unsaved writes are lost.",
            is_accepted=delete,
        )
    stopped = f"the server on port {cluster.ports[0]}" if cluster.standalone else count(len(alive), "node")
    printer.result(f"Stopped {stopped}." if alive else "No node was running.")
    for address in unmanaged:
        printer.warning(f"Node {address} was left as it is, because shoal up did not start it.")
    if delete:
        printer.ok(f"Deleted the {cluster.kind} in {directory}.")
    for folder in kept:
        printer.warning(f"Kept {folder}, which holds files that shoal up did not make.")
    printer.document({"stopped": [process.pid for process in alive], "directory": str(directory)})


async def _stop_lost(server: LocalServer, printer: Printer, *, delete: bool) -> None:
    """Kill nodes whose folder is gone, but only with --delete.

    These nodes have the only copy of their data. No file is deleted, because no cluster.json lists them.
    """
    if not delete:
        raise server.explain_loss()
    alive = server.cluster.alive
    pids = server.pids
    await kill_processes(alive)
    take_inventory()
    printer.ok(f"Stopped {server.name} ({pids}), whose folder was gone.")
    printer.document({"stopped": [process.pid for process in alive], "directory": str(server.directory)})
