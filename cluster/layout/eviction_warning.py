"""Warns before a drain makes the other shards evict keys. It goes on: their policy allows that."""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.layout.inventory import Inventory
from shoal.cluster.layout.planning import resharding
from shoal.cluster.state.context import Context
from shoal.cluster.state.history import Kind, Note


def advance(context: Context) -> None:
    """Runs in each sweep, before the step. The warning stays for the drain: keys may be gone already."""
    state, seen = context.controller, context.controller.planned_for
    if not isinstance(seen, Inventory):
        return
    if not resharding.shards_to_drain(seen):
        state.warning = ""
    elif not state.warning and (full := resharding.shards_that_would_evict(seen)):
        state.warning = f"the keys of a drained shard do not fit, so {full[0].primary.id} evicts keys"
        context.log(
            Level.WARNING, f"{state.warning.capitalize()}. Raise maxmemory, or set the former layout."
        )
        context.record(Note(Kind.LAYOUT, "", state.warning))
