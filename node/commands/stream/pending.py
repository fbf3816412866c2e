"""XACK and XPENDING."""

from __future__ import annotations

from itertools import islice

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key
from shoal.node.commands.stream.deliveries import find_group
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import format_id, parse_range_end, parse_range_start, parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import NULL_ARRAY, CommandError, Reply
from shoal.support.lazy_dataclasses import dataclass


@command(
    "XACK",
    arity=-4,
    flags=Flag.WRITE | Flag.FAST,
    group="stream",
    since="5.0.0",
    complexity="O(M*log(N)) for M given ids and N pending entries.",
    summary="Acknowledges entries and returns how many were pending.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("group"), Arg("id", multiple=True)),
)
def xack(call: Call, key: bytes, name: bytes, *ids: bytes) -> Reply:
    stream = call.db.change_as(key, Stream)
    group = None if stream is None else stream.groups.get(name)
    if group is None:
        return 0
    # All ids are parsed first, so that an invalid one changes nothing.
    acknowledged = sum([group.forget(entry_id) for entry_id in [parse_strict_id(text) for text in ids]])
    if acknowledged:
        call.db.changed_unwatched(key, elements=acknowledged)  # propagated, but WATCH ignores it
    return acknowledged


@command(
    "XPENDING",
    arity=-3,
    flags=Flag.READONLY,
    group="stream",
    since="5.0.0",
    complexity="O(log(N)+M) to scan M of N pending entries, O(C*log(C)) to summarize C consumers.",
    summary="Returns a summary or a list of a group's pending entries.",
    keys=one_key(KeyUse.RO | KeyUse.ACCESS),
    arguments=(
        key_arg(),
        Arg("group"),
        block(
            "filters",
            Arg("min-idle-time", "integer", token="IDLE", optional=True, since="6.2.0"),
            Arg("start"),
            Arg("end"),
            Arg("count", "integer"),
            Arg("consumer", optional=True),
            optional=True,
        ),
    ),
    tips=("nondeterministic_output",),
    history=(("6.2.0", "Accepts `IDLE` and exclusive bounds."),),
)
def xpending(call: Call, key: bytes, name: bytes, *args: bytes) -> Reply:
    filters = _parse_filters(args) if args else None
    group = find_group(call.db.read_as(key, Stream), key, name)
    return _summary(group) if filters is None else _listing(call, group, filters)


@dataclass(slots=True)
class _Filters:
    """Which pending entries to list."""

    start: int
    end: int
    count: int
    idle_ms: int
    consumer: bytes | None


def _parse_filters(args: tuple[bytes, ...]) -> _Filters:
    """`[IDLE ms] start end count [consumer]`."""
    if not 3 <= len(args) <= 6:
        raise CommandError(SYNTAX_ERROR)
    idle_ms = 0
    if args[0].upper() == b"IDLE":
        idle_ms = require_integer(args[1])
        if len(args) < 5:
            raise CommandError(SYNTAX_ERROR)
        args = args[2:]
    count = max(require_integer(args[2]), 0)
    start = parse_range_start(args[0])
    end = parse_range_end(args[1])
    return _Filters(start, end, count, idle_ms, args[3] if len(args) > 3 else None)


def _summary(group: ConsumerGroup) -> Reply:
    """Return the short form of XPENDING: the count, the first and last id, and each consumer's count."""
    if not group.pending:
        return [0, None, None, NULL_ARRAY]
    first = next(iter(group.pending))
    last = group.pending.last_key
    consumers: Reply = [
        [consumer.name, b"%d" % len(consumer.pending)] for consumer in group.by_name() if consumer.pending
    ]
    return [len(group.pending), format_id(first), format_id(last), consumers]


def _listing(call: Call, group: ConsumerGroup, filters: _Filters) -> Reply:
    """Return the long form of XPENDING: each entry's id, consumer, idle time and delivery count.

    An entry that XNACK has released passes any IDLE filter, and has an idle time of -1.
    """
    pending = group.pending
    if filters.consumer is not None:
        consumer = group.consumers.get(filters.consumer)
        if consumer is None:
            return []
        pending = consumer.pending
    wanted = (
        (entry_id, pending[entry_id])
        for entry_id in pending.irange(filters.start, filters.end)
        if not filters.idle_ms
        or pending[entry_id].is_released()
        or call.now_ms - pending[entry_id].delivered_ms >= filters.idle_ms
    )
    return [
        [
            format_id(entry_id),
            entry.consumer.name,
            -1 if entry.is_released() else max(call.now_ms - entry.delivered_ms, 0),
            entry.deliveries,
        ]
        for entry_id, entry in islice(wanted, filters.count)
    ]
