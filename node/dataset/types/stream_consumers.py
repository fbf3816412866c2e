"""The consumers of a group.

A group can have very many consumers, since clients often make up a new name at each start. So copies of a
group share their consumers, and a lookup by name copies the one that it finds.

Each consumer is wrapped in a `Membership` (`stream_group_loops.py`) with the *token* of the group that owns
it. A group with another token copies the consumer before it changes it.
"""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from functools import partial
from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.stream_group_loops import Consumer, ConsumerLookup, Membership
else:
    from shoal.node.dataset.types.stream_group_loops import Consumer, ConsumerLookup, Membership

__all__ = ["Consumer", "Consumers"]


class Consumers(ConsumerLookup, MutableMapping[bytes, Consumer]):
    """The consumers of one group by their names. One that was looked up may be changed until `copy`."""

    __slots__ = ()

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._members)

    def __contains__(self, name: object) -> bool:
        return name in self._members

    def __getitem__(self, name: bytes) -> Consumer:
        consumer: Consumer | None = self.get(name)
        if consumer is None:
            raise KeyError(name)
        return consumer

    def __setitem__(self, name: bytes, consumer: Consumer) -> None:
        if (old := self._members.get(name)) is None or old.consumer is not consumer:
            self._members[name] = Membership(consumer, self._token)

    def __delitem__(self, name: bytes) -> None:
        del self._members[name]

    def by_name(self) -> Iterator[Consumer]:
        """Yield the consumers in the order of their names, without copying. They must not be changed.

        Each stays valid until the next is taken, even if a lookup replaces it with a copy meanwhile.
        """
        for _, member in self._members.pairs():
            yield member.consumer

    def pieces(self) -> list[object]:
        """Return the parts of the consumers, so that a deleted stream can be freed in steps."""
        return [partial(_pending_chunks, members) for _, members in self._members.chunks]

    def copy(self) -> Consumers:
        """Return a copy that shares the consumers. We take a new token, so that neither side owns them."""
        other = Consumers()
        other._members = self._members.copy()
        self._token = object()
        return other


def _pending_chunks(members: list[Membership]) -> list[object]:
    return [chunk for member in members for chunk in member.consumer.pending.chunks]
