"""The RDB encoding of streams: nodes, metadata and consumer groups.

There are five versions. Shoal reads all. It writes version 2, which Redis 7.0 and later read, unless a stream
needs version 5.

1. The original.
2. Adds the greatest deleted ID and the counts of added and read entries.
3. Adds each consumer's active time (Redis 7.2).
4. Adds the state of idempotent producers (Redis 8.6).
5. Adds entries that consumers have released (Redis 8.8).
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import islice, repeat
from struct import Struct
from typing import Any

from shoal.node.dataset.algorithms.numbers import as_int64
from shoal.node.dataset.structures.listpack import padded
from shoal.node.dataset.types.stream_append import NodeFiller, NodeLimits
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import ID_BYTES, SEQUENCE_BITS, SEQUENCE_MAX, make_id
from shoal.node.dataset.types.stream_nodes import DELETED, SAME_FIELDS, StreamNode
from shoal.node.dataset.types.stream_producers import DEFAULT_LIMITS, MAX_DURATION, MAX_SIZE, new_producers
from shoal.node.dataset.types.streams import Stream
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.rdb_encodings import listpack
from shoal.node.persistence.rdb_primitives import StringEncoder, encode_length, encode_string
from shoal.node.persistence.rdb_source import RdbSource

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_decoding import read_elements

NOTHING_READ = -1
"""Encodes an unknown count of read entries."""

TIME_BYTES = 8
_UINT64_MAX = (1 << 64) - 1
_ID_AND_TIME = Struct(f"<{ID_BYTES}sq")
_PENDING_PER_STEP = 16

_DAMAGED = "Stream listpack integrity check failed"

Primitive = Callable[[RdbSource], Any]
"""Reads one field. The generators below yield such a function, and `StreamReader` sends them its result."""
Reading = Generator[Primitive, Any, Stream]
Unassigned = dict[int, tuple[int, int]]
"""The delivery time and count of each pending entry whose consumer has not been read yet."""

# --- writing -------------------------------------------------------------------------------------------


def encode_stream(
    stream: Stream,
    string: StringEncoder = encode_string,
    *,
    pads_listpacks: bool = False,
    kind: int = rdb.STREAM_2,
) -> Iterator[bytes]:
    """Encode a stream, one node or a few pending entries per step.

    `kind` is the object type, STREAM_2 or STREAM_5. `pads_listpacks` selects the form that Redis up to 8.2
    and Valkey 8 read (see `dataset/structures/listpack.py`).
    """
    # A trim can leave a node with only deleted entries, and Redis 8.8 refuses data with such a node.
    nodes = [node for _, chunk in stream.nodes.chunks for node in chunk if node.offsets]
    yield encode_length(len(nodes))
    for node in nodes:
        blob = padded(node.listpack()) if pads_listpacks else node.listpack()
        yield encode_string(_encode_id(node.first_id)) + string(blob)
    yield encode_length(stream.length)
    for entry_id in (stream.last_id, stream.first_id, stream.max_deleted_id):
        yield _encode_two_lengths(entry_id)
    yield _encode_int64(stream.entries_added)
    yield encode_length(len(stream.groups))
    for name, group in sorted(stream.groups.items()):
        yield encode_string(name) + _encode_two_lengths(group.last_id)
        yield _encode_int64(NOTHING_READ if group.entries_read is None else group.entries_read)
        yield encode_length(len(group.pending))
        yield from _joined(
            _ID_AND_TIME.pack(entry_id.to_bytes(ID_BYTES, "big"), pending.delivered_ms)
            + encode_length(pending.deliveries & _UINT64_MAX)
            for entry_id, pending in group.pending.pairs()
        )
        yield encode_length(len(group.consumers))
        for consumer in group.by_name():
            yield encode_string(consumer.name) + _encode_time(consumer.seen_ms)
            if kind == rdb.STREAM_5:
                yield _encode_time(-1 if consumer.active_ms is None else consumer.active_ms)
            yield encode_length(len(consumer.pending))
            yield from _joined(map(int.to_bytes, consumer.pending, repeat(ID_BYTES)))
        if kind == rdb.STREAM_5:
            yield encode_length(group.released)
            yield from map(_encode_id, group.released_ids())
    if kind == rdb.STREAM_5:
        yield from _encode_producers(stream)


def _joined(parts: Iterator[bytes]) -> Iterator[bytes]:
    """Join small parts in groups, so that each step has enough work."""
    while joined := b"".join(islice(parts, _PENDING_PER_STEP)):
        yield joined


def _encode_producers(stream: Stream) -> Iterator[bytes]:
    """Encode the state of idempotent producers: two limits, each producer's messages, and two counters."""
    producers = stream.producers or new_producers()
    yield from map(encode_length, (producers.duration, producers.max_size, len(producers.by_name)))
    for name, producer in producers.by_name.pairs():
        yield encode_string(name) + encode_length(len(producer.messages))
        for message, entry_id in producer.messages.items():
            yield encode_string(message) + _encode_two_lengths(entry_id)
    yield _encode_int64(producers.added) + _encode_int64(producers.duplicates)


def _encode_int64(number: int) -> bytes:
    """Encode a count. It may be negative after wrapping, since XSETID and XCLAIM accept any value."""
    return encode_length(number & _UINT64_MAX)


def _encode_id(entry_id: int) -> bytes:
    return entry_id.to_bytes(ID_BYTES, "big")


def _encode_two_lengths(entry_id: int) -> bytes:
    """Encode an ID as its milliseconds and its sequence number."""
    return encode_length(entry_id >> SEQUENCE_BITS) + encode_length(entry_id & SEQUENCE_MAX)


def _encode_time(unix_ms: int) -> bytes:
    return unix_ms.to_bytes(TIME_BYTES, "little", signed=True)


# --- reading -------------------------------------------------------------------------------------------


class StreamReader:
    """Reads one stream of the given object type incrementally."""

    __slots__ = ("_reading", "_wanted")

    def __init__(self, kind: int) -> None:
        self._reading = _read_stream(kind)
        self._wanted = next(self._reading)

    def read(self, source: RdbSource) -> Stream:
        """Return the stream. After NeedMore, call again with the input from the current position."""
        while True:
            before = source.position
            try:
                found = self._wanted(source)
            except NeedMore:
                source.position = before
                raise
            try:
                self._wanted = self._reading.send(found)
            except StopIteration as end:
                stream: Stream = end.value
                return stream


def _read_stream(kind: int) -> Reading:
    """Read a whole stream, and check that redundant fields agree.

    It yields the reader of each primitive and receives its result.
    """
    stream = Stream()
    min_id = 0
    for _ in range((yield RdbSource.length)):
        node = _node(*(yield _key_and_listpack))
        if node.first_id < min_id:
            raise RdbError("a stream's nodes are not in the order of their ids")
        stream.add_node(node)
        stream.length += len(node)
        # Count live entries only: after a deletion, XSETID may have allowed smaller IDs.
        min_id = 1 + (node.id(len(node) - 1) if len(node) else node.first_id)
    yield RdbSource.length  # the number of entries, which is wrong if Redis 5.0-rc1 ever deleted some
    stream.last_id = yield _two_lengths
    if stream.last_id < stream.top_id:  # a deleted entry may have had a greater ID
        raise RdbError("a stream's last id is not its greatest")
    stream.entries_added = stream.length
    if kind != rdb.STREAM:
        yield _two_lengths  # the first ID, which is also in the nodes
        stream.max_deleted_id = yield _two_lengths
        stream.entries_added = yield _int64
    for _ in range((yield RdbSource.length)):
        name = yield RdbSource.string
        if name in stream.groups:
            raise RdbError("a stream has two groups of one name")
        last_id = yield _two_lengths
        if kind == rdb.STREAM:  # version 1 has no count of read entries, so derive it if possible
            read = stream.count_added_until(last_id)
        else:
            read = yield _int64
        group = ConsumerGroup(last_id, None if read == NOTHING_READ else read)
        yield from _read_pending(group, kind)
        stream.groups[name] = group
    if kind >= rdb.STREAM_4:
        yield from _read_producers(stream)
    return stream


def _read_producers(stream: Stream) -> Generator[Primitive, Any, None]:
    """Read two limits, each producer's messages, and two counters. Redis saves them for every stream."""
    duration = yield RdbSource.length
    max_size = yield RdbSource.length
    if not (1 <= duration <= MAX_DURATION and 1 <= max_size <= MAX_SIZE):
        raise RdbError("a stream's limits for idempotent producers are out of range")
    producers = new_producers(duration, max_size)
    for _ in range((yield RdbSource.length)):
        name = yield RdbSource.string
        for _ in range((yield RdbSource.length)):
            producers.record(name, (yield RdbSource.string), (yield _two_lengths))
    producers.added = yield _int64
    producers.duplicates = yield _int64
    # A stream that has never used the feature gets no such state. Its limits then follow the directives.
    if producers.tracked or producers.added or producers.duplicates or (duration, max_size) != DEFAULT_LIMITS:
        stream.producers = producers


def _read_pending(group: ConsumerGroup, kind: int) -> Generator[Primitive, Any, None]:
    """Read a group's pending entries and consumers. Each entry has one consumer, or is released."""
    unassigned: Unassigned = {}
    count = yield RdbSource.length
    for read_batch in _in_batches(_pending_entries, count):
        unassigned.update((yield read_batch))
    if len(unassigned) != count:
        raise RdbError("an entry is pending twice in one group")
    for _ in range((yield RdbSource.length)):
        name = yield RdbSource.string
        if name in group.consumers:
            raise RdbError("Duplicate stream consumer detected: a group has two of one name")
        seen_ms = yield _time
        active_ms = (yield _time) if kind >= rdb.STREAM_3 else seen_ms
        consumer = group.add_consumer(name, seen_ms)
        consumer.active_ms = active_ms if active_ms >= 0 else None
        for read_batch in _in_batches(_ids, (yield RdbSource.length)):
            for entry_id in (yield read_batch):
                if entry_id not in unassigned:
                    raise RdbError("an entry is pending for two consumers, or not in its group")
                delivered_ms, deliveries = unassigned.pop(entry_id)
                group.deliver(entry_id, consumer, delivered_ms).deliveries = deliveries
    if kind >= rdb.STREAM_5:
        yield from _read_released(group, unassigned)
    if unassigned:
        raise RdbError("an entry is pending for no consumer")


def _read_released(group: ConsumerGroup, unassigned: Unassigned) -> Generator[Primitive, Any, None]:
    """Read the entries released by XNACK, in the order of their release."""
    for _ in range((yield RdbSource.length)):
        entry_id = yield _id
        if entry_id not in unassigned:
            raise RdbError("an entry is released and pending for a consumer, or not in its group")
        group.release(entry_id).deliveries = unassigned.pop(entry_id)[1]


def _node(first_id: int, blob: bytes) -> StreamNode:
    """A node from its listpack: counts, the common fields, a zero, and the entries with their sizes."""
    try:
        return StreamNode.of_listpack(first_id, blob)
    except ValueError:
        pass  # the slow way below rewrites an unusual node, or names the damage
    try:
        return _node_of_elements(first_id, listpack(blob))
    except (IndexError, ValueError):
        raise RdbError(f"{_DAMAGED}: a node is cut off or damaged") from None
    except RdbError as error:
        raise RdbError(f"{_DAMAGED}: {error}") from None


def _node_of_elements(first_id: int, elements: list[bytes]) -> StreamNode:
    """Rebuild a node entry by entry from the elements of its listpack, and check their consistency.

    An entry is its flags, its ID as two differences from `first_id`, its contents, and the number of these
    elements. With SAME_FIELDS, the contents are only values for the node's `width` common fields. Otherwise
    they are a count and the pairs of field and value.
    """
    live, deleted, width = (_number(element) for element in elements[:3])
    position = 4 + width
    fields = elements[3 : position - 1]
    if len(fields) != width or elements[position - 1] != b"0":
        raise RdbError("a stream's node does not have the fields it says")
    node = StreamNode(first_id, fields)
    filler = NodeFiller(node, NodeLimits())
    min_id = first_id
    while position < len(elements):
        start = position
        flags = _number(elements[position])
        entry_id = make_id(
            (first_id >> SEQUENCE_BITS) + int(elements[position + 1]), first_id + int(elements[position + 2])
        )
        position += 3
        if flags & SAME_FIELDS:
            contents = elements[position : position + width]
            pairs = tuple(text for pair in zip(fields, contents, strict=True) for text in pair)
            position += width
        else:
            size = 2 * _number(elements[position])
            pairs = tuple(elements[position + 1 : position + 1 + size])
            position += 1 + size
        is_deleted = bool(flags & DELETED)  # after a deletion, XSETID may have allowed smaller IDs
        if entry_id < min_id or _number(elements[position]) != position - start:
            raise RdbError("a stream's node holds an entry out of order or of another size than it says")
        filler.append(entry_id, pairs)
        if is_deleted:
            node.delete(len(node) - 1, len(node))
        min_id = min_id if is_deleted else entry_id + 1
        position += 1
    if (len(node), node.deleted) != (live, deleted):
        raise RdbError("a stream's node does not hold as many entries as it says")
    return node


def _number(element: bytes) -> int:
    """Parse a count. Raises ValueError if it is negative."""
    number = int(element)
    if number < 0:
        raise ValueError(number)
    return number


def _key_and_listpack(source: RdbSource) -> tuple[int, bytes]:
    """Read one node: its first ID and its listpack."""
    key = source.string()
    if len(key) != ID_BYTES:
        raise RdbError("a stream's node has no id for a key")
    blobs: list[bytes] = []
    if IS_COMPILED:
        read_elements(source, blobs, 1, False)  # a faster `source.string()`, which may decline
    return int.from_bytes(key, "big"), blobs[0] if blobs else source.string()


def _two_lengths(source: RdbSource) -> int:
    """Read an ID that is stored as its milliseconds and its sequence number."""
    return make_id(source.length(), source.length())


def _int64(source: RdbSource) -> int:
    return as_int64(source.length())


def _id(source: RdbSource) -> int:
    return int.from_bytes(source.take(ID_BYTES), "big")


def _time(source: RdbSource) -> int:
    return int.from_bytes(source.take(TIME_BYTES), "little", signed=True)


def _in_batches(read: Callable[[int, RdbSource], Any], count: int) -> Iterator[Primitive]:
    """Yield the readers of `count` items. A step for each item would cost more than reading it."""
    for start in range(0, count, _PENDING_PER_STEP):
        yield partial(read, min(count - start, _PENDING_PER_STEP))


def _ids(count: int, source: RdbSource) -> list[int]:
    data = source.take(count * ID_BYTES)
    return [int.from_bytes(data[start : start + ID_BYTES], "big") for start in range(0, len(data), ID_BYTES)]


def _pending_entries(count: int, source: RdbSource) -> Unassigned:
    """Read `count` pending entries of a group: the ID, the delivery time and the delivery count of each."""
    entries = {}
    for _ in range(count):
        raw_id, delivered_ms = _ID_AND_TIME.unpack(source.take(_ID_AND_TIME.size))
        entries[int.from_bytes(raw_id, "big")] = delivered_ms, as_int64(source.length())
    return entries
