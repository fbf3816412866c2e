"""Shows a plan of slot moves before it runs."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.topology.databases import moving_databases
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.key_counts import keys_to_move
from shoal.cluster.plans import Move
from shoal.cluster.slots import slot_ranges


async def show_moves(cluster: Cluster, moves: Sequence[Move], printer: Printer) -> None:
    """Print one line for each move, and one for each database that moves with its slot."""
    view = cluster.view
    for move in moves:
        route = f"from {view.find(move.source).address} to {view.find(move.target).address}"
        if printer.is_brief:
            keys = await _describe_keys(cluster, move)
            printer.line(f"Move {_describe_slots(move.slots)} {view.with_names(route)}{keys}")
        else:
            printer.line(f"Moving {count(len(move.slots), 'slot')} {route}")
    for line in moving_databases(view, moves):
        printer.line(line)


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
