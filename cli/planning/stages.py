"""Runs the stages of a plan in turn. A later one needs the memory that the earlier ones free."""

from __future__ import annotations

from collections.abc import Sequence
from io import StringIO

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError
from shoal.cli.migration.announcement import Announcement, announcing
from shoal.cli.migration.capacity import require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_stage
from shoal.cli.topology.discovery import Cluster
from shoal.cluster.plans import Move

_FREEING_SECONDS = 30.0
_POLL_SECONDS = 0.5


@trio.lowlevel.enable_ki_protection  # as in `move_slots`
async def move_in_stages(
    cluster: Cluster,
    stages: Sequence[Sequence[Move]],
    printer: Printer,
    options: MigrateOptions,
    *,
    force: bool,
) -> dict[str, Json]:
    """Like `move_slots`, with the totals of all stages. The caller has checked the room for the first."""
    async with announcing(cluster, stages[0]) as announcement:
        totals = await move_stage(cluster, stages[0], printer, options, announcement, force=force)
        for moves in stages[1:]:
            if printer.errors:
                break
            await _wait_for_room(cluster, moves, announcement)
            await require_room(cluster, moves, printer, force=force)
            report = await move_stage(cluster, moves, printer, options, announcement, force=force)
            totals = {name: _add(totals[name], value) for name, value in report.items()}
    return totals


async def _wait_for_room(cluster: Cluster, moves: Sequence[Move], announcement: Announcement) -> None:
    """Wait for a limited time, because a source deletes the keys that have moved in the background."""
    deadline = trio.current_time() + _FREEING_SECONDS
    while trio.current_time() < deadline:
        announcement.raise_if_cancelled()
        try:
            await require_room(cluster, moves, Printer(out=StringIO()), force=False)
            return
        except CliError:
            await trio.sleep(_POLL_SECONDS)


def _add(total: Json, value: Json) -> Json:
    if isinstance(total, list) and isinstance(value, list):
        return [*total, *value]
    if isinstance(total, int | float) and isinstance(value, int | float):
        return round(total + value, 3)
    return value
