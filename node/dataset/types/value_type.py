"""`ValueType`: all that a node must know about a kind of value, and the registry that finds it by class."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from shoal.node.dataset.types.compact_encodings import EncodingLimits
from shoal.support.lazy_dataclasses import dataclass

V = TypeVar("V")


def no_pieces(value: object) -> list[object]:
    return []


@dataclass(frozen=True, slots=True)
class ValueType(Generic[V]):
    """One type of value. `persistence/codecs.py` has the stored forms, which this layer does not know."""

    name: bytes
    """The reply of TYPE."""
    number: int
    """Redis's number for the type, which is part of a digest."""
    copy: Callable[[V], V]
    """Returns an independent copy."""
    effort: Callable[[V], int]
    """How long it takes to save the value, counted in short elements. It must not visit them."""
    memory_bytes: Callable[[V], int]
    """The memory of the value, in constant time."""
    encoding: Callable[[V, EncodingLimits], bytes]
    """The reply of OBJECT ENCODING."""
    digest: Callable[[int, V], int]
    """Mixes the contents into a digest, regardless of how they are stored."""
    check: Callable[[V], None]
    """Raises an exception if an invariant is broken."""
    may_be_empty: bool = False
    """Whether a key can hold a value without elements. If not, `len` counts them."""
    saves_while_changing: bool = False
    """Whether the value may change while it is saved in pieces. If not, a write gets a copy."""
    allocations: Callable[[V, EncodingLimits], int] | None = None
    """Into how many nodes Redis would pack the elements, if it does. See `lazy_freeing.py`."""
    pieces: Callable[[V], list[object]] = no_pieces
    """Returns references to the value's memory, each quick to free. See `storage/discarded_values.py`."""
    stored: Callable[[V, Any, bytes], None] | None = None
    """Gets a value with its database and key, just before it is stored there."""
    needs_redis_8_8: Callable[[V], bool] = lambda value: False
    """Whether older RDB versions cannot store the value. See `newer_keys.py`."""


VALUE_TYPES: dict[type, ValueType[Any]] = {}
"""The type of each class that a key may hold. A subclass does not inherit it."""


def register(value_type: ValueType[V], *classes: type[V]) -> None:
    VALUE_TYPES.update(dict.fromkeys(classes, value_type))


def unregistered(value: object) -> TypeError:
    """The error for an attempt to store a value that could not be saved."""
    return TypeError(f"a key cannot hold a {type(value).__qualname__}, because it is not a registered type")
