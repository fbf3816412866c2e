"""XNACK, with which a consumer hands pending entries back to its group."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key, one_of, token
from shoal.node.commands.stream.deliveries import find_group
from shoal.node.dataset.algorithms.numbers import INT64_MAX, parse_integer, require_integer
from shoal.node.dataset.expiry.newer_streams import list_stream
from shoal.node.dataset.types.stream_ids import parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import CommandError, Reply


@command(
    "XNACK",
    arity=-7,
    flags=Flag.WRITE | Flag.FAST,
    group="stream",
    since="8.8.0",
    complexity="O(M*log(N)) for M given ids and N pending entries.",
    summary="Releases pending entries, so that any consumer can claim them at once.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=(
        key_arg(),
        Arg("group"),
        one_of("mode", token("SILENT"), token("FAIL"), token("FATAL")),
        block("ids", Arg("numids", "integer"), Arg("id", multiple=True), token="IDS"),
        Arg("count", "integer", token="RETRYCOUNT", optional=True),
        token("FORCE", optional=True),
    ),
)
def xnack(call: Call, key: bytes, name: bytes, mode: bytes, *args: bytes) -> Reply:
    """Take entries from their consumers, and return how many. FORCE includes those that are not pending.

    FAIL keeps the delivery count, SILENT lowers it by one, and FATAL sets the maximum. RETRYCOUNT wins.
    """
    stream = call.db.change_as(key, Stream)
    group = find_group(stream, key, name)
    assert stream is not None
    if (mode := mode.upper()) not in (b"SILENT", b"FAIL", b"FATAL"):
        raise CommandError("ERR mode must be SILENT, FAIL, or FATAL")
    ids, deliveries, is_forced = _parse(args)
    released = 0
    for entry_id in ids:
        if entry_id in group.pending or (is_forced and stream.has(entry_id)):
            pending = group.release(entry_id)
            if deliveries is not None:
                pending.deliveries = deliveries
            elif mode == b"FATAL":
                pending.deliveries = INT64_MAX
            elif mode == b"SILENT" and pending.deliveries > 0:
                pending.deliveries -= 1
            released += 1
    if released:
        list_stream(call.db, key, stream)  # a snapshot now needs the format of Redis 8.8
        call.db.changed_unwatched(key, elements=released)
        if group.is_read_by_delivery:  # a client may be blocked in XREADGROUP with CLAIM
            call.wake_waiters(key)
    return released


def _parse(args: Sequence[bytes]) -> tuple[list[int], int | None, bool]:
    """Parse IDS, RETRYCOUNT and FORCE, in any order. Returns the ids, the count or None, and the flag."""
    texts: Sequence[bytes] = ()
    deliveries = None
    is_forced = False
    position = 0
    while position < len(args):
        option = args[position].upper()
        position += 1
        if option == b"FORCE":
            is_forced = True
        elif option == b"IDS" and position < len(args):
            count = parse_integer(args[position]) or 0
            if not 0 < count < 1 << 31:
                raise CommandError("ERR numids must be a positive integer")
            texts = args[position + 1 : position + 1 + count]
            if len(texts) < count:
                raise CommandError("ERR number of IDs doesn't match numids")
            position += 1 + count
        elif option == b"RETRYCOUNT" and position < len(args):
            if (deliveries := require_integer(args[position])) < 0:
                raise CommandError("ERR Invalid RETRYCOUNT value, must be >= 0")
            position += 1
        else:
            raise CommandError(b"ERR Unrecognized XNACK option '%b'" % args[position - 1])
    if not texts:
        raise CommandError("ERR syntax error, expected IDS keyword")
    return [parse_strict_id(text) for text in texts], deliveries, is_forced
