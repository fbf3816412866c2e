"""Hashes in pure Python, in three forms: packed, table, and table with field expiry.

A hash starts packed. It turns into a table in place when it grows too large, has fields that no other hash
has, or gets a field expiry. It never turns back.

A packed hash has a shape (`hash_shapes.py`) for its fields and one `bytes` for its values. Each value is
followed by a mark, a byte that occurs in none of them. So `split` and `join` find and replace values in C,
and a hash of ten short fields takes a quarter of the memory of a dict.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar, Self

from shoal.node.dataset.structures.allocation import STRING_BYTES
from shoal.node.dataset.structures.field_expiries import FieldExpiries
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.table import EMPTY_TABLE_BYTES, Table, WideTable
from shoal.node.dataset.types.hash_shapes import NO_FIELDS, Fields, Shape, shape_of

if TYPE_CHECKING:
    from _collections_abc import dict_items, dict_keys, dict_values

MAX_PACKED_BYTES = 1024
"""The limit for all values of a packed hash together, because every write copies them."""
_USUAL_MARK = b"\xc1"
"""Never occurs in UTF-8."""
_ALL_BYTES = bytes(range(256))


class HashValue(Table[bytes]):
    """A hash in table form, and the base class of the other forms. Create one with `new_hash`.

    Only an `ExpiringHash` has `expiries`. Only a `PackedHash` has `shape` and `packed`.
    """

    __slots__ = ("expiries", "packed", "shape")

    with_expiries: ClassVar[type[ExpiringHash]]
    """The class that this hash turns into when a field gets an expiry."""

    def replace(self, field: bytes, content: bytes) -> bool:
        """Like `put`, but an existing field keeps its expiry."""
        return self.put(field, content)

    def put_pairs(self, words: Sequence[bytes]) -> int:
        """`put` alternating fields and values. Returns the number of new fields."""
        if len(words) == 2:
            return 1 if self.put(words[0], words[1]) else 0
        return sum(self.put(field, content) for field, content in zip(words[::2], words[1::2], strict=True))

    def pairs(self) -> Iterable[tuple[bytes, bytes]]:
        """Every field with its value."""
        return self.items()

    def flattened(self) -> Iterator[bytes]:
        """Alternating fields and values."""
        return chain.from_iterable(self.pairs())

    def contents(self) -> list[bytes]:
        """Every value, in the order of the fields."""
        return list(self.values())

    def expiring(self) -> ExpiringHash:
        """Turn this hash into an `ExpiringHash` in place, in O(1), and return it."""
        self.__class__ = self.with_expiries
        assert isinstance(self, ExpiringHash)
        self.expiries = FieldExpiries()
        return self


class ExpiringHash(HashValue):
    """A hash with field expiry. It is a separate class so that other hashes pay nothing for the feature."""

    __slots__ = ()
    expiries: FieldExpiries

    def put(self, key: bytes, value: bytes) -> bool:
        """Add or replace a field and remove its expiry."""
        self.expiries.discard(key)
        return super().put(key, value)

    def replace(self, field: bytes, content: bytes) -> bool:
        return super().put(field, content)

    def discard(self, key: bytes) -> bool:
        self.expiries.discard(key)
        return super().discard(key)

    def copied(self) -> Self:
        result = super().copied()
        result.expiries = self.expiries.copy()
        return result

    def expiring(self) -> ExpiringHash:
        return self

    def memory_bytes(self) -> int:
        return super().memory_bytes() + self.expiries.memory_bytes

    def take_due(self, now_ms: int, limit: float = inf) -> list[bytes]:
        """Remove and return up to `limit` expired fields, earliest first."""
        expired: list[bytes] = []
        while len(expired) < limit and (field := self.expiries.pop_due(now_ms)) is not None:
            super().discard(field)
            expired.append(field)
        return expired

    def check(self) -> None:
        super().check()
        self.expiries.check()
        ensure(all(field in self for field in self.expiries.at), "only fields that are there expire")

    def at_time(self, now_ms: int) -> HashValue:
        """Return a plain copy without the expired fields."""
        live = HashValue()
        at = self.expiries.at
        live.put_all(
            (field, content) for field, content in self.items() if at.get(field, now_ms + 1) > now_ms
        )
        return live


class WideHash(WideTable[bytes], HashValue):
    """A hash of many fields."""

    __slots__ = ()


class WideExpiringHash(ExpiringHash, WideHash):
    """A hash of many fields, some of which have a time to live."""

    __slots__ = ()


HashValue.wide = WideHash
ExpiringHash.wide = WideExpiringHash
HashValue.with_expiries = ExpiringHash
WideHash.with_expiries = WideExpiringHash


class PackedHash(HashValue):
    """A small hash that shares its shape with others.

    The inherited dict stays empty until `_become_table`, so every dict and table method in use is overridden.
    """

    __slots__ = ()
    shape: Shape
    packed: bytes
    """Each value followed by the mark. So the last byte is the mark, unless the hash is empty."""

    def __init__(self) -> None:
        self.shape = NO_FIELDS
        self.packed = b""

    # --- reading -----------------------------------------------------------------------------------

    def get(self, field: bytes, default: Any = None, /) -> Any:
        position = self.shape.positions.get(field)
        if position is None:
            return default
        packed = self.packed
        return packed.split(packed[-1:], position + 1)[position]

    def __getitem__(self, field: bytes) -> bytes:
        position = self.shape.positions[field]
        packed = self.packed
        return packed.split(packed[-1:], position + 1)[position]

    def __contains__(self, field: object) -> bool:
        return field in self.shape.positions

    def __len__(self) -> int:
        return len(self.shape.fields)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.shape.fields)

    def pairs(self) -> Iterable[tuple[bytes, bytes]]:
        packed = self.packed
        return zip(self.shape.fields, packed.split(packed[-1:] or _USUAL_MARK), strict=False)

    def contents(self) -> list[bytes]:
        packed = self.packed
        return packed[:-1].split(packed[-1:]) if packed else []

    def keys(self) -> dict_keys[bytes, bytes]:
        return dict(self.pairs()).keys()

    def values(self) -> dict_values[bytes, bytes]:
        return dict(self.pairs()).values()

    def items(self) -> dict_items[bytes, bytes]:
        return dict(self.pairs()).items()

    def __eq__(self, other: object) -> bool:
        return dict(self.pairs()) == (dict(other.pairs()) if isinstance(other, PackedHash) else other)

    __hash__ = None  # type: ignore[assignment]

    def copied(self) -> Self:
        result = type(self)()
        result.shape = self.shape
        result.packed = self.packed
        return result

    def memory_bytes(self) -> int:
        """Return the memory of the hash without its shape, which many hashes share."""
        return EMPTY_TABLE_BYTES + STRING_BYTES + len(self.packed)

    def check(self) -> None:
        shape = self.shape
        packed = self.packed
        ensure(not dict.__len__(self), "a packed hash holds nothing beside its values")
        ensure(
            shape.positions == {field: position for position, field in enumerate(shape.fields)},
            "fields are unique",
        )
        ensure(len(packed) <= MAX_PACKED_BYTES, "a hash of long values is a table")
        marks = packed.count(packed[-1:]) if packed else 0
        ensure(marks == len(shape.fields), "the mark stands behind each value and in none")

    # --- changing ----------------------------------------------------------------------------------

    def put(self, field: bytes, content: bytes) -> bool:
        """Add or replace a field, and return whether it is new. The hash may turn into a table."""
        shape = self.shape
        packed = self.packed
        mark = packed[-1:]
        if mark in content:  # always true for an empty hash, whose mark is b""
            self._put_all((field, content))
            return len(self) > len(shape.fields)
        position = shape.positions.get(field)
        if position is not None:
            parts = packed.split(mark, position + 1)
            parts[position] = content
            self.packed = packed = mark.join(parts)
        elif (longer := shape_of((*shape.fields, field))) is not None:
            self.shape = shape = longer
            self.packed = packed = packed + content + mark
        else:
            self._become_table((*shape.fields, field), [*self.contents(), content])
            return True
        if len(packed) > MAX_PACKED_BYTES:
            self._become_table(shape.fields, self.contents())
        return position is None

    replace = put

    def put_pairs(self, words: Sequence[bytes]) -> int:
        """`put` alternating fields and values. Returns the number of new fields.

        If only some of the fields are named, it first tries to replace their values and keep the shape.
        """
        before = len(self.shape.fields)
        if len(words) == 2:
            self.put(words[0], words[1])
        elif len(words) >= 2 * before or not self._replace_values(words):
            self._put_all(words)
        return len(self) - before

    def _replace_values(self, words: Sequence[bytes]) -> bool:
        """Replace existing values.

        Returns False, unchanged, for a new field or a value that cannot be packed.
        """
        positions = self.shape.positions
        packed = self.packed
        mark = packed[-1:]
        parts = packed.split(mark)
        for field, content in zip(words[::2], words[1::2], strict=True):
            position = positions.get(field)
            if position is None:
                return False
            parts[position] = content
        packed = mark.join(parts)
        if len(packed) > MAX_PACKED_BYTES or packed.count(mark) != len(positions):
            return False
        self.packed = packed
        return True

    def _put_all(self, words: Sequence[bytes]) -> None:
        """`put` alternating fields and values by repacking the hash, which also chooses a new mark."""
        before = self.shape
        fields = tuple(words[::2])
        contents = words[1::2]
        if before is NO_FIELDS:
            shape = shape_of(fields)
        elif fields == before.fields:
            shape = before
        else:
            fields, contents = self._merged(fields, contents)
            shape = shape_of(fields) if len(fields) > len(before.fields) else before
        self._become(shape, fields, contents)

    def _merged(self, fields: Fields, contents: Sequence[bytes]) -> tuple[Fields, list[bytes]]:
        """Return the fields and values that result from putting these."""
        positions = self.shape.positions
        merged = self.contents()
        added: dict[bytes, bytes] = {}
        for field, content in zip(fields, contents, strict=True):
            if field in positions:
                merged[positions[field]] = content
            else:
                added[field] = content
        merged += added.values()
        return (*self.shape.fields, *added), merged

    def discard(self, field: bytes) -> bool:
        """Remove a field; False if it was not there."""
        position = self.shape.positions.get(field)
        if position is None:
            return False
        fields = self.shape.fields
        contents = self.contents()
        fields = fields[:position] + fields[position + 1 :]
        del contents[position]
        self._become(shape_of(fields), fields, contents)
        return True

    def expiring(self) -> ExpiringHash:
        self._become_table(self.shape.fields, self.contents())
        return HashValue.expiring(self)

    def _become(self, shape: Shape | None, fields: Fields, contents: Sequence[bytes]) -> None:
        """Replace the contents, packed if possible."""
        packed = None if shape is None else _pack(contents)
        if shape is None:
            self._become_table(fields, contents)
        elif packed is None:
            self._become_table(shape.fields, contents)
        else:
            self.shape = shape
            self.packed = packed

    def _become_table(self, fields: Fields, contents: Sequence[bytes]) -> None:
        """Turn into a table with these contents. It still shares the shape's field names."""
        del self.shape, self.packed
        self.__class__ = HashValue  # type: ignore[assignment]
        self.put_all(zip(fields, contents, strict=True))


def _pack(contents: Sequence[bytes]) -> bytes | None:
    """Join the values, each followed by a mark. Returns None if they are too long or no mark is free."""
    mark = _USUAL_MARK
    packed = mark.join(contents) + mark if contents else b""
    if len(packed) > MAX_PACKED_BYTES:
        return None
    if packed.count(mark) == len(contents):
        return packed
    free = _ALL_BYTES.translate(None, packed)  # the bytes that occur in no value
    return free[:1].join([*contents, b""]) if free else None
