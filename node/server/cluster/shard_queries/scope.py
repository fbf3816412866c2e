"""A shard's side of a query for all shards, such as FT.SEARCH: which keys it answers for.

While a slot is open for a migration key by key, its source lists the keys that it has answered for, so that
the target can leave them out.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.cluster.slot_sets import ALL_SLOTS, bitmap_to_bits, bits_to_bitmap, ranges_of, slots_of, without
from shoal.cluster.slots import SLOT_BITMAP_BYTES, key_slot
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.database import Database
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.cluster.doubt_log import tombstones
from shoal.node.server.state.context import ServerContext
from shoal.support.lazy_dataclasses import dataclass

COMMAND = b"SHARD-SCOPE"
MAX_LISTED_KEYS = 100_000
"""A larger open slot is not answered until enough of its keys have moved."""

_OWNED = b"OWNED"
_ASKING = b"ASKING"


@dataclass(frozen=True, slots=True)
class Scope:
    """What another node asks for with the next command."""

    slots: int = 0
    is_asking: bool = False
    """Whether the slots' owner has referred the query here, as with ASK."""
    readable: Sequence[bytes] = ()
    """The key patterns of the client that has sent the query."""
    writable: Sequence[bytes] = ()
    answered_keys: Sequence[bytes] = ()
    """The keys of open slots for which another shard has answered."""

    def command(self, node_id: str) -> list[bytes]:
        """Build the SHARD-SCOPE that precedes a query to this node."""
        head = COMMAND, node_id.encode(), _ASKING if self.is_asking else _OWNED, bits_to_bitmap(self.slots)
        counts = b"%d" % len(self.readable), b"%d" % len(self.writable)
        return [*head, *counts, *self.readable, *self.writable, *self.answered_keys]

    @classmethod
    def parse(cls, mode: bytes, bitmap: bytes, reads: bytes, writes: bytes, *rest: bytes) -> Scope:
        """Read the arguments of `command` that follow the node's id."""
        middle = require_integer(reads)
        end = middle + require_integer(writes)
        if mode not in (_OWNED, _ASKING) or len(bitmap) != SLOT_BITMAP_BYTES:
            raise CommandError(SYNTAX_ERROR)
        if not 0 <= middle <= end <= len(rest):
            raise CommandError(SYNTAX_ERROR)
        return cls(bitmap_to_bits(bitmap), mode == _ASKING, rest[:middle], rest[middle:end], rest[end:])

    def covered(self, context: ServerContext) -> int:
        """The slots that this node answers for now: those on which it would run a GET."""
        assert context.cluster is not None
        view = context.cluster.view
        database = context.keyspace.databases[0]
        if not (view.myself.is_primary and context.gates.is_primary and serves_reads(context)):
            return 0
        slots = view.myself.slot_bits | (view.importing_bits if self.is_asking else 0)
        slots = without(slots & self.slots, context.gates.paused_slots)
        # The answer must list the keys of each migrating slot, so those that do not fit are left for a retry.
        room = MAX_LISTED_KEYS
        for slot in slots_of(slots & view.migrating_bits):
            if (count := database.count_in_slot(slot)) > room:
                slots ^= 1 << slot
            else:
                room -= count
        return slots

    def key_test(self, context: ServerContext) -> Callable[[bytes], bool] | None:
        """Return a test for the keys in scope, or None if this node has no others."""
        covered = self.covered(context)
        if not self.answered_keys and not _has_keys(context.keyspace.databases[0], ALL_SLOTS ^ covered):
            return None
        bitmap = bits_to_bitmap(covered)
        answered = frozenset(self.answered_keys)

        def is_in_scope(key: bytes) -> bool:
            slot = key_slot(key)
            return bool(bitmap[slot >> 3] >> (slot & 7) & 1) and key not in answered

        return is_in_scope

    def answer(self, context: ServerContext, part: Callable[[], Reply]) -> Reply:
        """Return the covered slots; each open one with its target and its keys here; and the answer.

        `part` computes the answer from this node's keys. The listed keys include the deleted ones of which
        the target may have an old copy (`tombstones`), so that it does not answer for those.
        """
        assert context.cluster is not None
        view = context.cluster.view
        database = context.keyspace.databases[0]
        covered = self.covered(context)
        open_slots: list[Reply] = [
            [
                slot,
                view.migrating[slot].id.encode(),
                [*database.keys_in_slot(slot), *tombstones(context, slot)],
            ]
            for slot in slots_of(covered & view.migrating_bits)
        ]
        return [bits_to_bitmap(covered), open_slots, part() if covered else None]


def serves_reads(context: ServerContext) -> bool:
    return context.gates.cluster_ok or context.config.cluster_allow_reads_when_down


def _has_keys(database: Database, slots: int) -> bool:
    """Whether the database has a key in any slot of this slot set."""
    for first, last in ranges_of(slots):
        found = database.store.next_slot(first)
        if found is None or found <= last:
            return found is not None
    return False
