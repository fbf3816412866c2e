"""Warns if draining a shard will make other shards evict keys. The drain goes on, as their policy allows."""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.planning import resharding
from shoal.cluster.state.history import Kind, Note


def advance(context: LayoutContext) -> None:
    """Raise or clear the warning. It lasts until the drain ends, because keys may be evicted already."""
    state = context.controller
    observed = state.last_observed
    if observed is None:
        return
    if not resharding.shards_to_drain(observed):
        state.warning = ""
    elif not state.warning and (full := resharding.shards_that_would_evict(observed)):
        state.warning = f"the keys of a drained shard do not fit, so {full[0].primary.id} evicts keys"
        context.log(
            Level.WARNING, f"{state.warning.capitalize()}. Raise maxmemory, or set the former layout."
        )
        context.record(Note(Kind.LAYOUT, "", state.warning))
