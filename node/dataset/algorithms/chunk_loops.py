# cython: annotation_typing=False
"""Finds, adds and deletes the keys of a `ChunkedMap`. `structures/chunked_map.py` describes it."""

from typing import Any

from shoal.node.dataset.algorithms import sorted_lists

MAX_CHUNK_KEYS = 512
_REQUIRED = object()
"""A default that means that the key must exist."""


class SortedChunks:
    """A sorted mapping in chunks. `_last_keys` has the greatest key of each, for a binary search."""

    __slots__ = ("_chunks", "_is_shared", "_last_keys", "_length")

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        # Each chunk is sorted keys with their values. No chunk is empty.
        self._chunks: list[tuple[list[Any], list[Any]]] = []
        self._last_keys: list[Any] = []
        self._is_shared: list[bool] = []
        """For each chunk, whether a copy of the map may refer to it too."""
        self._length = 0

    # --- reading -----------------------------------------------------------------------------------

    def __len__(self) -> int:
        return self._length

    def __contains__(self, key: Any) -> bool:
        return self._find(key, _REQUIRED) is not _REQUIRED

    def __getitem__(self, key: Any) -> Any:
        value = self._find(key, _REQUIRED)
        if value is _REQUIRED:
            raise KeyError(key)
        return value

    def get(self, key: Any, default: Any = None) -> Any:
        return self._find(key, default)

    def _find(self, key: Any, default: Any) -> Any:
        index = sorted_lists.bisect_left(self._last_keys, key)
        if index == len(self._chunks):
            return default
        keys, values = self._chunks[index]
        position = sorted_lists.bisect_left(keys, key)
        return values[position] if keys[position] == key else default

    def first(self) -> Any:
        """The value of the least key, or None."""
        return self._chunks[0][1][0] if self._length else None

    def last(self) -> Any:
        """The value of the greatest key, or None."""
        return self._chunks[-1][1][-1] if self._length else None

    def at_or_before(self, key: Any) -> Any:
        """The value of the greatest key that is not greater than this one, or None."""
        index = sorted_lists.bisect_right(self._last_keys, key)
        if index < len(self._chunks):
            keys, values = self._chunks[index]
            position = sorted_lists.bisect_right(keys, key)
            if position:
                return values[position - 1]
        return self._chunks[index - 1][1][-1] if index else None

    def after(self, key: Any) -> Any:
        """The value of the least key that is greater than this one, or None."""
        index = sorted_lists.bisect_right(self._last_keys, key)
        if index == len(self._chunks):
            return None
        keys, values = self._chunks[index]
        return values[sorted_lists.bisect_right(keys, key)]

    def items_from(self, minimum: Any, count: int) -> tuple[list[Any], list[Any]]:
        """Up to `count` keys that are not less than `minimum`, and their values."""
        found_keys: list[Any] = []
        found_values: list[Any] = []
        index = sorted_lists.bisect_left(self._last_keys, minimum)
        while index < len(self._chunks) and len(found_keys) < count:
            keys, values = self._chunks[index]
            start = sorted_lists.bisect_left(keys, minimum)
            stop = start + min(count - len(found_keys), len(keys))
            found_keys += keys[start:stop]
            found_values += values[start:stop]
            index += 1
        return found_keys, found_values

    # --- changing ----------------------------------------------------------------------------------

    def __setitem__(self, key: Any, value: Any) -> None:
        self._put(key, value)

    def _put(self, key: Any, value: Any) -> None:
        """Add or replace a key, and split its chunk if that becomes too large."""
        if not self._length or key > self._last_keys[-1]:
            self._append(key, value)
            return
        index = sorted_lists.bisect_left(self._last_keys, key)
        keys, values = self._unshared(index)
        position = sorted_lists.bisect_left(keys, key)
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

    def _append(self, key: Any, value: Any) -> None:
        """Add a key that is greater than all others. A full chunk is not split: a new one begins."""
        if self._length and len(self._chunks[-1][0]) < MAX_CHUNK_KEYS:
            keys, values = self._unshared(-1)
            keys.append(key)
            values.append(value)
            self._last_keys[-1] = key
        else:
            self._insert_chunk(len(self._chunks), [key], [value])
        self._length += 1

    def __delitem__(self, key: Any) -> None:
        self._remove(key, _REQUIRED)

    def pop(self, key: Any, default: Any = _REQUIRED) -> Any:
        return self._remove(key, default)

    def _remove(self, key: Any, default: Any) -> Any:
        """Remove a key and return its value, or else `default`. An empty chunk is dropped."""
        index = sorted_lists.bisect_left(self._last_keys, key)
        position = sorted_lists.bisect_left(self._chunks[index][0], key) if index < len(self._chunks) else -1
        if position < 0 or self._chunks[index][0][position] != key:
            if default is _REQUIRED:
                raise KeyError(key)
            return default
        keys, values = self._unshared(index)
        del keys[position]
        self._length -= 1
        if keys:
            self._last_keys[index] = keys[-1]
        else:
            del self._chunks[index], self._last_keys[index], self._is_shared[index]
        return values.pop(position)

    def _insert_chunk(self, index: int, keys: list[Any], values: list[Any]) -> None:
        self._chunks.insert(index, (keys, values))
        self._last_keys.insert(index, keys[-1])
        self._is_shared.insert(index, False)

    def _unshared(self, index: int) -> tuple[list[Any], list[Any]]:
        """Return a chunk for modification. A shared one is first replaced by a copy."""
        if self._is_shared[index]:
            keys, values = self._chunks[index]
            self._chunks[index] = (keys.copy(), values.copy())
            self._is_shared[index] = False
        return self._chunks[index]
