"""`shoal rebalance`: distribute the slots among the primaries by weight."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import partial

from shoal.cli.console.output import Printer, confirm
from shoal.cli.console.wording import count
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.migration.capacity import require_durable_replicas, require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_display import show_moves
from shoal.cli.migration.plan_runner import move_slots, report_dry_run
from shoal.cli.migration.preparation import (
    RESUMING,
    require_movable,
    resumed_moves,
    warn_of_emptied_primaries,
)
from shoal.cli.migration.saved_plans import encode_plan, remaining_moves
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import OpenSlot
from shoal.cli.topology.key_counts import bytes_to_move, keys_to_move
from shoal.cli.topology.liveness import known_ids
from shoal.cli.topology.planned import with_moves
from shoal.cli.topology.single_shard import check_may_split
from shoal.cli.topology.slot_plans import plan_by_load, plan_rebalance
from shoal.cli.topology.views import Topology
from shoal.cluster.plans import Move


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
    simulate: bool,
    yes: bool = False,
    force: bool = False,
) -> None:
    """Move the fewest slots that give every primary its share of the slots, keys or bytes.

    Like redis-cli, it does not ask, even on a terminal: a script that is started there has one too.
    """
    async with open_cluster(seed, credentials) as cluster:
        open_slots = await require_movable(cluster, printer)
        view = cluster.view
        named = sorted(f"{view.find_member(text).entry.id}={weight}" for text, weight in weights)
        request = f"rebalance {by} {threshold} {use_empty_primaries} {' '.join(named)}"
        journal = Journal("slots", known_ids(view.nodes[0]), request)
        moves = journal.read(partial(remaining_moves, view))
        if moves is None:
            shares = _weights(view, weights, use_empty_primaries, printer)
            moves = await _plan(cluster, open_slots, shares, by, threshold)
            if moves:
                total = float(sum(shares.values()))
                printer.trace(f"Rebalancing across {count(len(shares), 'node')}. Total weight = {total:.2f}")
            elif use_empty_primaries:
                _explain_no_empty_primary(view, printer)
        else:
            printer.warning(RESUMING)
        if not moves:
            if not simulate:
                journal.delete()
            _report_balanced(threshold, printer)
            printer.document({"moved_slots": 0, "moved_keys": 0, "moves": []})
            return
        await show_moves(cluster, moves, printer)
        warn_of_emptied_primaries(view, moves, printer)
        ends_single_shard = check_may_split(view, printer)
        await require_durable_replicas(cluster, moves, printer, dry_run=simulate)
        await require_room(cluster, moves, printer, force=force)
        await warn_of_plan(cluster, with_moves(view, moves), printer)
        if simulate:
            report_dry_run(moves, printer)
            return
        if ends_single_shard and not confirm(printer, "Split this shard?", assume_yes=yes):
            printer.document({"moved_slots": 0, "moved_keys": 0, "moves": []})
            return
        journal.save(encode_plan(view, moves))
        with journal.kept_alive():
            printer.document(await move_slots(cluster, moves, printer, options, force=force))
        journal.delete()


async def _plan(
    cluster: Cluster,
    open_slots: Sequence[OpenSlot],
    shares: Mapping[str, Fraction],
    by: str,
    threshold: float,
) -> list[Move]:
    """Plan to finish the open slots, and then to even out the rest."""
    moves = resumed_moves(open_slots)
    slots = _slots_after(cluster.view, moves, shares)
    if by == "slots":
        return moves + plan_rebalance(slots, shares, threshold)
    return moves + plan_by_load(slots, await _measure(cluster, by), shares, threshold)


def _report_balanced(threshold: float, printer: Printer) -> None:
    if printer.is_brief:
        printer.ok(f"Nothing to move: every primary is within {threshold:g}% of its share.")
    else:
        text = f"*** No rebalancing needed! All nodes are within the {threshold:.2f}% threshold."
        printer.line(text, "\x1b[33;1m")


def _explain_no_empty_primary(view: Topology, printer: Printer) -> None:
    """Say how a spare replica, such as a primary that was drained, can get slots again."""
    if not view.replicas or not all(node.entry.ranges for node in view.primaries):
        return
    seed = view.primaries[0].address
    printer.warning(
        "No primary is empty: one that gives away its last slot becomes a replica. To make a replica an "
        f"empty primary, run: shoal del-node {seed} REPLICA && shoal add-node REPLICA {seed}"
    )


async def _measure(cluster: Cluster, by: str) -> dict[int, int]:
    """Return the keys or bytes of each slot on its owner."""
    measure = keys_to_move if by == "keys" else bytes_to_move
    primaries = cluster.view.primaries
    columns = await for_each(primaries, lambda node: measure(cluster, node.id, node.slots))
    loads: dict[int, int] = {}
    for node, column in zip(primaries, columns, strict=True):
        loads.update(zip(node.slots, column, strict=True))
    return loads


def _slots_after(
    view: Topology, moves: Sequence[Move], shares: Mapping[str, Fraction]
) -> dict[str, list[int]]:
    """Return the slots that each participating node will own after `moves`."""
    owner = {slot: node.id for node in view.primaries for slot in node.slots}
    owner.update({slot: move.target for move in moves for slot in move.slots})
    slots: dict[str, list[int]] = {node_id: [] for node_id in shares}
    for slot, node_id in owner.items():
        if node_id in slots:
            slots[node_id].append(slot)
    return slots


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
