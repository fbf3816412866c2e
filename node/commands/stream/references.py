"""KEEPREF, DELREF and ACKED: what a deletion does about consumer groups that refer to an entry.

Replicas get the result as XACK, XDEL, XTRIM and XSETID, because servers before Redis 8.2 lack these options.

KEEPREF leaves a deleted entry in the groups' pending entries lists, and DELREF removes it there. ACKED
deletes only entries that all groups have read and acknowledged.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.origins import DEFAULT_ORIGIN, Origin
from shoal.node.commands.spec import Arg, one_of, token
from shoal.node.dataset.types.stream_ids import format_id
from shoal.node.dataset.types.streams import Stream, Trim

KEEPREF = b"KEEPREF"
DELREF = b"DELREF"
ACKED = b"ACKED"
POLICIES = KEEPREF, DELREF, ACKED

_MIN_ID = 1
"""0-1, the lowest id that XSETID takes as the greatest deleted one."""


def policy_arg(origin: Origin = DEFAULT_ORIGIN) -> Arg:
    """The three options as COMMAND DOCS shows them."""
    return one_of("condition", *(token(policy.decode(), origin=origin) for policy in POLICIES), optional=True)


def acknowledge(call: Call, key: bytes, stream: Stream, name: bytes, ids: Sequence[int]) -> None:
    """Remove entries from the pending entries list of one group."""
    group = stream.groups[name]
    removed = [format_id(entry_id) for entry_id in ids if group.forget(entry_id)]
    if removed:
        call.db.changed_unwatched(key, elements=len(removed))
        call.propagate(b"XACK", key, name, *removed)


def delete_references(call: Call, key: bytes, stream: Stream, ids: Sequence[int]) -> None:
    """Remove entries from the pending entries lists of all groups."""
    for name in stream.groups:
        acknowledge(call, key, stream, name, ids)


def trim_by_policy(call: Call, key: bytes, stream: Stream, trim: Trim, policy: bytes) -> int:
    """Trim and propagate the result; returns the number of deleted entries."""
    if policy == KEEPREF:
        if dropped := stream.trim(trim):
            call.propagate(b"XTRIM", key, b"MAXLEN", b"%d" % len(stream))
        return dropped
    deleted = stream.trim_each(trim, only_acknowledged=policy == ACKED)
    if policy == DELREF:
        delete_references(call, key, stream, deleted)
    first_id = stream.first_id
    # ACKED may keep an entry before deleted ones. Replicas cannot trim those, so they get an XDEL.
    gaps = [format_id(entry_id) for entry_id in deleted if entry_id > first_id] if len(stream) else []
    if gaps:
        # XDEL raises the greatest deleted id, which hides the lag of groups. A trim does not, so XSETID
        # restores it. XSETID cannot restore 0-0, so the primary takes 0-1 as well.
        stream.max_deleted_id = stream.max_deleted_id or _MIN_ID
        call.propagate(b"XDEL", key, *gaps)
        call.propagate(
            b"XSETID", key, format_id(stream.last_id), b"MAXDELETEDID", format_id(stream.max_deleted_id)
        )
    if len(deleted) > len(gaps):
        call.propagate(b"XTRIM", key, b"MAXLEN", b"%d" % len(stream))
    return len(deleted)
