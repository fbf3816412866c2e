"""`shoal del-node`: remove a node that has neither slots nor keys."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, expect_ok, open_cluster
from shoal.cli.topology.views import LiveNode, Unreachable


async def run_del_node(seed: Address, credentials: Credentials, printer: Printer, *, node_id: str) -> int:
    """Reassign the node's replicas, make all other nodes forget it, and reset it."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        printer.step(f"Removing node {node_id} from cluster {seed}")
        lost = next((each for each in view.unreachable if each.line.id == node_id.lower()), None)
        if lost is not None:
            await _forget_unreachable(cluster, lost, printer)
            return 0
        node = view.find(node_id)
        if node.line.ranges:
            raise CliError(f"Node {node.address} is not empty! Reshard data away and try again.")
        if node.line.is_primary and node.keys:
            # Its peers would drop their marks of open slots, and clients could not reach these keys.
            raise CliError(
                f"Node {node.address} has no slots but still holds keys, probably from an unfinished "
                "reshard. Run `shoal fix`, reshard data away and try again."
            )
        await _reassign_replicas(cluster, node, printer)
        await _forget(cluster, node.id, printer)
        printer.step("Sending CLUSTER RESET SOFT to the deleted node.")
        expect_ok(await cluster.connection(node.id).call("CLUSTER", "RESET", "SOFT"), "resetting it")
        printer.document({"removed": node.id})
    return 0


async def _forget_unreachable(cluster: Cluster, lost: Unreachable, printer: Printer) -> None:
    """Forget an unreachable node, provided that it has no slots or replicas."""
    owners = {node_id for node in cluster.view.nodes for node_id, _ in node.slot_owners()}
    if lost.line.id in owners or cluster.view.replicas_of(lost.line.id):
        raise CliError(
            f"Node {lost.line.host}:{lost.line.port} does not answer but still has slots or replicas; "
            "start it, or let a replica take over with CLUSTER FAILOVER FORCE"
        )
    await _forget(cluster, lost.line.id, printer)
    printer.warning(
        f"Node {lost.line.host}:{lost.line.port} did not answer: reset it before it is used again."
    )
    printer.document({"removed": lost.line.id})


async def _reassign_replicas(cluster: Cluster, node: LiveNode, printer: Printer) -> None:
    for replica in cluster.view.replicas_of(node.id):
        primary = cluster.view.least_replicated_primary(excluding=node.id)
        printer.step(f"{replica.address} as replica of {primary.address}")
        reply = await cluster.connection(replica.id).call("CLUSTER", "REPLICATE", primary.id)
        expect_ok(reply, "giving the replica another primary")
        await cluster.load()


async def _forget(cluster: Cluster, node_id: str, printer: Printer) -> None:
    """Send CLUSTER FORGET to all other nodes concurrently, so that gossip cannot add the node again."""
    printer.step("Sending CLUSTER FORGET messages to the cluster...")

    async def forget(other: LiveNode) -> None:
        try:
            await cluster.connection(other.id).call("CLUSTER", "FORGET", node_id)
        except ReplyError as error:
            if "Unknown node" not in str(error):
                raise
        except ConnectionLostError as problem:
            printer.warning(f"{problem}; it still knows the removed node")

    await for_each([node for node in cluster.view.nodes if node.id != node_id], forget)
