"""The expiries of one hash's fields. The compiled version is `native/expiry_table.pyx`.

A dict resizes, and a heap is compacted or copied, all at once. So a hash with many expiries spreads them over
small heaps by a checksum of the field. Copies share these parts until one of them changes a part.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, Mapping, ValuesView
from itertools import chain
from typing import Any
from zlib import crc32

from shoal.node.dataset.structures.allocation import DICT_ITEM_BYTES, STRING_BYTES
from shoal.node.dataset.structures.expiry_heap import ExpiryHeap
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.long_calls import in_parts, let_threads_run

MAX_FIELDS_IN_ONE_HEAP = 4096
PARTS = 256
"""With ten million fields, a part has 40,000, and is resized or copied in about a millisecond."""

EMPTY_BYTES = 512
EXPIRY_BYTES = STRING_BYTES + DICT_ITEM_BYTES + 116
"""A field's name and time in a table and in a heap, besides the length of the name."""


class FieldExpiries:
    """Finds a field's expiry, and the earliest one. Starts as a single heap."""

    __slots__ = ("_earliest", "_is_shared", "_parts", "at", "memory_bytes")

    def __init__(self, expiries: Iterable[tuple[bytes, int]] = ()) -> None:
        self._parts = [ExpiryHeap()]
        self.at: Mapping[bytes, int] = self._parts[0].at
        """Each field's expiry in Unix milliseconds. Valid until the next change."""
        self._earliest: ExpiryHeap | None = None
        """With several parts: the number of each, as one byte, with a time no later than its first expiry."""
        self._is_shared = 0
        """One bit for each part that a copy may share."""
        self.memory_bytes = EMPTY_BYTES
        for field, at_ms in expiries:
            self.set(field, at_ms)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (list(self.at.items()),)

    def set(self, field: bytes, at_ms: int) -> bool:
        """Set a field's expiry, and return whether it may now be the earliest.

        The result is False only if an expiry at least as early was set since `next_ms`, or was its result.
        """
        if field not in self.at:
            self.memory_bytes += EXPIRY_BYTES + len(field)
        if self._earliest is None:
            is_earliest = self._unshared(0).set(field, at_ms)
            if len(self.at) > MAX_FIELDS_IN_ONE_HEAP:
                self._split()
            return is_earliest
        number = _part_of(field)
        return self._unshared(number).set(field, at_ms) and self._earliest.set(bytes([number]), at_ms)

    def discard(self, field: bytes) -> bool:
        """Remove a field's expiry. Returns False if it had none."""
        if field not in self.at:
            return False
        self.memory_bytes -= EXPIRY_BYTES + len(field)
        return self._unshared(0 if self._earliest is None else _part_of(field)).discard(field)

    def next_ms(self) -> int | None:
        """Return the earliest expiry."""
        found = self.next()
        return None if found is None else found[0]

    def has_due(self, now_ms: int) -> bool:
        """Whether a field has expired."""
        first = self._parts[0] if self._earliest is None else self._earliest
        return first.may_have_due(now_ms) and (found := self.next()) is not None and found[0] <= now_ms

    def pop_due(self, now_ms: int) -> bytes | None:
        """Remove and return the earliest field, if it has expired."""
        found = self.next()
        if found is None or found[0] > now_ms:
            return None
        self.discard(found[1])
        return found[1]

    def count_due(self, now_ms: int) -> int:
        """Count the expired fields."""
        if self._earliest is None:
            return self._parts[0].count_due(now_ms)
        count = 0
        for name, at_ms in self._earliest.at.items():
            if at_ms <= now_ms:
                count += self._parts[name[0]].count_due(now_ms)
                let_threads_run()  # the heartbeat thread must not wait for a long count
        return count

    def next(self) -> tuple[int, bytes] | None:
        """Return the earliest expiry and its field. Corrects the times of parts that are too early."""
        if self._earliest is None:
            return self._parts[0].next()
        while (known := self._earliest.next()) is not None:
            known_ms, name = known
            found = self._parts[name[0]].next()
            if found is None:
                self._earliest.discard(name)
            elif found[0] == known_ms:
                return found
            else:
                self._earliest.set(name, found[0])
        return None

    def _split(self) -> None:
        """Spread the expiries of the single heap over `PARTS` heaps."""
        expiries = self.at
        self.memory_bytes = EMPTY_BYTES
        self._parts = [ExpiryHeap() for _ in range(PARTS)]
        self._earliest = ExpiryHeap()
        self.at = _AllParts(self._parts)
        for field, at_ms in expiries.items():
            self.set(field, at_ms)

    def _unshared(self, number: int) -> ExpiryHeap:
        """Return a part for modification. A shared one is first replaced by a copy."""
        if self._is_shared >> number & 1:
            self._is_shared ^= 1 << number
            self._parts[number] = self._parts[number].copy()
        return self._parts[number]

    def pieces(self) -> list[object]:
        """Return the heaps, so that a deleted hash can be freed one heap at a time."""
        return [*self._parts]

    def copy(self) -> FieldExpiries:
        """Return an independent copy. A single heap is copied now, and several parts when they change."""
        other = FieldExpiries()
        other.memory_bytes = self.memory_bytes
        if self._earliest is None:
            other._parts = [self._parts[0].copy()]
            other.at = other._parts[0].at
        else:
            other._parts = self._parts.copy()
            other._earliest = self._earliest.copy()
            other.at = _AllParts(other._parts)
            other._is_shared = self._is_shared = (1 << PARTS) - 1
        return other

    def check(self) -> None:
        """Check each heap, and that the earliest expiry can be found."""
        for number, part in enumerate(self._parts):
            part.check()
            let_threads_run()
            if self._earliest is not None and part.at:
                known_ms = self._earliest.at.get(bytes([number]))
                is_known = known_ms is not None and known_ms <= min(part.at.values())
                ensure(is_known, "each part is known no later than its first expiry")
        counted = EMPTY_BYTES + sum(EXPIRY_BYTES + len(field) for field in in_parts(self.at))
        ensure(self.memory_bytes == counted, "the bytes of the expiries are counted")


def _part_of(field: bytes) -> int:
    return crc32(field) % PARTS


class _AllParts(Mapping[bytes, int]):
    """A read-only view of the expiries in all parts."""

    __slots__ = ("parts",)

    def __init__(self, parts: list[ExpiryHeap]) -> None:
        self.parts = parts

    def __getitem__(self, field: bytes) -> int:
        return self.parts[_part_of(field)].at[field]

    def get(self, field: bytes, default: Any = None, /) -> Any:
        return self.parts[_part_of(field)].at.get(field, default)

    def __contains__(self, field: object) -> bool:
        return isinstance(field, bytes) and field in self.parts[_part_of(field)].at

    def __bool__(self) -> bool:
        return any(part.at for part in self.parts)

    def __len__(self) -> int:
        return sum(len(part.at) for part in self.parts)

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(part.at for part in self.parts)

    def items(self) -> ItemsView[bytes, int]:
        return _Items(self)

    def values(self) -> ValuesView[int]:
        return _Values(self)


class _Items(ItemsView[bytes, int]):
    _mapping: _AllParts

    def __iter__(self) -> Iterator[tuple[bytes, int]]:
        return chain.from_iterable(part.at.items() for part in self._mapping.parts)


class _Values(ValuesView[int]):
    _mapping: _AllParts

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(part.at.values() for part in self._mapping.parts)
