"""Consumer groups: the read position in a stream, and the delivered but unacknowledged entries.

Both the group and the consumer index a pending entry by its id. Copies of a group share the chunks of these
indexes and the entries in them. So a change replaces an entry: only the one that `assign` or `deliver` has
just returned may be modified.

A *released* entry is still pending, but XNACK has taken it from its consumer. `_by_delivery` is a third
index. Its keys are integers with the delivery time in the top bits and the id in the lowest, and released
entries come first.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any

from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.stream_consumers import Consumer, Consumers
from shoal.node.dataset.types.stream_group_loops import (
    CONSUMER_BYTES,
    GROUP_BYTES,
    PENDING_BYTES,
    RELEASED_MS,
    TIME_SHIFT,
)
from shoal.node.dataset.types.stream_ids import MAX_ID
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.stream_group_loops import PendingEntry, PendingLists, Tally
else:
    from shoal.node.dataset.types.stream_group_loops import PendingEntry, PendingLists, Tally

__all__ = ["Consumer", "ConsumerGroup", "Groups", "PendingEntry"]


class ConsumerGroup(PendingLists):
    """A consumer group. `last_id` is the last delivered id.

    `entries_read` counts all entries ever added up to that id, or is None if that is unknown.
    """

    __slots__ = ()
    consumers: Consumers

    def __init__(self, last_id: int, entries_read: int | None) -> None:
        super().__init__(last_id, entries_read, Consumers())

    def by_delivery(self, until_ms: int | None = None) -> Iterator[int]:
        """The ids of pending entries that were last delivered up to this time, the earliest first.

        This serves the CLAIM option of XREADGROUP. From its first use on, the group keeps the order of
        deliveries within a millisecond, and a delivery wakes blocked readers.
        """
        self.is_read_by_delivery = True
        for order in self._by_delivery:
            if until_ms is not None and order >> TIME_SHIFT > until_ms:
                return
            yield order & MAX_ID

    def released_ids(self) -> Iterator[int]:
        """The ids of the entries without a consumer, in the order of their release."""
        ids = (order & MAX_ID for order in self._by_delivery)
        return islice((each for each in ids if self.pending[each].is_released()), self.released)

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
            del self._by_delivery[self.pending.pop(entry_id).order]
        count = len(consumer.pending)
        del self.consumers[consumer.name]
        self._grow(-CONSUMER_BYTES - len(consumer.name) - count * PENDING_BYTES)
        return count

    def check(self) -> None:
        """Raise InvariantError unless the group and its consumers know the same pending entries."""
        consumers = list(self.consumers.items())
        ensure(
            all(name == consumer.name for name, consumer in consumers), "consumers are known by their names"
        )
        of_consumers = sum(len(consumer.pending) for _, consumer in consumers)
        ensure(of_consumers + self.released == len(self.pending), "each entry is one consumer's or released")
        counted = sum(CONSUMER_BYTES + len(name) for name in self.consumers)
        counted += len(self.pending) * PENDING_BYTES
        ensure(self.memory_bytes == GROUP_BYTES + counted, "the bytes of a group are counted")
        for index in (self.pending, *(consumer.pending for _, consumer in consumers)):
            index.check()
        for entry_id, pending in self.pending.items():
            if pending.is_released():
                continue
            name = pending.consumer.name
            ensure(name in self.consumers, "the consumer of a pending entry is one of the group")
            is_known = self.consumers[name].pending.get(entry_id) is pending
            ensure(is_known, "a pending entry is known to its consumer")
        indexed = [(order >> TIME_SHIFT, order & MAX_ID) for order in self._by_delivery]
        is_indexed = sorted(indexed) == sorted(
            (RELEASED_MS if each.is_released() else each.delivered_ms, key)
            for key, each in self.pending.items()
        )
        ensure(is_indexed, "each pending entry is indexed by the time of its last delivery")

    def pieces(self) -> list[object]:
        """Return the chunks of the group's indexes, so that a deleted stream can be freed in steps."""
        return [*self.pending.chunks, *self._by_delivery.chunks, *self.consumers.pieces()]

    def copy(self) -> ConsumerGroup:
        """Return an independent copy. Takes O(1) for each chunk of consumers and of pending entries."""
        other = ConsumerGroup(self.last_id, self.entries_read)
        other.pending = self.pending.copy()
        other._serial = self._serial
        other._by_delivery = self._by_delivery.copy()
        other.is_read_by_delivery = self.is_read_by_delivery
        other.consumers = self.consumers.copy()
        other.released = self.released
        other.memory_bytes = self.memory_bytes
        return other


class Groups(dict[bytes, ConsumerGroup]):
    """The groups of a stream by their names. Only an assignment and `pop` keep the memory count right."""

    __slots__ = ("tally",)

    def __init__(self) -> None:
        self.tally = Tally()

    def __setitem__(self, name: bytes, group: ConsumerGroup) -> None:
        self.pop(name, None)
        super().__setitem__(name, group)
        group.tally = self.tally
        self.tally.memory_bytes += len(name) + group.memory_bytes

    def pop(self, name: bytes, /, *default: Any) -> Any:
        if (group := self.get(name)) is not None:
            self.tally.memory_bytes -= len(name) + group.memory_bytes
            group.tally = Tally()  # so that later changes to the group do not count for the stream
        return super().pop(name, *default)

    def check(self) -> None:
        for group in self.values():
            group.check()
        counted = sum(len(name) + group.memory_bytes for name, group in self.items())
        ensure(self.tally.memory_bytes == counted, "the bytes of the groups are counted")
