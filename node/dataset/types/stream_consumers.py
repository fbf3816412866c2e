"""The consumers of a group, and the entries that are pending for them.

A group can have very many consumers, since clients often make up a new name at each start. So copies of a
group share their consumers, and a lookup by name copies the one that it finds.
"""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from functools import partial
from typing import Any

from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.structures.chunked_map import ChunkedMap


class PendingEntry:
    """An unacknowledged entry: its consumer, last delivery time and delivery count.

    `consumer` may belong to another copy of the group. Its name finds the consumer in this one.
    """

    __slots__ = ("consumer", "delivered_ms", "deliveries", "serial")

    def __init__(self, consumer: Consumer, delivered_ms: int, deliveries: int = 1, serial: int = 0) -> None:
        self.consumer = consumer
        self.delivered_ms = delivered_ms
        self.deliveries = deliveries
        self.serial = serial
        """Orders the deliveries of one millisecond."""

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
        self.pending: ChunkedMap[int, PendingEntry] = ChunkedMap()

    def copy(self) -> Consumer:
        other = Consumer(self.name, self.seen_ms)
        other.active_ms, other.pending = self.active_ms, self.pending.copy()
        return other


class _Membership:
    """Keeps a consumer for the groups that share it. Only the group with the token `owner` may change it."""

    __slots__ = ("consumer", "owner")

    def __init__(self, consumer: Consumer, owner: object) -> None:
        self.consumer, self.owner = consumer, owner

    def __del__(self) -> None:
        # A consumer and its pending entries refer to each other, and a node does not collect old cycles.
        self.consumer.pending.clear()


class Consumers(MutableMapping[bytes, Consumer]):
    """The consumers of one group by their names. One that was looked up may be changed until `copy`."""

    __slots__ = ("_members", "_token")

    def __init__(self) -> None:
        self._members: ChunkedMap[bytes, _Membership] = ChunkedMap()
        self._token = object()

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._members)

    def __contains__(self, name: object) -> bool:
        return name in self._members

    def __getitem__(self, name: bytes) -> Consumer:
        member = self._members[name]
        if member.owner is not self._token:
            member = self._members[name] = _Membership(member.consumer.copy(), self._token)
        return member.consumer

    def get(self, name: bytes, default: Any = None) -> Any:
        member = self._members.get(name)
        if member is None:
            return default
        return member.consumer if member.owner is self._token else self[name]

    def __setitem__(self, name: bytes, consumer: Consumer) -> None:
        if (old := self._members.get(name)) is None or old.consumer is not consumer:
            self._members[name] = _Membership(consumer, self._token)

    def __delitem__(self, name: bytes) -> None:
        del self._members[name]

    def by_name(self) -> Iterator[Consumer]:
        """The consumers in order, only to be read. Each stays whole until the next, despite any lookup."""
        for _, member in self._members.pairs():
            yield member.consumer

    def pieces(self) -> list[object]:
        """See `ValueType.pieces`."""
        return [partial(_pending_chunks, members) for _, members in self._members.chunks]

    def copy(self) -> Consumers:
        other = Consumers()
        other._members, self._token = self._members.copy(), object()
        return other


def _pending_chunks(members: list[_Membership]) -> list[object]:
    return [chunk for member in members for chunk in member.consumer.pending.chunks]
