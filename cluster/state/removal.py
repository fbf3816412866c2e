"""Finds the keys that a node must remove. `node/server/cluster/migration/key_remover.py` removes them.

    served ---- another shard's claim ------------------> stray ----- kept copy ----+
       |                                                    ^                       |
       |                                                    | no proof              v
       +------- LEAVING, GIVEN -------> TRIMMING -----------+------- proof ----> deleted
                                                            |
    absent ---- ARRIVING, ACCEPTED ---> DISCARDING ---------+

docs/internals/stray-keys.md has the design. Sets of slots are integers with one bit for each.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from shoal.cluster.state.handoff_state import FINISHED, Handoff


class Holdings(NamedTuple):
    """What the slots are to a node."""

    in_use: int = 0
    """Its shard serves these, or imports them key by key."""
    foreign: int = 0
    """Other shards own these."""
    left_open: int = 0
    """A command has taken these out of use, and expects to find their keys again."""
    stray: int = 0
    """The keys of these were found to be stray. They stay so if the slot loses its owner."""
    handoffs: Collection[Handoff] = ()


class Removal(NamedTuple):
    """The slots whose keys must go."""

    slots: int = 0
    to_keep: int = 0
    """Those whose keys may exist nowhere else, and so go to a kept copy first."""
    partial: int = 0
    """Those in which a value may lack its end."""

    def within(self, slots: int) -> Removal:
        return Removal(self.slots & slots, self.to_keep & slots, self.partial & slots)


def find_removal(holdings: Holdings) -> Removal:
    """Return the slots whose keys no client will read here again."""
    slots = holdings.foreign & ~holdings.left_open | holdings.stray
    needed = holdings.in_use
    proven = 0
    partial = 0
    for handoff in holdings.handoffs:
        if handoff.stage not in FINISHED:
            needed |= handoff.slots
            continue
        slots |= handoff.slots
        if handoff.has_peer:
            proven |= handoff.slots
        if handoff.may_be_partial:
            partial |= handoff.slots
        if handoff.is_cut_short:
            needed &= ~handoff.slots  # even if the shard has got them
    slots &= ~needed
    return Removal(slots, slots & ~proven, slots & partial)
