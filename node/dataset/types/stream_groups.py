"""Consumer groups: the read position in a stream, and the delivered but unacknowledged entries.

Both the group and the consumer index a pending entry by its id.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator

from sortedcontainers import SortedDict

from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.structures.invariants import ensure


class PendingEntry:
    """An unacknowledged entry: its consumer, last delivery time and delivery count."""

    __slots__ = ("consumer", "delivered_ms", "deliveries")

    def __init__(self, consumer: Consumer, delivered_ms: int, deliveries: int = 1) -> None:
        self.consumer = consumer
        self.delivered_ms = delivered_ms
        self.deliveries = deliveries

    @property
    def next_count(self) -> int:
        """The count after one more delivery. It saturates: Redis marks poison messages with the maximum."""
        return min(self.deliveries + 1, INT64_MAX)


class Consumer:
    """One reader in a group.

    `seen_ms` is the time of its last request. `active_ms` is when it last received an entry to acknowledge,
    or None if it never did.
    """

    __slots__ = ("active_ms", "name", "pending", "seen_ms")

    def __init__(self, name: bytes, seen_ms: int) -> None:
        self.name = name
        self.seen_ms = seen_ms
        self.active_ms: int | None = None
        self.pending: SortedDict[int, PendingEntry] = SortedDict()


class ConsumerGroup:
    """A consumer group. `last_id` is the last delivered id.

    `entries_read` counts all entries ever added up to that id, or is None if that is unknown.
    """

    __slots__ = ("_by_delivery", "consumers", "entries_read", "last_id", "pending")

    def __init__(self, last_id: int, entries_read: int | None) -> None:
        self.last_id = last_id
        self.entries_read = entries_read
        self.pending: SortedDict[int, PendingEntry] = SortedDict()
        self.consumers: dict[bytes, Consumer] = {}
        self._by_delivery: SortedDict[int, OrderedDict[int, None]] | None = None
        """Pending ids by the time of their last delivery. Only groups that are read with CLAIM have it."""

    def __del__(self) -> None:
        # Consumers and their pending entries refer to each other, and a node does not collect old cycles.
        for consumer in self.consumers.values():
            consumer.pending.clear()

    @property
    def is_read_by_delivery(self) -> bool:
        """Whether `by_delivery` has been used."""
        return self._by_delivery is not None

    def by_delivery(self, until_ms: int | None = None) -> Iterator[int]:
        """The ids of pending entries that were last delivered up to this time, the earliest first."""
        if self._by_delivery is None:
            self._by_delivery = SortedDict()
            for entry_id, pending in self.pending.items():
                self._index(entry_id, pending)
        for at_ms in self._by_delivery.irange(maximum=until_ms):
            yield from self._by_delivery[at_ms]

    def _index(self, entry_id: int, pending: PendingEntry) -> None:
        if self._by_delivery is not None:
            self._by_delivery.setdefault(pending.delivered_ms, OrderedDict())[entry_id] = None

    def _unindex(self, entry_id: int, pending: PendingEntry) -> None:
        if self._by_delivery is not None:
            ids = self._by_delivery[pending.delivered_ms]
            del ids[entry_id]
            if not ids:
                del self._by_delivery[pending.delivered_ms]

    def by_name(self) -> Iterator[Consumer]:
        """The consumers in the order of their names."""
        return (self.consumers[name] for name in sorted(self.consumers))

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Create a consumer. The name must be unused."""
        consumer = self.consumers[name] = Consumer(name, now_ms)
        return consumer

    def delete_consumer(self, consumer: Consumer) -> int:
        """Delete a consumer and its pending entries, and return how many it had."""
        for entry_id in consumer.pending:
            self._unindex(entry_id, self.pending.pop(entry_id))
        del self.consumers[consumer.name]
        count = len(consumer.pending)
        consumer.pending.clear()
        return count

    def assign(self, entry_id: int, consumer: Consumer, now_ms: int) -> PendingEntry:
        """Make an entry pending for this consumer, taking it from any other. A new one has one delivery."""
        pending: PendingEntry | None = self.pending.get(entry_id)
        if pending is None:
            pending = self.pending[entry_id] = PendingEntry(consumer, now_ms)
            self._index(entry_id, pending)
        elif pending.consumer is not consumer:
            del pending.consumer.pending[entry_id]
            pending.consumer = consumer
        consumer.pending[entry_id] = pending
        return pending

    def deliver(self, entry_id: int, consumer: Consumer, at_ms: int) -> PendingEntry:
        """`assign`, and set the time of the last delivery."""
        pending = self.pending.get(entry_id)
        if pending is not None:
            self._unindex(entry_id, pending)
            pending.delivered_ms = at_ms
            self._index(entry_id, pending)
        return self.assign(entry_id, consumer, at_ms)

    def forget(self, entry_id: int) -> bool:
        """Remove an acknowledged or deleted entry from the pending lists. False if it was not pending."""
        pending: PendingEntry | None = self.pending.pop(entry_id, None)
        if pending is None:
            return False
        del pending.consumer.pending[entry_id]
        self._unindex(entry_id, pending)
        return True

    def check(self) -> None:
        """Raise InvariantError unless the group and its consumers know the same pending entries."""
        consumers = self.consumers.items()
        ensure(
            all(name == consumer.name for name, consumer in consumers), "consumers are known by their names"
        )
        of_consumers = sum(len(consumer.pending) for _, consumer in consumers)
        ensure(of_consumers == len(self.pending), "each pending entry is one consumer's")
        for entry_id, pending in self.pending.items():
            consumer = pending.consumer
            is_here = self.consumers.get(consumer.name) is consumer
            ensure(is_here, "the consumer of a pending entry is one of the group")
            ensure(consumer.pending.get(entry_id) is pending, "a pending entry is known to its consumer")
        if self._by_delivery is not None:
            indexed = sorted(
                (entry_id, at_ms) for at_ms, ids in self._by_delivery.items() for entry_id in ids
            )
            expected = [(entry_id, pending.delivered_ms) for entry_id, pending in self.pending.items()]
            ensure(indexed == expected, "each pending entry is indexed by the time of its last delivery")

    def copy(self) -> ConsumerGroup:
        """Return an independent copy."""
        other = ConsumerGroup(self.last_id, self.entries_read)
        for consumer in self.consumers.values():
            other.add_consumer(consumer.name, consumer.seen_ms).active_ms = consumer.active_ms
        for entry_id, pending in self.pending.items():
            mine = other.assign(entry_id, other.consumers[pending.consumer.name], pending.delivered_ms)
            mine.deliveries = pending.deliveries
        return other
