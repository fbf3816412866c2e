"""`shoal set-timeout`: set `cluster-node-timeout` on every node."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.liveness import explain_absence
from shoal.cli.topology.views import LiveNode
from shoal.support.error_texts import KnownError

_SHORTEST_MS = 100


async def run_set_timeout(
    seed: Address, credentials: Credentials, printer: Printer, *, milliseconds: int
) -> None:
    """Run CONFIG SET and CONFIG REWRITE on all nodes. Each node must succeed.

    A node without a configuration file has not failed, because it has nothing to rewrite.
    """
    if milliseconds < _SHORTEST_MS:
        raise CliError(
            "Setting a node timeout of less than 100 milliseconds is a bad idea; give 100 or more."
        )
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        unsaved: set[str] = set()

        async def set_one(node: LiveNode) -> str | None:
            link = cluster.connection(node.id)
            try:
                await link.call("CONFIG", "SET", "cluster-node-timeout", milliseconds)
            except CliError as failure:
                return str(failure)
            try:
                await link.call("CONFIG", "REWRITE")
            except CliError as failure:
                unsaved.add(node.id)
                if not KnownError.NO_CONFIG_FILE.matches(failure):
                    return str(failure)
            return None

        printer.step("Reconfiguring node timeout in every cluster node...")
        outcomes = await for_each(list(view.nodes), set_one)
        for node, failure in zip(view.nodes, outcomes, strict=True):
            if failure is None:
                printer.line(f"*** New timeout set for {node.address}")
            else:
                printer.fail(f"{node.address}: {failure}")
                printer.line(f"ERR setting node-timeout for {node.address}: {failure}")
        if names := ", ".join(str(node.address) for node in view.nodes if node.id in unsaved):
            printer.warning(
                f"The new timeout is in effect, but not saved in a configuration file, on {names}. "
                f"To keep it, start them with --cluster-node-timeout {milliseconds}."
            )
        for lost in view.unreachable:
            printer.error(f"Node {lost} did not answer: {explain_absence(view, lost)}")
        failed = sum(failure is not None for failure in outcomes)
        printer.step(f"New node timeout set. {len(view.nodes) - failed} OK, {failed} ERR.")
        printer.document({"set": len(view.nodes) - failed, "failed": failed})
