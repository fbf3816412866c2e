"""Keeps the compiled dispatcher's table of slots, `Gates.served`, in line with this node's cluster state.

A set of slots is an integer with one bit for each.
"""

from __future__ import annotations

from shoal.cluster.slot_sets import ranges_of, without
from shoal.cluster.state.view import ClusterView
from shoal.node.server.state.command_entry import NOT_SERVED, SERVED, SERVED_FOR_READS, SERVED_IF_READONLY


class ServedSlots:
    """Maintains the table that says, for each slot, which commands the fast path may serve.

    Moving one slot changes the topology five times, so only the slots that differ are updated.
    """

    def __init__(self, table: bytearray) -> None:
        self._table = table
        self._sets = (0, 0, 0)
        """The owned, replicated and leaving slots of the last update."""

    def update(self, view: ClusterView, paused: int, exported: int = 0) -> None:
        """Rewrite the entries that have changed.

        `paused` and `exported` are the slot sets of atomic migrations. Paused, migrating and importing slots
        need the full checks, which may hold or redirect a command. Exported ones are served only for reads,
        because their writes must also go to the target. A replica serves its primary's slots after READONLY.
        """
        myself = view.myself
        busy = paused | view.migrating_bits | view.importing_bits
        owned = without(myself.slot_bits, busy) if myself.is_primary else 0
        primary = None if myself.is_primary else myself.primary
        replicated = 0 if primary is None else without(primary.slot_bits, busy)
        leaving = owned & exported
        before = self._sets
        self._sets = (owned, replicated, leaving)
        if before == self._sets:
            return
        changed = (owned ^ before[0]) | (replicated ^ before[1]) | (leaving ^ before[2])
        highest = changed.bit_length() - 1
        # A key-by-key reshard changes one slot at a time, which needs no search for ranges.
        is_single = changed == 1 << highest
        # A later level overrides an earlier one.
        for level, slots in (
            (NOT_SERVED, changed),
            (SERVED_IF_READONLY, changed & replicated),
            (SERVED, changed & owned),
            (SERVED_FOR_READS, changed & leaving),
        ):
            if not is_single:
                for first, last in ranges_of(slots):
                    self._table[first : last + 1] = bytes([level]) * (last + 1 - first)
            elif slots:
                self._table[highest] = level

    def update_within_turn(self, view: ClusterView, paused: int) -> None:
        """Follow a change of the view before the next command of the same turn.

        A replica's stream may open a slot and delete its keys, so reads must get ASK at once. A primary must
        accept no write to a slot that a command has opened or given away. It gains no slot here, because the
        effects that go with that, such as a promotion, wait for the end of the turn.
        """
        if view.myself.is_replica:
            self.update(view, paused)
            return
        owned, _, leaving = self._sets
        gained = without(view.myself.slot_bits, owned)
        self.update(view, paused | gained, leaving)
