"""Delete the keys of slots: Valkey's CLUSTER FLUSHSLOT, and Redis's TRIMSLOTS.

Both are propagated as DEL, which every replica and the target of a migration know. A replay skips the checks,
because the primary has made them, and the view may be older or newer than the command.

An atomic migration hides its copy of the keys on the node that does not own the slots. A set of slots is an
integer with one bit for each.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.slot_owners.handoffs import hidden_slots
from shoal.cluster.slot_sets import ranges_of, ranges_to_bits, slots_of
from shoal.node.commands.counts import parse_slot
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import NO_REPLY, OK, CommandError, Reply
from shoal.node.server.commands.cluster_mode import foreign_migrations
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.commands.cluster_mode.cluster_slots import parse_ranges
from shoal.node.server.jobs.stepping import SLICE_NS
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.client_state import Blocked, BlockReason

KEYS_PER_DEL = 512
_IS_MOVING = "ERR the slot {} is being migrated"


def cluster_flushslot(session: ServerSession, number: bytes, *options: bytes) -> Reply:
    """Delete this node's keys in one slot, unless they are the hidden copy of a migration.

    A database with a home slot stays. Its users chose no slot, so it must not go with the keys of a hash tag.
    """
    hidden = 0 if session.is_replay else hidden_slots(cluster_of(session).view)
    slot = parse_slot(number)
    if [option.upper() for option in options] not in ([], [b"ASYNC"], [b"SYNC"]):
        raise CommandError("ERR syntax error")
    _refuse_any(hidden & 1 << slot, _IS_MOVING)
    session.propagated = []
    for database in session.keyspace.databases:
        while database.home_slot is None and (keys := database.drop_from_slot(slot, KEYS_PER_DEL, "del")):
            _record(session, database.index, keys)
    return OK


def trimslots(session: ServerSession, *args: bytes) -> Reply:
    """Delete the keys of slots that this shard neither serves nor migrates.

    No client can use these keys. So the command stops after a time slice, and runs again in the next turn.
    """
    view = None if session.is_replay else cluster_of(session).view
    slots = _parse_slot_set(*args)
    if view is not None:
        _refuse_any(slots & view.myself.shard_primary.slot_bits, "ERR the slot {} is served by this node")
        _refuse_any(slots & (view.importing_bits | hidden_slots(view)), _IS_MOVING)
    session.propagated = []
    ends_ns = session.clock_ns() + SLICE_NS
    for _ in _trim(session, slots):
        if session.can_wait and session.clock_ns() > ends_ns:
            # A pause that is already over: the client's command is retried in the next turn.
            again = Blocked(BlockReason.PAUSE, session.steady_ms, [b"TRIMSLOTS", *args])
            session.server.blocked.block(session, again)
            return NO_REPLY
    if session.is_replay:
        foreign_migrations.forget_trimmed(session.server)
    return OK


def _parse_slot_set(keyword: bytes, count: bytes, *bounds: bytes) -> int:
    """Parse `RANGES count first last ...` into a slot set."""
    if keyword.upper() != b"RANGES":
        raise CommandError("ERR missing ranges argument")
    if 2 * require_integer(count) != len(bounds):
        raise CommandError("ERR invalid number of ranges")
    slots = 0
    for each in parse_ranges(bounds):
        added = ranges_to_bits([(each[0], each[-1])])
        _refuse_any(slots & added, "ERR Slot {} specified multiple times")
        slots |= added
    return slots


def _refuse_any(slots: int, error: str) -> None:
    """Raise `error`, formatted with the lowest slot, unless the slot set is empty."""
    if slots:
        raise CommandError(error.format(next(slots_of(slots))))


def _trim(session: ServerSession, slots: int) -> Iterator[None]:
    """Delete and propagate the keys that belong to these slots. Yields after each batch."""
    for database in session.keyspace.moving_with(slots):
        # These are `slots`, or all slots in a database with a home slot. `next_slot` skips empty ones.
        for first, last in ranges_of(database.filed_under(slots)):
            while (slot := database.store.next_slot(first)) is not None and slot <= last:
                _record(session, database.index, database.drop_from_slot(slot, KEYS_PER_DEL))
                yield


def _record(session: ServerSession, database: int, keys: Sequence[bytes]) -> None:
    """Count deleted keys as changes, and propagate a DEL of them."""
    session.keyspace.changes += len(keys)
    session.server.runner.propagation.record_deletion(database, *keys)
