"""`shoal failover`: promote a replica, and wait until it serves its shard."""

from __future__ import annotations

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError, UnavailableError
from shoal.cli.local.journal import Journal
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import describe_nodes
from shoal.cli.topology.liveness import known_ids
from shoal.cli.topology.planned import with_failover
from shoal.cli.topology.promotion import (
    Mode,
    choose_replica,
    name_of,
    promote,
    require_possible,
    wait_until_promoted,
    wait_until_settled,
)
from shoal.cli.topology.views import LiveNode, Unreachable

_PENDING_SECONDS = 5.0
"""By default, a replica gives up a manual failover after this time."""


async def run_failover(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    node: str,
    mode: Mode,
    timeout: float,
    dry_run: bool,
) -> None:
    """Promote `node`, or the best of its replicas. Succeeds once that serves as the primary."""
    async with open_cluster(seed, credentials) as cluster:
        named = cluster.view.find_member(node)
        journal = Journal("failover", known_ids(cluster.view.nodes[0]), named.entry.id)
        promoted = await _find_promoted(cluster, journal, timeout)
        replica, primary = promoted or await _plan(cluster, named, mode, printer)
        if promoted:
            printer.warning(f"An interrupted run of this command has promoted {replica.address} already.")

        started = trio.current_time()
        if dry_run:
            printer.line("Simulated only: nothing was changed.")
        else:
            if not promoted:
                journal.save({"replica": replica.id, "primary": primary.entry.id})
                try:
                    await promote(cluster, replica, mode, timeout)
                except UnavailableError:
                    raise  # the request may have arrived
                except CliError:
                    journal.delete()  # a later promotion is not this run's work
                    raise
            await wait_until_settled(cluster, replica, primary, started + timeout, printer)
            journal.delete()
        printer.document(
            {
                "promoted": not dry_run,
                "mode": mode.value,
                "primary": _describe(replica),
                "former_primary": _describe(primary),
                "seconds": round(trio.current_time() - started, 3),
                "nodes": describe_nodes(cluster.view),
            }
        )


async def _find_promoted(
    cluster: Cluster, journal: Journal, timeout: float
) -> tuple[LiveNode, LiveNode | Unreachable] | None:
    """Return the replica that an interrupted run has promoted, and its former primary.

    Without this, the same command would find the roles swapped, and swap them back.
    """
    view = cluster.view
    pair = journal.read(lambda saved: (view.find(saved["replica"]), view.find_member(saved["primary"])))
    if pair is None:
        return None
    replica, _ = pair
    deadline = trio.current_time() + min(_PENDING_SECONDS, timeout)
    return pair if await wait_until_promoted(cluster, replica.id, deadline) else None


async def _plan(
    cluster: Cluster, named: LiveNode | Unreachable, mode: Mode, printer: Printer
) -> tuple[LiveNode, LiveNode | Unreachable]:
    """Choose and show the replica to promote. Returns it and its primary."""
    replica = await choose_replica(cluster, named, mode)
    if replica.entry.primary_id is None:
        raise CliError(f"{replica.address} does not know its primary; see shoal why {replica.address}")
    primary = cluster.view.find_member(replica.entry.primary_id)
    await require_possible(cluster, replica, primary, mode)
    printer.step(f"Promoting {replica.address} in place of {name_of(primary)}")
    if mode is not Mode.NORMAL:
        printer.loss(f"With --{mode}, writes that the replica has not received are lost.", is_accepted=True)
    await warn_of_plan(cluster, with_failover(cluster.view, replica.id), printer)
    return replica, primary


def _describe(node: LiveNode | Unreachable) -> Json:
    return {"id": node.entry.id, "address": str(node.address)}
