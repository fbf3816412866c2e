"""Removes the keys that no client will read on this node again. Nothing else deletes them by itself.

`cluster/state/removal.py` finds their slots, and draws the ways in which keys get here. The work is a
generator, which yields the most milliseconds until it should run again.
"""

from __future__ import annotations

from collections.abc import Callable, Generator

from shoal.cluster.effects import Level
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.history import Kind
from shoal.cluster.state.removal import Removal
from shoal.node.dataset.database import Database
from shoal.node.persistence.unserved_slots import Keeping
from shoal.node.server.cluster.migration.job import AT_ONCE, WAIT, Steps
from shoal.node.server.cluster.migration.slot_loader import delete_own_data
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import KeepDataset, Need
from shoal.node.server.writes.propagation import Propagation

KEYS_PER_DELETION = 512
RETRY_MS = 10_000
"""How long the keys stay after a kept copy has failed."""
SLICE_NS = 2_000_000
"""How long one turn of the event loop deletes keys."""


class KeyRemover:
    """Writes keys to a kept copy if they may exist nowhere else, and deletes them, also on the replicas."""

    def __init__(self, context: ServerContext, propagation: Propagation, last_copy: LastCopy) -> None:
        self._context = context
        self._propagation = propagation
        self._last_copy = last_copy

    def remove(self, find: Callable[[], Removal], cause: Keeping, need: Need = Need.REQUIRED) -> Steps:
        """Remove the keys of the slots that `find` returns. A slot that it stops returning is left alone."""
        while not (yield from self._keep(find(), cause, need)):
            yield from self._wait_for_room(find)
        for database in self._context.keyspace.moving_with(find().slots):
            if database.home_slot is not None:  # first, so that no index has to follow the deletions
                delete_own_data(database, self._propagation)
            yield from self._delete(database, find)

    def _wait_for_room(self, find: Callable[[], Removal]) -> Steps:
        """Wait for the next attempt. The failure is no longer reported if there is none."""
        context = self._context
        due_ms = context.keyspace.steady_ms + RETRY_MS
        files = len(self._last_copy.files)
        is_due = False
        try:
            while context.config.replica_kept_copies and self._slots_to_keep(find()) and not is_due:
                yield WAIT
                is_due = context.keyspace.steady_ms >= due_ms or len(self._last_copy.files) < files
        finally:
            if not is_due:
                self._last_copy.failures = 0

    def _slots_to_keep(self, removal: Removal) -> int:
        return self._context.keyspace.slots_with_keys(removal.to_keep)

    def _keep(self, removal: Removal, cause: Keeping, need: Need) -> Generator[int, None, bool]:
        """Try once to write the kept copy, if one is due. Returns whether the keys may be deleted."""
        context = self._context
        slots = self._slots_to_keep(removal)
        if not slots:
            return True
        if context.config.replica_kept_copies:
            return (yield from self._last_copy.keep(KeepDataset(need, cause, slots, removal.partial)))
        text = f"deletes its keys of slots that it does not serve ({slots.bit_count()}), and keeps no copy"
        context.log(Level.WARNING, f"This node {text}, because replica-kept-copies is 0.")
        context.record(Kind.ROLE, text)
        return True

    def _delete(self, database: Database, find: Callable[[], Removal]) -> Steps:
        """Delete one database's keys, yielding to clients after each time slice.

        `filed_under` turns the home slot of a database above 0 into all slots, since it moves as a whole.
        """
        context = self._context
        until_ns = context.clock_ns() + SLICE_NS
        unused = database.filed_under(find().slots)
        for slot in slots_of(unused) if len(database) else ():
            while database.count_in_slot(slot) and unused >> slot & 1:
                context.keyspace.changes += self._delete_some(database, slot)
                if context.clock_ns() > until_ns:
                    yield AT_ONCE
                    until_ns = context.clock_ns() + SLICE_NS
                    unused = database.filed_under(find().slots)

    def _delete_some(self, database: Database, slot: int) -> int:
        """Delete a batch of a slot's keys, and return their number.

        Listing them costs more than deleting them, so a small slot goes whole if nothing is propagated.
        """
        if not self._propagation.is_wanted and (count := database.drop_whole_slot(slot, KEYS_PER_DELETION)):
            return count
        keys = database.drop_from_slot(slot, KEYS_PER_DELETION)
        self._propagation.record_deletion(database.index, *keys)
        self._propagation.propagate_each()
        return len(keys)
