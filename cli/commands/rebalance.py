"""`shoal rebalance`: distribute the slots among the primaries by weight."""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction
from functools import partial

from shoal.cli.console.output import Printer, confirm
from shoal.cli.console.wording import count
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.migration.capacity import require_durable_replicas, require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.preparation import (
    RESUMING,
    require_movable,
    resumed_moves,
    warn_of_emptied_primaries,
)
from shoal.cli.migration.saved_plans import encode_plan, remaining_moves
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.planning.display import NOTHING_MOVED, report_dry_run, show_outcome, show_plan
from shoal.cli.planning.planner import Plan
from shoal.cli.planning.proposal import Proposal, no_room, propose
from shoal.cli.planning.request import for_shares
from shoal.cli.planning.stages import move_in_stages
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.liveness import known_ids
from shoal.cli.topology.planned import with_moves
from shoal.cli.topology.single_shard import check_may_split
from shoal.cli.topology.views import Topology


async def run_rebalance(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    weights: Sequence[tuple[str, Fraction]],
    use_empty_primaries: bool,
    threshold: float,
    by: str,
    dry_run: bool,
    yes: bool = False,
    force: bool = False,
) -> None:
    """Give every primary its share of the slots, keys, bytes or load.

    Like redis-cli, it does not ask, even on a terminal: a script that is started there has one too.
    """
    async with open_cluster(seed, credentials) as cluster:
        started = resumed_moves(await require_movable(cluster, printer))
        view = cluster.view
        named = sorted(f"{view.find_member(text).entry.id}={weight}" for text, weight in weights)
        command = f"rebalance {by} {threshold} {use_empty_primaries} {' '.join(named)}"
        journal = Journal("slots", known_ids(view.nodes[0]), command)
        remaining = journal.read(partial(remaining_moves, view))
        if remaining is None:
            shares = _weights(view, weights, use_empty_primaries, printer)
            request = for_shares(view, shares, threshold, started=started)
            proposal = await propose(cluster, request, printer, by=by, force=force, started=started)
            if proposal.moves:
                total = float(sum(shares.values()))
                printer.trace(f"Rebalancing across {count(len(shares), 'node')}. Total weight = {total:.2f}")
            elif use_empty_primaries:
                _explain_no_empty_primary(view, printer)
        else:
            printer.warning(RESUMING)
            proposal = Proposal(Plan(), started=remaining)
        moves = proposal.moves
        if not moves:
            if not dry_run:
                journal.delete()
            if remaining is None:
                await _report_no_moves(cluster, proposal, threshold, printer)
            else:
                printer.ok("Nothing to move: that plan is finished.")
                printer.document(NOTHING_MOVED)
            return
        outcome = await show_plan(cluster, proposal, printer)
        warn_of_emptied_primaries(view, moves, printer)
        ends_single_shard = check_may_split(view, printer)
        await require_durable_replicas(cluster, moves, printer, dry_run=dry_run)
        await require_room(cluster, proposal.stages[0], printer, force=force)
        await warn_of_plan(cluster, with_moves(view, moves), printer)
        if dry_run:
            report_dry_run(moves, outcome, printer)
            return
        if ends_single_shard and not confirm(printer, "Split this shard?", assume_yes=yes):
            printer.document(NOTHING_MOVED)
            return
        if len(proposal.stages) == 1:  # a journal does not keep their order, so a rerun plans the rest anew
            journal.save(encode_plan(view, moves))
        with journal.kept_alive():
            moved = await move_in_stages(cluster, proposal.stages, printer, options, force=force)
        printer.document(moved | outcome)
        journal.delete()


async def _report_no_moves(cluster: Cluster, proposal: Proposal, threshold: float, printer: Printer) -> None:
    """Say why nothing moves. Raises CliError if only evictions would help."""
    plan = proposal.plan
    if plan.full:
        raise no_room(cluster.view, plan.full[0])
    outcome = await show_outcome(cluster, proposal, printer) if proposal.costs or not plan.is_even else {}
    if not plan.is_even:
        printer.line("Nothing to move: no plan would make the shards clearly more even.")
    elif printer.is_brief:
        printer.ok(f"Nothing to move: every primary is within {threshold:g}% of its share.")
    else:
        text = f"*** No rebalancing needed! All nodes are within the {threshold:.2f}% threshold."
        printer.line(text, "\x1b[33;1m")
    printer.document(NOTHING_MOVED | outcome)


def _explain_no_empty_primary(view: Topology, printer: Printer) -> None:
    """Say how a spare replica, such as a primary that was drained, can get slots again."""
    if not view.replicas or not all(node.entry.ranges for node in view.primaries):
        return
    seed = view.primaries[0].address
    printer.warning(
        "No primary is empty: one that gives away its last slot becomes a replica. To make a replica an "
        f"empty primary, run: shoal del-node {seed} REPLICA && shoal add-node REPLICA {seed}"
    )


def _weights(
    view: Topology, given: Sequence[tuple[str, Fraction]], use_empty_primaries: bool, printer: Printer
) -> dict[str, Fraction]:
    """Return the weight of each primary that takes part, 1 by default. Empty ones do so only on request."""
    named = {view.find_primary(text).id: weight for text, weight in given}
    shares = {
        node.id: named.get(node.id, Fraction(1))
        for node in view.primaries
        if node.entry.ranges or use_empty_primaries
    }
    for node in view.primaries:
        if node.id not in shares:
            printer.warning(f"{node.address} has no slots, and gets none without --use-empty-primaries.")
    if not any(shares.values()):
        raise CliError("all weights are zero; give at least one node a weight above 0")
    return shares
