"""Durable mode: a node that restarts with every write that it has confirmed is complete at once.

How it arises: a node cannot tell from its data files alone whether they have all that it confirmed. They may
be old, cut short or replaced.
Why it matters: a node that is wrongly complete lets a replica win without a write. A node that is needlessly
incomplete makes its shard wait for all its nodes.
The rule: a complete node saves its replication position in nodes.conf when it shuts down, and keeps it there
while every batch of writes, with the marker that ends it, is fsynced before it counts. At startup, it is
complete if its files reach that position. Before it confirms a marker that its files may lack, it removes the
position (see `MarkerLog.may_confirm`). An AOF without those fsyncs counts until the machine restarts (see
`node/runtime/disk/boot_note.py`).
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.state.context import Context
from shoal.cluster.state.markers import Marker, Persistence, SavedPosition
from shoal.cluster.state.term_state import TermState

REFRESH_MS = 1000
"""How far the saved position may trail the AOF. It exposes an AOF that was replaced by an older one."""
_ON_DISK = (Persistence.AOF, Persistence.SHUTDOWN)


def restore(context: Context, state: TermState, persistence: Persistence, noted: Marker | None) -> None:
    """At startup: mark this node complete if its files reach the position in nodes.conf or the boot note.

    The boot note (`noted`) has a marker that the AOF must reach, and is valid until the machine reboots. A
    position that describes the AOF says nothing about a snapshot.
    """
    saved = context.view.saved_position
    positions = [each.position for each in (saved, noted) if each is not None]
    saved_applies = saved is not None and saved.persistence in (Persistence.SHUTDOWN, persistence)
    note_applies = noted is not None and noted.shard == state.shard
    if (saved_applies or note_applies) and state.position >= max(positions):
        state.complete_at = state.position
        state.awaits_leader = True
        context.log(Level.NOTICE, "Durable mode: the files have every write that this node has confirmed.")
    elif positions:
        context.log(Level.WARNING, "Durable mode: the files may lack writes that this node has confirmed.")


def save(context: Context, state: TermState) -> None:
    """Write, refresh or remove the position in nodes.conf. Runs after every event."""
    saved = context.view.saved_position
    wanted = None
    if state.persistence in _ON_DISK and state.is_complete and state.marker is not None:
        wanted = SavedPosition(state.persistence, state.position)
    if wanted == saved:
        return
    is_refresh = (
        saved is not None
        and wanted is not None
        and saved.persistence is wanted.persistence is Persistence.AOF
    )
    if not is_refresh or context.now_ms >= state.position_saved_ms + REFRESH_MS:
        context.view.saved_position = wanted
        state.position_saved_ms = context.now_ms
        context.persist(fsync=not is_refresh)
