"""A sorted mapping whose copies share their chunks until one of them changes a chunk.

A snapshot keeps a copy of a value that changes. With shared chunks, that copy takes three pointers for each
chunk, and a change copies only the chunk that it touches. The values themselves are never copied.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import ItemsView, Iterator, MutableMapping, Sequence
from itertools import chain, pairwise
from sys import getsizeof
from typing import Generic, TypeVar

from shoal.node.dataset.structures.invariants import ensure

K = TypeVar("K", int, bytes, tuple[int, int, int])
V = TypeVar("V")

MAX_CHUNK_KEYS = 512


class ChunkedMap(MutableMapping[K, V], Generic[K, V]):
    """Finds, adds and deletes a key in O(log n). It must not change during an iteration."""

    __slots__ = ("_chunks", "_is_shared", "_last_keys", "_length")

    def __init__(self) -> None:
        self._chunks: list[tuple[list[K], list[V]]] = []
        """Sorted keys with their values. No chunk is empty."""
        self._last_keys: list[K] = []
        self._is_shared: list[bool] = []
        self._length = 0

    # --- reading -----------------------------------------------------------------------------------

    def __len__(self) -> int:
        return self._length

    def __sizeof__(self) -> int:
        """The lists, without the keys and values in them."""
        lists = (self._chunks, self._last_keys, self._is_shared, *chain.from_iterable(self._chunks))
        return object.__sizeof__(self) + sum(map(getsizeof, lists))

    def __getitem__(self, key: K) -> V:
        index = bisect_left(self._last_keys, key)
        if index < len(self._chunks):
            keys, values = self._chunks[index]
            position = bisect_left(keys, key)
            if keys[position] == key:
                return values[position]
        raise KeyError(key)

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
        return self._last_keys[-1]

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

    # --- changing ----------------------------------------------------------------------------------

    def __setitem__(self, key: K, value: V) -> None:
        index = bisect_left(self._last_keys, key)
        if index == len(self._chunks):
            self._append(key, value)
            return
        keys, values = self._unshared(index)
        position = bisect_left(keys, key)
        if keys[position] == key:
            values[position] = value
            return
        keys.insert(position, key)
        values.insert(position, value)
        self._length += 1
        if len(keys) > MAX_CHUNK_KEYS:
            half = len(keys) // 2
            self._insert_chunk(index, keys[:half], values[:half])
            del keys[:half], values[:half]

    def _append(self, key: K, value: V) -> None:
        if self._chunks and len(self._chunks[-1][0]) < MAX_CHUNK_KEYS:
            keys, values = self._unshared(-1)
            keys.append(key)
            values.append(value)
            self._last_keys[-1] = key
        else:
            self._insert_chunk(len(self._chunks), [key], [value])
        self._length += 1

    def __delitem__(self, key: K) -> None:
        index = bisect_left(self._last_keys, key)
        if index == len(self._chunks):
            raise KeyError(key)
        keys, values = self._unshared(index)
        position = bisect_left(keys, key)
        if keys[position] != key:
            raise KeyError(key)
        del keys[position], values[position]
        self._length -= 1
        if keys:
            self._last_keys[index] = keys[-1]
        else:
            del self._chunks[index], self._last_keys[index], self._is_shared[index]

    def clear(self) -> None:
        self._chunks, self._last_keys, self._is_shared, self._length = [], [], [], 0

    def _insert_chunk(self, index: int, keys: list[K], values: list[V]) -> None:
        self._chunks.insert(index, (keys, values))
        self._last_keys.insert(index, keys[-1])
        self._is_shared.insert(index, False)

    def _unshared(self, index: int) -> tuple[list[K], list[V]]:
        if self._is_shared[index]:
            keys, values = self._chunks[index]
            self._chunks[index], self._is_shared[index] = (keys.copy(), values.copy()), False
        return self._chunks[index]

    def copy(self) -> ChunkedMap[K, V]:
        self._is_shared = [True] * len(self._chunks)
        other: ChunkedMap[K, V] = ChunkedMap()
        other._chunks, other._last_keys = self._chunks.copy(), self._last_keys.copy()
        other._is_shared, other._length = self._is_shared.copy(), self._length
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
