"""Consumer groups: the read position in a stream, and the delivered but unacknowledged entries.

Both the group and the consumer index a pending entry by its id. Copies of a group share the chunks of these
indexes and the entries in them. So a change replaces an entry: only the one that `assign` or `deliver` has
just returned may be modified.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import starmap
from typing import Any

from shoal.node.dataset.structures.chunked_map import ChunkedMap
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.stream_consumers import Consumer as Consumer
from shoal.node.dataset.types.stream_consumers import Consumers
from shoal.node.dataset.types.stream_consumers import PendingEntry as PendingEntry

GROUP_BYTES, CONSUMER_BYTES, PENDING_BYTES = 1020, 470, 230
"""The memory of each, with its indexes but without its name."""


class Tally:
    """The memory of a stream's groups. They all add to it, so that reading it takes constant time."""

    __slots__ = ("memory_bytes",)

    def __init__(self) -> None:
        self.memory_bytes = 0


class ConsumerGroup:
    """A consumer group. `last_id` is the last delivered id.

    `entries_read` counts all entries ever added up to that id, or is None if that is unknown.
    """

    __slots__ = (
        "_by_delivery",
        "_serial",
        "consumers",
        "entries_read",
        "is_read_by_delivery",
        "last_id",
        "memory_bytes",
        "pending",
        "tally",
    )

    def __init__(self, last_id: int, entries_read: int | None) -> None:
        self.last_id = last_id
        self.entries_read = entries_read
        self.pending: ChunkedMap[int, PendingEntry] = ChunkedMap()
        self.consumers = Consumers()
        self._by_delivery: ChunkedMap[tuple[int, int, int], None] = ChunkedMap()
        """The `_delivery_key` of each pending entry. Building it on the first CLAIM would stall the node."""
        self.is_read_by_delivery = False
        """Whether `by_delivery` has been used."""
        self._serial = 0
        """Counts the deliveries since then."""
        self.memory_bytes, self.tally = GROUP_BYTES, Tally()

    def _grow(self, added_bytes: int) -> None:
        self.memory_bytes += added_bytes
        self.tally.memory_bytes += added_bytes

    def by_delivery(self, until_ms: int | None = None) -> Iterator[int]:
        """The ids of pending entries that were last delivered up to this time, the earliest first."""
        self.is_read_by_delivery = True
        for at_ms, _, entry_id in self._by_delivery:
            if until_ms is not None and at_ms > until_ms:
                return
            yield entry_id

    def _unindex(self, entry_id: int, pending: PendingEntry) -> None:
        del self._by_delivery[_delivery_key(entry_id, pending)]

    def by_name(self) -> Iterator[Consumer]:
        """The consumers in the order of their names. They must not be changed."""
        return self.consumers.by_name()

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Create a consumer. The name must be unused."""
        consumer = self.consumers[name] = Consumer(name, now_ms)
        self._grow(CONSUMER_BYTES + len(name))
        return consumer

    def delete_consumer(self, consumer: Consumer) -> int:
        """Delete a consumer and its pending entries, and return how many it had."""
        for entry_id in consumer.pending:
            self._unindex(entry_id, self.pending.pop(entry_id))
        count = len(consumer.pending)
        del self.consumers[consumer.name]
        self._grow(-CONSUMER_BYTES - len(consumer.name) - count * PENDING_BYTES)
        return count

    def assign(self, entry_id: int, consumer: Consumer, now_ms: int) -> PendingEntry:
        """Make an entry pending for this consumer, taking it from any other. A new one has one delivery."""
        old = self.pending.get(entry_id)
        if old is None:
            return self._put(entry_id, None, PendingEntry(consumer, now_ms, 1, self._next_serial()))
        return self._put(entry_id, old, PendingEntry(consumer, old.delivered_ms, old.deliveries, old.serial))

    def deliver(self, entry_id: int, consumer: Consumer, at_ms: int) -> PendingEntry:
        """`assign`, and set the time of the last delivery."""
        old = self.pending.get(entry_id)
        deliveries = 1 if old is None else old.deliveries
        return self._put(entry_id, old, PendingEntry(consumer, at_ms, deliveries, self._next_serial()))

    def _next_serial(self) -> int:
        self._serial += self.is_read_by_delivery
        return self._serial

    def _put(self, entry_id: int, old: PendingEntry | None, new: PendingEntry) -> PendingEntry:
        if old is None:
            self._grow(PENDING_BYTES)
        else:
            self._unindex(entry_id, old)
            if old.consumer.name != new.consumer.name:
                del self.consumers[old.consumer.name].pending[entry_id]
        self.pending[entry_id] = new.consumer.pending[entry_id] = new
        self._by_delivery[_delivery_key(entry_id, new)] = None
        return new

    def forget(self, entry_id: int) -> bool:
        """Remove an acknowledged or deleted entry from the pending lists. False if it was not pending."""
        pending = self.pending.pop(entry_id, None)
        if pending is None:
            return False
        del self.consumers[pending.consumer.name].pending[entry_id]
        self._unindex(entry_id, pending)
        self._grow(-PENDING_BYTES)
        return True

    def check(self) -> None:
        """Raise InvariantError unless the group and its consumers know the same pending entries."""
        consumers = list(self.consumers.items())
        ensure(
            all(name == consumer.name for name, consumer in consumers), "consumers are known by their names"
        )
        of_consumers = sum(len(consumer.pending) for _, consumer in consumers)
        ensure(of_consumers == len(self.pending), "each pending entry is one consumer's")
        counted = sum(CONSUMER_BYTES + len(name) for name in self.consumers) + of_consumers * PENDING_BYTES
        ensure(self.memory_bytes == GROUP_BYTES + counted, "the bytes of a group are counted")
        for index in (self.pending, *(consumer.pending for _, consumer in consumers)):
            index.check()
        for entry_id, pending in self.pending.items():
            name = pending.consumer.name
            ensure(name in self.consumers, "the consumer of a pending entry is one of the group")
            is_known = self.consumers[name].pending.get(entry_id) is pending
            ensure(is_known, "a pending entry is known to its consumer")
        is_indexed = list(self._by_delivery) == sorted(starmap(_delivery_key, self.pending.items()))
        ensure(is_indexed, "each pending entry is indexed by the time of its last delivery")

    def pieces(self) -> list[object]:
        """See `ValueType.pieces`."""
        return [*self.pending.chunks, *self._by_delivery.chunks, *self.consumers.pieces()]

    def copy(self) -> ConsumerGroup:
        """Return an independent copy. Takes O(1) for each chunk of consumers and of pending entries."""
        other = ConsumerGroup(self.last_id, self.entries_read)
        other.pending, other._serial = self.pending.copy(), self._serial
        other._by_delivery, other.is_read_by_delivery = self._by_delivery.copy(), self.is_read_by_delivery
        other.consumers = self.consumers.copy()
        other.memory_bytes = self.memory_bytes
        return other


class Groups(dict[bytes, ConsumerGroup]):
    """The groups of a stream by their names. Only an assignment and `pop` keep the memory count right."""

    __slots__ = ("_tally",)

    def __init__(self) -> None:
        self._tally = Tally()

    @property
    def memory_bytes(self) -> int:
        return self._tally.memory_bytes

    def __setitem__(self, name: bytes, group: ConsumerGroup) -> None:
        self.pop(name, None)
        super().__setitem__(name, group)
        group.tally = self._tally
        self._tally.memory_bytes += len(name) + group.memory_bytes

    def pop(self, name: bytes, /, *default: Any) -> Any:
        if (group := self.get(name)) is not None:
            self._tally.memory_bytes -= len(name) + group.memory_bytes
            group.tally = Tally()
        return super().pop(name, *default)

    def check(self) -> None:
        for group in self.values():
            group.check()
        counted = sum(len(name) + group.memory_bytes for name, group in self.items())
        ensure(self.memory_bytes == counted, "the bytes of the groups are counted")


def _delivery_key(entry_id: int, pending: PendingEntry) -> tuple[int, int, int]:
    return pending.delivered_ms, pending.serial, entry_id
