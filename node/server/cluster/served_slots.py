"""Keeps the fast path's table of slots, `Gates.served`, in line with the view."""

from __future__ import annotations

from shoal.cluster.slot_sets import ranges_of, without
from shoal.cluster.state.view import ClusterView
from shoal.node.server.state.command_entry import (
    NOT_SERVED,
    SERVED,
    SERVED_IF_ASKED,
    SERVED_IF_READONLY,
    SERVED_TO_MIGRATE,
)


class ServedSlots:
    """Moving one slot changes the topology five times, so only the slots that differ are updated."""

    def __init__(self, table: bytearray) -> None:
        self._table = table
        self._sets = (0, 0, 0, 0)

    def update(self, view: ClusterView, busy: int) -> None:
        """`busy` is the slot set that an atomic migration exports or has paused."""
        owned = leaving = arriving = copied = 0
        if view.myself.is_primary:
            owned = without(view.myself.slot_bits, busy)
            leaving, arriving = owned & view.migrating_bits, view.importing_bits & view.assigned_bits
        elif view.myself.primary is not None:
            copied = without(view.myself.primary.slot_bits, busy | view.migrating_bits | view.importing_bits)
        before, self._sets = self._sets, (owned, leaving, arriving, copied)
        if before == self._sets:
            return
        changed = (owned ^ before[0]) | (leaving ^ before[1]) | (arriving ^ before[2]) | (copied ^ before[3])
        highest = changed.bit_length() - 1
        is_single = changed == 1 << highest
        # A later level overrides an earlier one.
        for level, slots in (
            (NOT_SERVED, changed),
            (SERVED_IF_READONLY, changed & copied),
            (SERVED, changed & owned),
            (SERVED_TO_MIGRATE, changed & leaving),
            (SERVED_IF_ASKED, changed & arriving),
        ):
            if not is_single:
                for first, last in ranges_of(slots):
                    self._table[first : last + 1] = bytes([level]) * (last + 1 - first)
            elif slots:
                self._table[highest] = level
