"""CLUSTERSCAN, which a node has only while it emulates a Valkey that has it.

A cursor is `NODE-{TAG}-POSITION`. It is routed like a key, so its hash tag leads the client to the owner of
the next slot. A position means something only to the node that has issued it. After a failover or a
migration, the new owner therefore starts the slot again, which may repeat keys but misses none.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache
from itertools import count

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.commands.counts import parse_slot
from shoal.node.commands.generic.scan import filter_keys
from shoal.node.commands.generic.sort import pattern_slot
from shoal.node.commands.options import ScanOptions, parse_cursor, parse_scan_options
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession

_START = _END = b"0"
_CURSOR = re.compile(rb"([^{]*)-\{[^}]*\}-(\d{1,20})")


def clusterscan(session: ServerSession, cursor: bytes, *words: bytes) -> Reply:
    """Return the next cursor and a batch of keys. Cursor 0 gets no keys, only a cursor for the first slot."""
    cluster_of(session)
    options, only_slot = _parse_options(words)
    slots = _slots_to_scan(options, only_slot)
    if cursor == _START:
        return [_cursor(_START, slots[0], 0) if slots else _END, []]
    position = _position_in(session, cursor)
    slot = key_slot(cursor)
    if only_slot not in (None, slot):
        raise CommandError("ERR Cursor slot mismatch with SLOT argument")
    if slot not in slots:
        return [_END, []]
    following, keys = _scan(session, range(slot, slots.stop), position, options.count)
    return [following, [*filter_keys(session.db, keys, options)]]


def _parse_options(words: Sequence[bytes]) -> tuple[ScanOptions, int | None]:
    """Return the options of SCAN, and the value of SLOT."""
    only_slot = None
    others: list[bytes] = []
    for position in range(0, len(words), 2):
        option = words[position : position + 2]
        if len(option) < 2 or option[0].upper() != b"SLOT":
            others += option
        elif only_slot is None:
            only_slot = parse_slot(option[1])
        else:
            raise CommandError("ERR SLOT option can only be specified once")
    return parse_scan_options(others, with_type=True), only_slot


def _slots_to_scan(options: ScanOptions, only_slot: int | None) -> range:
    """Return the slots that may have matching keys. A pattern's hash tag selects one, as SLOT does."""
    wanted = {only_slot, pattern_slot(options.pattern or b"*")}
    selected = [slot for slot in wanted if slot is not None]
    if not selected:
        return range(SLOT_COUNT)
    return range(selected[0], selected[0] + 1) if len(selected) == 1 else range(0)


def _position_in(session: ServerSession, cursor: bytes) -> int:
    """Return a cursor's position within its slot, or 0 if another process has issued it."""
    parts = _CURSOR.fullmatch(cursor)
    if parts is None:
        raise CommandError("ERR Invalid cursor")
    return parse_cursor(parts[2]) if parts[1] == _issuer(session) else 0


def _scan(session: ServerSession, slots: range, position: int, wanted: int) -> tuple[bytes, list[bytes]]:
    """Return the next cursor and about `wanted` keys. It stops before the first slot of another shard."""
    owners = cluster_of(session).view.slot_owner
    keys: list[bytes] = []
    for slot in slots:
        if len(keys) >= wanted or owners[slot] is not owners[slots[0]]:
            return _cursor(_START, slot, 0), keys
        if session.db.count_in_slot(slot):
            position, found = session.db.scan_slot(slot, position, wanted - len(keys))
            keys += found
            if position:
                return _cursor(_issuer(session), slot, position), keys
        position = 0
    return _END, keys


def _issuer(session: ServerSession) -> bytes:
    """Identify this process, because a restart reorders the keys too."""
    return session.server.run_id[:8].encode()


def _cursor(issuer: bytes, slot: int, position: int) -> bytes:
    return b"%b-{%b}-%d" % (issuer, _hash_tags()[slot], position)


@cache
def _hash_tags() -> dict[int, bytes]:
    """Return a hash tag for each slot."""
    tags: dict[int, bytes] = {}
    numbers = count()
    while len(tags) < SLOT_COUNT:
        tag = b"%d" % next(numbers)
        tags.setdefault(key_slot(tag), tag)
    return tags
