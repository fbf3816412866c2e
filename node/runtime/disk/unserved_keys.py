"""Removes the keys that the loaded files mark as not served, before a client can read them.

If nodes.conf hides them too, a cluster node removes them later, while it serves. That does not do if the data
files are older than nodes.conf, or if this server has no such file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.state import removal
from shoal.cluster.state.handoff_state import DELETING, Stage
from shoal.cluster.state.removal import Holdings, Removal
from shoal.cluster.state.saved import SavedConfig, restore_view
from shoal.cluster.state.shards import own_shard
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.persistence.unserved_slots import (
    KEPT_FIELD,
    Keeping,
    Unserved,
    find_unserved,
    handoffs_of_data,
    pending_slots,
)
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.server.cluster.migration.job import Steps
from shoal.node.server.cluster.migration.key_remover import KeyRemover
from shoal.node.server.replication.last_copy import KeptFile
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.effects import Need

if TYPE_CHECKING:
    from collections.abc import Callable

    from shoal.node.runtime.system import System
    from shoal.node.server.server import Server

POLL_SECONDS = 0.01


async def remove_at_startup(
    server: Server, saved: SavedConfig | None, system: System, finish_turn: Callable[[], None]
) -> None:
    """Move the marked keys to a kept copy. Raises LoadingFailed if they would be lost or served."""
    config = server.config
    unserved = _unserved_at_startup(server, saved)
    if not server.keyspace.slots_with_keys(unserved.slots):
        return
    is_replica = saved is not None and saved.is_replica
    is_cache = not (config.save or config.appendonly)  # so no save replaces the loaded file by itself
    need = Need.BEST_EFFORT if is_replica else Need.OPTIONAL if is_cache else Need.REQUIRED
    last_copy = server.replication.last_copy
    found = removal.find_removal(Holdings(stray=unserved.slots))._replace(partial=unserved.partial)
    if is_cache and any(_is_copy_of_file(server, each, unserved) for each in last_copy.files):
        found = found._replace(to_keep=0)
    server.begin_loading()
    for delay_ms in _remove(server, found, need):
        if last_copy.failures:
            raise LoadingFailed(
                "The data files have keys that were not served, and there is no room for a kept copy of them."
                " Move the files *.kept-* away and free disk space, or set replica-kept-copies to 0."
            )
        finish_turn()
        await system.sleep(POLL_SECONDS if delay_ms else 0)
    server.end_loading()
    if is_replica:
        server.replication.history.has_diverged = True  # its primary's stream builds on those keys
    if config.save and not config.appendonly:
        server.arbiter.schedule(DatasetJob.SCHEDULED_SAVE)  # or the next start would keep them again


def _is_copy_of_file(server: Server, copy: KeptFile, unserved: Unserved) -> bool:
    """Whether an earlier start on the same snapshot has made this copy."""
    saved_at = parse_integer(server.marks.loaded.get(b"ctime", b"")) or 0
    has_slots = copy.slots == server.keyspace.slots_with_keys(unserved.slots)
    return copy.cause is Keeping.UNSERVED and has_slots and copy.unix_seconds >= saved_at


def drop_after_reload(server: Server, slots: int) -> None:
    """After DEBUG RELOAD or LOADAOF: delete the marked keys. They stay in the file."""
    found = removal.find_removal(Holdings(stray=slots))._replace(to_keep=0)
    for _ in _remove(server, found, Need.BEST_EFFORT):
        pass


def _remove(server: Server, found: Removal, need: Need) -> Steps:
    remover = KeyRemover(server.context, server.propagation, server.replication.last_copy)
    return remover.remove(lambda: found, Keeping.UNSERVED, need)


def _unserved_at_startup(server: Server, saved: SavedConfig | None) -> Unserved:
    """Return the marked slots, except those that nodes.conf hides with the same knowledge."""
    fields = server.marks.loaded
    is_aof = server.config.appendonly
    slots, partial = find_unserved(fields, is_aof=is_aof)
    if saved is None:
        return Unserved(slots, partial)
    if is_aof and not saved.is_replica:
        # A primary fsyncs an import before nodes.conf accepts it. The AOF may only lack the later records.
        slots = pending_slots(fields)
        partial = 0
    for handoff in handoffs_of_data(fields):
        if handoff.stage is Stage.GIVEN:  # the source takes the slots back if the target is lost
            slots &= ~handoff.slots
    view = restore_view(saved, 0)
    unused = ~(own_shard(view).slots | view.importing_bits)
    is_own_last_save = server.config.save and not (
        saved.is_replica or server.replication.last_copy.has_placed_data
    )
    if is_own_last_save and KEPT_FIELD not in fields:
        slots &= (
            unused | ~partial
        )  # earlier releases saved a complete import in the same way, and then claimed it
    hidden = view.assigned_bits & unused & ~partial
    for handoff in saved.handoffs:
        if handoff.stage in DELETING and (handoff.may_be_partial or not handoff.slots & partial):
            hidden |= handoff.slots & unused
        else:
            hidden &= ~handoff.slots
    return Unserved(slots & ~hidden, slots & partial & ~hidden)
