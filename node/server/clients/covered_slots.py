"""For which slots a primary runs PLAIN-KEYS and PLAIN-FLUSH. See `plain/all_slots.py`.

With these, a proxy runs a command such as KEYS or FLUSHDB exactly once for each slot, even if slots move.
It asks again for the slots that a reply has not covered.
"""

from __future__ import annotations

from shoal.cluster.slot_sets import bitmap_to_bits, slots_of, without
from shoal.cluster.slots import SLOT_BITMAP_BYTES
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.context import ServerContext


def covered_slots(context: ServerContext, bitmap: bytes) -> int:
    """Return the mask of the slots in `bitmap` whose keys are all here. Raises CommandError if it is empty.

    A slot does not count while it is migrating, or paused for a change of its owner.
    """
    if len(bitmap) != SLOT_BITMAP_BYTES or not (wanted := bitmap_to_bits(bitmap)):
        raise CommandError(SYNTAX_ERROR)
    assert context.cluster is not None
    view = context.cluster.view
    if covered := without(wanted & view.myself.slot_bits, view.migrating_bits | context.gates.paused_slots):
        return covered
    slot = next(slots_of(wanted))
    if (owner := view.slot_owner[slot]) is None or owner.is_myself:
        raise CommandError(f"TRYAGAIN Slot {slot} is moving or down")
    raise CommandError(f"MOVED {slot} {owner.id}")  # a proxy needs no address
