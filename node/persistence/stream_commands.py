"""Rebuilds a large stream with short commands that Redis, Valkey and all releases of Shoal can run.

The consumer groups come first, while the stream is empty. A few small ones fit into one RESTORE.

A large pending entries list (PEL) needs XCLAIM, which skips an entry that is not in the stream. But an entry
stays pending when it is deleted or trimmed. So each batch of claims runs on placeholder entries, which are
trimmed again before the next batch.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice

from shoal.node.dataset.types.module_values import Command
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.streams import Stream
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.rdb_primitives import seal_parts
from shoal.node.persistence.rdb_streams import encode_stream

if IS_COMPILED:
    from shoal.node.persistence.native.command_chunks import format_id
else:
    from shoal.node.dataset.types.stream_ids import format_id

MAX_RESTORED_ITEMS = 1000
"""How many groups, pending entries and consumers the RESTORE may hold."""
ENTRIES_PER_BATCH = 100


def stream_commands(key: bytes, stream: Stream) -> Iterator[Command]:
    """Yield the commands that create the stream at a key that does not exist."""
    yield from _groups(key, stream)
    for _, node in stream.nodes.pairs():
        for start in range(0, len(node), ENTRIES_PER_BATCH):
            for entry_id, pairs in node.entries(start, start + ENTRIES_PER_BATCH):
                yield b"XADD", key, format_id(entry_id), *pairs
    added = b"ENTRIESADDED", b"%d" % stream.entries_added
    deleted = b"MAXDELETEDID", format_id(stream.max_deleted_id)
    yield b"XSETID", key, format_id(stream.last_id), *added, *deleted
    yield from _producers(key, stream)


def _groups(key: bytes, stream: Stream) -> Iterator[Command]:
    """Yield the commands that create the stream with its consumer groups, but without entries."""
    groups = stream.groups
    if sum(1 + len(group.pending) + len(group.consumers) for group in groups.values()) <= MAX_RESTORED_ITEMS:
        yield _restore_empty(key, stream, groups)
        return
    yield _restore_empty(key, stream, {})
    for name, group in groups.items():
        entries_read = -1 if group.entries_read is None else group.entries_read
        yield b"XGROUP", b"CREATE", key, name, format_id(group.last_id), b"ENTRIESREAD", b"%d" % entries_read
        yield from _claimed_entries(key, name, group)
        yield from _released_entries(key, name, group)
        yield from _consumers(key, name, group)


def _restore_empty(key: bytes, stream: Stream, groups: dict[bytes, ConsumerGroup]) -> Command:
    """Return the RESTORE of a stream with these groups and no entries.

    It also has the counters and limits for idempotent producers. `_producers` adds their messages later.
    """
    empty = Stream()
    empty.groups.update(groups)
    empty.entries_added = stream.entries_added
    if stream.producers is not None:
        empty.producers = stream.producers.emptied()
        empty.producers.added -= stream.producers.tracked  # each XIDMPRECORD counts again
    kind = rdb.STREAM_5 if stream.has_newer_state else rdb.STREAM_2
    version = rdb.RDB_VERSION_OF_REDIS_8_8 if stream.has_newer_state else rdb.RDB_VERSION
    return b"RESTORE", key, b"0", seal_parts([bytes((kind,)), *encode_stream(empty, kind=kind)], version)


def _claimed_entries(key: bytes, name: bytes, group: ConsumerGroup) -> Iterator[Command]:
    """Yield the commands for the pending entries that have a consumer."""
    entries = group.pending.pairs()
    while batch := list(islice(entries, ENTRIES_PER_BATCH)):
        ids = [format_id(entry_id) for entry_id, _ in batch]
        by_delivery: dict[tuple[bytes, int, int], list[bytes]] = defaultdict(list)
        for entry_id, (_, pending) in zip(ids, batch, strict=True):
            if not pending.is_released():
                by_delivery[pending.consumer.name, pending.delivered_ms, pending.deliveries].append(entry_id)
        yield from _add_placeholders(key, ids)
        for (consumer, at_ms, count), claimed in by_delivery.items():
            options = b"TIME", b"%d" % at_ms, b"RETRYCOUNT", b"%d" % count, b"FORCE", b"JUSTID"
            yield b"XCLAIM", key, name, consumer, b"0", *claimed, *options
        yield from _remove_placeholders(key)


def _released_entries(key: bytes, name: bytes, group: ConsumerGroup) -> Iterator[Command]:
    """Yield the commands for the pending entries without a consumer, in the order of their release."""
    ids = group.released_ids()
    while batch := list(islice(ids, ENTRIES_PER_BATCH)):
        yield from _add_placeholders(key, map(format_id, sorted(batch)))
        for entry_id in batch:
            options = b"RETRYCOUNT", b"%d" % group.pending[entry_id].deliveries, b"FORCE"
            yield b"XNACK", key, name, b"FAIL", b"IDS", b"1", format_id(entry_id), *options
        yield from _remove_placeholders(key)


def _add_placeholders(key: bytes, ascending_ids: Iterable[bytes]) -> list[Command]:
    """Return the commands that add dummy entries with these IDs, so that they can be claimed."""
    return [(b"XADD", key, entry_id, b"", b"") for entry_id in ascending_ids]


def _remove_placeholders(key: bytes) -> list[Command]:
    """Return the commands that empty the stream and reset its last ID.

    Unlike XDEL, XTRIM records no deleted ID, so the stream can start again at 0-0.
    """
    return [(b"XTRIM", key, b"MAXLEN", b"0"), (b"XSETID", key, b"0-0")]


def _consumers(key: bytes, name: bytes, group: ConsumerGroup) -> Iterator[Command]:
    """Yield the commands that create the consumers and restore their idle times, which a claim resets.

    No entry has the ID 0-0. So other servers ignore that claim, and Shoal takes only its time.
    """
    for consumer in group.by_name():
        if not consumer.pending:
            yield b"XGROUP", b"CREATECONSUMER", key, name, consumer.name
        yield b"XCLAIM", key, name, consumer.name, b"0", b"0-0", b"TIME", b"%d" % consumer.seen_ms


def _producers(key: bytes, stream: Stream) -> Iterator[Command]:
    """Yield the commands that restore the message IDs which the stream tracks for idempotent producers."""
    producers = stream.producers
    if producers is None or not producers.tracked:
        return
    # Set the limits first. A RESTORE may have dropped default ones, and the target's own could differ.
    limits = b"IDMP-DURATION", b"%d" % producers.duration, b"IDMP-MAXSIZE", b"%d" % producers.max_size
    yield b"XCFGSET", key, *limits
    for name, producer in producers.by_name.pairs():
        for message, entry_id in producer.messages.items():
            yield b"XIDMPRECORD", key, name, message, format_id(entry_id)
