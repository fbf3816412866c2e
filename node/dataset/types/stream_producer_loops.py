# cython: annotation_typing=False, nonecheck=True
"""The recent messages of a stream's idempotent producers, each with the id of the entry that it became.

A message is forgotten when its entry's id is older than the duration, or when its producer has sent too many
newer ones. Copies share each producer until one of them changes it.

A producer is the `pid` of XADD's option IDMP, and a *message* is its `iid`, by which a retry is recognized.
An entry id is one integer, with the milliseconds above the sequence number.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from struct import Struct

from xxhash import xxh3_128_digest

from shoal.node.dataset.structures.chunked_map import ChunkedMap
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.stream_ids import SEQUENCE_BITS

_EMPTY_BYTES = 1300
_PRODUCER_BYTES = 480
_MESSAGE_BYTES = 190
"""The memory of each, with its indexes but without its name."""
_MASK = 0xFFFFFFFFFFFFFFFF
_pack_length = Struct("<Q").pack
_pack_halves = Struct("<QQ").pack
_unpack_halves = Struct(">QQ").unpack


class Producer:
    """Maps messages to entry ids, oldest first. Only the `Producers` with the token `owner` may change it."""

    __slots__ = ("messages", "owner")

    def __init__(self, messages: OrderedDict[bytes, int], owner: object) -> None:
        self.messages = messages
        self.owner = owner


class Producers:
    """The producers of one stream. `duration` is in seconds, and `max_size` applies to each producer."""

    __slots__ = (
        "_by_time", "_serial", "_token", "added", "by_name", "duplicates", "duration", "max_size",
        "memory_bytes", "tracked",
    )  # fmt: skip

    def __init__(self, duration: int, max_size: int) -> None:
        self.duration = duration
        self.max_size = max_size
        self.tracked = 0
        """How many messages are remembered now."""
        self.added = 0
        self.duplicates = 0
        """How many messages were ever recorded, and how many were recognized as repeats."""
        self._serial = 0
        self.by_name: ChunkedMap[bytes, Producer] = ChunkedMap()
        self._by_time: ChunkedMap[int, bytes] = ChunkedMap()
        """Each name, by the time of what was once its oldest message. `expire` corrects that time."""
        self._token = object()
        self.memory_bytes = _EMPTY_BYTES

    def message_of(self, pairs: Sequence[bytes]) -> bytes:
        """Name a message by its fields in any order, for IDMPAUTO. Redis's files have the same names."""
        high_sum = low_sum = high_xor = low_xor = 0
        for at in range(0, len(pairs), 2):
            field = pairs[at]
            high, low = _unpack_halves(xxh3_128_digest(field + _pack_length(len(field)) + pairs[at + 1]))
            high_sum = (high_sum + high) & _MASK
            low_sum = (low_sum + low) & _MASK
            high_xor ^= high
            low_xor ^= low
        return _pack_halves(low_sum ^ _rotated(high_xor), high_sum ^ _rotated(low_xor))

    def find(self, name: bytes, message: bytes, now_ms: int) -> int | None:
        """Return the entry id of a message, unless it has expired by that time."""
        producer = self.by_name.get(name)
        entry_id = None if producer is None else producer.messages.get(message)
        return None if entry_id is None or self._expiry_of(entry_id) <= now_ms else entry_id

    def record(self, name: bytes, message: bytes, entry_id: int) -> None:
        """Make this the producer's newest message, even if it is known."""
        producer = self.by_name.get(name)
        if producer is None:
            producer = Producer(OrderedDict(), self._token)
            self.by_name[name] = producer
            self.memory_bytes += _PRODUCER_BYTES + len(name)
            self._list(name, entry_id)
        messages = self._unshared(name, producer)
        if message in messages:
            messages.move_to_end(message)
        else:
            self.tracked += 1
            self.memory_bytes += _MESSAGE_BYTES + len(message)
        messages[message] = entry_id
        self.added += 1
        if len(messages) > self.max_size:
            self._forget_oldest(messages)

    def _unshared(self, name: bytes, producer: Producer) -> OrderedDict[bytes, int]:
        """Return a producer's messages for modification. A shared producer is first replaced by a copy."""
        if producer.owner is not self._token:
            producer = Producer(producer.messages.copy(), self._token)
            self.by_name[name] = producer
        return producer.messages

    def _forget_oldest(self, messages: OrderedDict[bytes, int]) -> None:
        self.tracked -= 1
        self.memory_bytes -= _MESSAGE_BYTES + len(messages.popitem(False)[0])

    # --- expiry ------------------------------------------------------------------------------------

    def _expiry_of(self, entry_id: int) -> int:
        return (entry_id >> SEQUENCE_BITS) + self.duration * 1000

    def _list(self, name: bytes, entry_id: int) -> None:
        """Add a producer to `_by_time`. The key is the id with a serial number as its sequence part."""
        self._serial += 1
        self._by_time[(entry_id >> SEQUENCE_BITS << SEQUENCE_BITS) + self._serial] = name

    def next_ms(self) -> int | None:
        """When `expire` may have work, or None if there are no messages."""
        return self._expiry_of(next(iter(self._by_time))) if self.tracked else None

    def expire(self, now_ms: int, limit: int) -> int:
        """Free expired messages in about `limit` steps at most. Returns the number of steps."""
        steps = 0
        while steps < limit and self.tracked:
            order = next(iter(self._by_time))
            if self._expiry_of(order) > now_ms:
                break
            name = self._by_time.pop(order)
            messages = self._unshared(name, self.by_name[name])
            while messages and steps < limit and self._expiry_of(next(iter(messages.values()))) <= now_ms:
                self._forget_oldest(messages)
                steps += 1
            if messages:
                self._list(name, next(iter(messages.values())))
                steps += 1
            else:
                del self.by_name[name]
                self.memory_bytes -= _PRODUCER_BYTES + len(name)
        return steps

    # --- as a part of a value ----------------------------------------------------------------------

    def emptied(self) -> Producers:
        """Return a copy with the limits and counters, but without messages."""
        other = Producers(self.duration, self.max_size)
        other.added = self.added
        other.duplicates = self.duplicates
        return other

    def copy(self) -> Producers:
        """Return a copy that shares the producers. We take a new token, so that neither side owns them."""
        other = self.emptied()
        other.by_name = self.by_name.copy()
        other._by_time = self._by_time.copy()
        other.tracked = self.tracked
        other._serial = self._serial
        other.memory_bytes = self.memory_bytes
        self._token = object()
        return other

    def pieces(self) -> list[object]:
        """Return the chunks of both indexes, so that a deleted stream can be freed in steps."""
        chunks = self.by_name.chunks
        # A piece that can be called gives further pieces, so `copy` lets each producer be freed on its own.
        return [*self._by_time.chunks, *[keys for keys, _ in chunks], *[each.copy for _, each in chunks]]

    def check(self) -> None:
        """Raise InvariantError unless all messages are counted and will expire."""
        ensure(sorted(self._by_time.values()) == list(self.by_name), "each producer is listed by time")
        tracked = 0
        counted = _EMPTY_BYTES
        for name, producer in self.by_name.pairs():
            ensure(0 < len(producer.messages) <= self.max_size, "a producer has messages, up to the limit")
            tracked += len(producer.messages)
            counted += _PRODUCER_BYTES + len(name) + sum(map(len, producer.messages))
        ensure(tracked == self.tracked, "the messages are counted")
        ensure(counted + tracked * _MESSAGE_BYTES == self.memory_bytes, "the bytes of messages are counted")


def _rotated(half: int) -> int:
    return (half << 1 | half >> 63) & _MASK
