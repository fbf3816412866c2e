# cython: annotation_typing=False, nonecheck=True
"""What each delivery and acknowledgment uses. `stream_groups.py` and `stream_consumers.py` add the rest."""

from __future__ import annotations

from typing import Any

from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.structures.chunked_map import ChunkedMap

GROUP_BYTES = 1020
CONSUMER_BYTES = 470
PENDING_BYTES = 230
"""The memory of each, with its indexes but without its name."""

SERIAL_SHIFT = 128
TIME_SHIFT = 192
"""A key of the index by delivery is one integer: the time, a serial number, and the entry's id."""
RELEASED_MS = -1
"""The time of released entries in that index, which puts them first."""


class PendingEntry:
    """An unacknowledged entry: its consumer, last delivery time and delivery count.

    `consumer` may belong to another copy of the group. Its name finds the consumer in this one.
    """

    __slots__ = ("consumer", "delivered_ms", "deliveries", "order")

    def __init__(self, consumer: Consumer, delivered_ms: int, deliveries: int = 1, order: int = 0) -> None:
        self.consumer = consumer
        self.delivered_ms = delivered_ms
        self.deliveries = deliveries
        self.order = order
        """Its key in the group's index by delivery."""

    def is_released(self) -> bool:
        """Whether XNACK has taken the entry from its consumer."""
        return self.consumer is _NOBODY

    @property
    def next_count(self) -> int:
        """The count after one more delivery. It saturates: Redis marks poison messages with the maximum."""
        return self.deliveries if self.deliveries == INT64_MAX else self.deliveries + 1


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
        self.pending: ChunkedMap[int, PendingEntry] = ChunkedMap()

    def copy(self) -> Consumer:
        other = Consumer(self.name, self.seen_ms)
        other.active_ms = self.active_ms
        other.pending = self.pending.copy()
        return other


_NOBODY = Consumer(b"", 0)
"""Stands for the consumer of released entries. It lists none of them, and is in no group."""


class Membership:
    """Keeps a consumer for the groups that share it. Only the group with the token `owner` may change it."""

    __slots__ = ("consumer", "owner")

    def __init__(self, consumer: Consumer, owner: object) -> None:
        self.consumer = consumer
        self.owner = owner

    def __del__(self) -> None:
        # A consumer and its pending entries refer to each other, and a node does not collect old cycles.
        self.consumer.pending.clear()


class ConsumerLookup:
    """The base of `Consumers`: a group's consumers by name, which it may share with its copies."""

    __slots__ = ("_members", "_token")

    def __init__(self) -> None:
        self._members: ChunkedMap[bytes, Membership] = ChunkedMap()
        self._token = object()

    def __len__(self) -> int:
        return len(self._members)

    def get(self, name: bytes, default: Any = None) -> Any:
        """Return a consumer for modification, or `default`. A shared one is first replaced by a copy."""
        member = self._members.get(name)
        if member is None:
            return default
        if member.owner is not self._token:
            self._members[name] = member = Membership(member.consumer.copy(), self._token)
        return member.consumer


class Tally:
    """The memory of a stream's groups. They all add to it, so that reading it takes constant time."""

    __slots__ = ("memory_bytes",)

    def __init__(self) -> None:
        self.memory_bytes = 0


class PendingLists:
    """The base of `ConsumerGroup`: keeps the pending entries by id, by consumer and by delivery time."""

    __slots__ = (
        "_by_delivery",
        "_serial",
        "consumers",
        "entries_read",
        "is_read_by_delivery",
        "last_id",
        "memory_bytes",
        "pending",
        "released",
        "tally",
    )

    def __init__(self, last_id: int, entries_read: int | None, consumers: ConsumerLookup) -> None:
        self.last_id = last_id
        self.entries_read = entries_read
        self.pending: ChunkedMap[int, PendingEntry] = ChunkedMap()
        self.consumers = consumers
        self._by_delivery: ChunkedMap[int, None] = ChunkedMap()
        """The `order` of each pending entry. Building it on the first CLAIM would stall the node."""
        self.is_read_by_delivery = False
        """Whether `by_delivery` has been used."""
        self._serial = 0
        """Counts the deliveries since then, to order those of one millisecond. It is kept shifted."""
        self.released = 0
        """How many pending entries have no consumer."""
        self.memory_bytes = GROUP_BYTES
        self.tally = Tally()

    def _grow(self, added_bytes: int) -> None:
        """Add to the memory count of the group, and to that of its stream."""
        self.memory_bytes += added_bytes
        self.tally.memory_bytes += added_bytes

    def assign(self, entry_id: int, consumer: Consumer, now_ms: int) -> PendingEntry:
        """Make an entry pending for this consumer, taking it from any other. A new one has one delivery."""
        old = self.pending.get(entry_id)
        if old is None:
            return self.deliver(entry_id, consumer, now_ms)
        return self._put(entry_id, old, PendingEntry(consumer, old.delivered_ms, old.deliveries, old.order))

    def deliver(self, entry_id: int, consumer: Consumer, at_ms: int) -> PendingEntry:
        """`assign`, and set the time of the last delivery."""
        old = self.pending.get(entry_id)
        if self.is_read_by_delivery:
            self._serial += 1 << SERIAL_SHIFT
        order = (at_ms << TIME_SHIFT) + self._serial + entry_id
        deliveries = 1 if old is None else old.deliveries
        return self._put(entry_id, old, PendingEntry(consumer, at_ms, deliveries, order))

    def release(self, entry_id: int) -> PendingEntry:
        """Make an entry pending for no consumer, after those released before. A new one has no delivery."""
        old = self.pending.get(entry_id)
        self._serial += 1 << SERIAL_SHIFT
        order = (RELEASED_MS << TIME_SHIFT) + self._serial + entry_id
        return self._put(entry_id, old, PendingEntry(_NOBODY, 0, 0 if old is None else old.deliveries, order))

    def _put(self, entry_id: int, old: PendingEntry | None, new: PendingEntry) -> PendingEntry:
        """Make `new` the pending entry of this id, in place of `old`, in all three indexes. Returns it."""
        if old is None:
            self._grow(PENDING_BYTES)
        else:
            del self._by_delivery[old.order]
            if old.consumer is not new.consumer or old.consumer is _NOBODY:
                self._take_from_consumer(entry_id, old)
        self.pending[entry_id] = new
        if new.consumer is _NOBODY:
            self.released += 1
        else:
            new.consumer.pending[entry_id] = new
        self._by_delivery[new.order] = None
        return new

    def forget(self, entry_id: int) -> bool:
        """Remove an acknowledged or deleted entry from the pending lists. False if it was not pending."""
        pending = self.pending.pop(entry_id, None)
        if pending is None:
            return False
        self._take_from_consumer(entry_id, pending)
        del self._by_delivery[pending.order]
        self._grow(-PENDING_BYTES)
        return True

    def _take_from_consumer(self, entry_id: int, pending: PendingEntry) -> None:
        """Remove a pending entry from its consumer's index, or from the count of released ones."""
        if pending.consumer is _NOBODY:
            self.released -= 1
            return
        consumer = self.consumers.get(pending.consumer.name)
        del consumer.pending[entry_id]
