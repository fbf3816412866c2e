"""A sorted mapping whose copies share their chunks until one of them changes a chunk.

A snapshot keeps a copy of a value that changes. With shared chunks, that copy takes three pointers for each
chunk, and a change copies only the chunk that it touches. The values themselves are never copied.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import ItemsView, Iterator, MutableMapping, Sequence
from itertools import chain, pairwise
from sys import getsizeof
from typing import TYPE_CHECKING, Generic, TypeVar

from shoal.node.dataset.structures.invariants import ensure
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import chunk_loops
else:
    from shoal.node.dataset.algorithms import chunk_loops

K = TypeVar("K", int, bytes)
V = TypeVar("V")


class ChunkedMap(chunk_loops.SortedChunks, MutableMapping[K, V], Generic[K, V]):
    """Finds, adds and deletes a key in O(log n). It must not change during an iteration."""

    __slots__ = ()

    if TYPE_CHECKING:  # a compiled class cannot be generic

        def __getitem__(self, key: K) -> V: ...
        def first(self) -> V | None: ...
        def last(self) -> V | None: ...
        def at_or_before(self, key: K) -> V | None: ...
        def after(self, key: K) -> V | None: ...

    def __sizeof__(self) -> int:
        """The lists, without the keys and values in them."""
        lists = (self._chunks, self._last_keys, self._is_shared, *chain.from_iterable(self._chunks))
        return object.__sizeof__(self) + sum(map(getsizeof, lists))

    def __iter__(self) -> Iterator[K]:
        return chain.from_iterable(keys for keys, _ in self._chunks)

    def items(self) -> ItemsView[K, V]:
        return _Items(self)

    def pairs(self) -> Iterator[tuple[K, V]]:
        """The keys in order, with their values."""
        return chain.from_iterable(zip(keys, values, strict=True) for keys, values in self._chunks)

    @property
    def chunks(self) -> Sequence[tuple[list[K], list[V]]]:
        """The keys and values of each chunk. They must not be changed."""
        return self._chunks

    @property
    def last_key(self) -> K:
        """The greatest key. Raises IndexError if there is none."""
        last: K = self._last_keys[-1]
        return last

    def irange(self, minimum: K | None = None, maximum: K | None = None) -> Iterator[K]:
        """The keys from `minimum` to `maximum`, both included."""
        first = 0 if minimum is None else bisect_left(self._last_keys, minimum)
        for index in range(first, len(self._chunks)):
            keys = self._chunks[index][0]
            start = 0 if minimum is None else bisect_left(keys, minimum)
            stop = len(keys) if maximum is None else bisect_right(keys, maximum)
            yield from map(keys.__getitem__, range(start, stop))
            if stop < len(keys):
                return

    def copy(self) -> ChunkedMap[K, V]:
        """Return a copy that shares all chunks. Each map copies a chunk before it changes it."""
        self._is_shared = [True] * len(self._chunks)
        other: ChunkedMap[K, V] = ChunkedMap()
        other._chunks = self._chunks.copy()
        other._last_keys = self._last_keys.copy()
        other._is_shared = self._is_shared.copy()
        other._length = self._length
        return other

    def check(self) -> None:
        """Raise InvariantError unless the keys are in order and the chunks are known."""
        ensure(all(one < other for one, other in pairwise(self)), "each key is greater than the one before")
        ensure(
            [keys[-1] for keys, _ in self._chunks] == self._last_keys, "chunks are known by their last keys"
        )
        ensure(sum(1 for _ in self.pairs()) == self._length, "the keys are counted")


class _Items(ItemsView[K, V]):
    """Iterates without a search for each key."""

    _mapping: ChunkedMap[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.pairs()
