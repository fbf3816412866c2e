"""Attributes that keep cached flags up to date.

The hot path reads flags such as `Session.restricted` as ordinary attributes. Each attribute that such a flag
depends on is declared as a `FlagInput`, so no code can change it and leave the flag stale.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Generic, Protocol, TypeVar

T = TypeVar("T")


class HasFlags(Protocol):
    """An object with cached flags."""

    def _update_flags(self) -> None: ...


class FlagInput(Generic[T]):
    """An attribute that calls its object's `_update_flags` after every assignment.

    The value of `name` is stored in `_name`, which the object's `__init__` must set. Use immutable values:
    a change in place goes unnoticed.
    """

    def __set_name__(self, owner: type, name: str) -> None:
        storage = f"_{name}"

        def assign(instance: HasFlags, value: T) -> None:
            setattr(instance, storage, value)
            instance._update_flags()

        # Unlike a `__get__` method, this property is read without running any Python code.
        setattr(owner, name, property(attrgetter(storage), assign))

    if TYPE_CHECKING:

        def __get__(self, instance: HasFlags, owner: type) -> T: ...

        def __set__(self, instance: HasFlags, value: T) -> None: ...
