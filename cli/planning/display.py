"""Shows a plan of slot moves before it runs."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count, size
from shoal.cli.errors import ReplyError
from shoal.cli.migration.plan_runner import describe_moves
from shoal.cli.observe.wording import microseconds
from shoal.cli.planning.obstacles import explain_obstacles
from shoal.cli.planning.proposal import Proposal
from shoal.cli.topology.databases import moving_databases
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.key_counts import keys_to_move
from shoal.cli.topology.views import Topology
from shoal.cluster.plans import Move
from shoal.cluster.slots import slot_ranges

NOTHING_MOVED: dict[str, Json] = {"moved_slots": 0, "moved_keys": 0, "moves": []}


async def show_plan(cluster: Cluster, proposal: Proposal, printer: Printer) -> dict[str, Json]:
    """Print the moves and their outcome. Returns the fields for `--json`."""
    await show_moves(cluster, proposal.moves, printer)
    return await show_outcome(cluster, proposal, printer)


async def show_moves(cluster: Cluster, moves: Sequence[Move], printer: Printer) -> None:
    """Print one line for each move, and one for each database that moves with its slot."""
    view = cluster.view
    for move in moves:
        route = f"from {view.address_of(move.source)} to {view.address_of(move.target)}"
        if printer.is_brief:
            keys = await _describe_keys(cluster, move)
            printer.line(f"Move {_describe_slots(move.slots)} {view.with_names(route)}{keys}")
        else:
            printer.line(f"Moving {count(len(move.slots), 'slot')} {route}")
    for line in moving_databases(view, moves):
        printer.line(line)


async def show_outcome(cluster: Cluster, proposal: Proposal, printer: Printer) -> dict[str, Json]:
    """Print each shard before and after, and what keeps them uneven. Returns the fields for `--json`."""
    view = cluster.view
    costs = proposal.costs
    rows = []
    shards: list[Json] = []
    for shard, states in _before_and_after(view, proposal.moves).items():
        counts = [len(slots) for slots in states]
        amounts = [round(sum(costs.get(slot, 0) for slot in slots)) for slots in states] if costs else counts
        address = view.address_of(shard)
        row = [view.with_names(address), _describe_change(counts, "slots")]
        rows.append([*row, _describe_change(amounts, proposal.unit)] if costs else row)
        before = {"slots": counts[0], proposal.unit: amounts[0]}
        after = {"slots": counts[1], proposal.unit: amounts[1]}
        shards.append({"id": shard, "address": address, "before": before, "after": after})
    heading = "load (CPU time)" if proposal.unit == "load" else proposal.unit
    printer.table(("primary", "slots", heading) if costs else ("primary", "slots"), rows)
    obstacles = await explain_obstacles(cluster, proposal, printer)
    return {"by": proposal.unit, "shards": shards, "obstacles": obstacles}


def report_dry_run(moves: Sequence[Move], outcome: dict[str, Json], printer: Printer) -> None:
    printer.line("Simulated only: nothing was moved.")
    printer.document({**NOTHING_MOVED, "moves": describe_moves(moves), **outcome})


def _before_and_after(view: Topology, moves: Sequence[Move]) -> dict[str, tuple[set[int], set[int]]]:
    """The slots of each shard that has or gets some."""
    primaries = sorted(view.primaries, key=lambda node: node.address)
    shards = {node.id: (set(node.slots), set(node.slots)) for node in primaries}
    for move in moves:
        shards[move.source][1].difference_update(move.slots)
        shards.setdefault(move.target, (set(), set()))[1].update(move.slots)
    return {shard: states for shard, states in shards.items() if any(states)}


def _describe_change(amounts: Sequence[int], unit: str) -> str:
    if unit == "bytes":
        return " -> ".join(map(size, amounts))
    if unit == "load":
        return " -> ".join(f"{microseconds(amount)}/s" for amount in amounts)
    return " -> ".join(map(str, amounts))


def _describe_slots(slots: Sequence[int]) -> str:
    """Name the slots if they are one range, and otherwise count them."""
    (first, last), *others = slot_ranges(sorted(slots))
    if others:
        return count(len(slots), "slot")
    return f"slot {first}" if first == last else f"slots {first}-{last}"


async def _describe_keys(cluster: Cluster, move: Move) -> str:
    """Return the number of keys as a suffix. It is empty for a user who may not count them."""
    try:
        keys = await keys_to_move(cluster, move.source, move.slots)
    except ReplyError:
        return ""
    return f": {count(sum(keys), 'key')}"
