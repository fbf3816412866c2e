"""The base classes for the data of plug-ins, and their registration.

Such data is saved as Redis saves a module's: a name of nine characters, a version and a series of *items*. So
a plug-in that uses a module's name and items can exchange files with a server that has the module.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from importlib import import_module
from typing import Any, ClassVar, Protocol, Self, TypeAlias, TypeVar

from shoal.node.dataset.algorithms.digests import chain_all
from shoal.node.dataset.types.value_type import VALUE_TYPES, ValueType, register

BYTES_PER_EFFORT = 64
MAX_VERSION = 1023
_MODULE_NUMBER = 5

T = TypeVar("T")


class Float32(float):
    """A number that is saved in four bytes. A plain `float` takes eight."""

    __slots__ = ()


class Pages(list[bytearray]):
    """A long string in parts of at most 32 KiB. If it is mostly zeros, files and DUMP compress it."""

    __slots__ = ()


Item: TypeAlias = int | float | bytes | bytearray | memoryview | list[bytes] | list[bytearray] | None
"""An integer of 64 bits, a float, a string, or a string in parts. None is a pause: it saves nothing."""

Command: TypeAlias = tuple[bytes, ...]

OWN_DATA = b"OWN-DATA"
"""Precedes a propagated command that changes the `ModuleData` of one database."""
DELETE_OWN_DATA = OWN_DATA, b"DELETE"

Loading: TypeAlias = Generator[int, None, T]
"""A generator that returns a `T`. It is suspended whenever it needs bytes that have not arrived."""


class Items(Protocol):
    """Reads the items that `save` has yielded, in order: `count = yield from items.unsigned()`."""

    @property
    def version(self) -> int:
        """The version with which the data was saved."""

    def unsigned(self) -> Loading[int]: ...
    def signed(self) -> Loading[int]: ...
    def double(self) -> Loading[float]: ...
    def float32(self) -> Loading[float]: ...
    def string(self) -> Loading[bytes]: ...

    def unsigneds(self, count: int) -> Loading[list[int]]:
        """Read several unsigned integers, much faster than one by one."""

    def rest(self) -> Loading[list[Item]]:
        """Read all remaining items, for a format that may not be known. Integers are unsigned."""

    def string_parts(self, size: int, shared: bytearray | None = None) -> Loading[list[bytearray]]:
        """Read a long string as it arrives, in parts of `size` bytes. The last one may be shorter.

        `shared` itself stands for each part that is equal to it, such as a page of zeros.
        """


class Saved(ABC):
    """Anything that is saved as items."""

    __slots__ = ()

    type_name: ClassVar[str]
    versions: ClassVar[tuple[int, ...]]
    """The versions that `load` understands. `save` writes the first, unless `saved_version` differs."""
    is_built_in: ClassVar[bool] = False
    """Set by the types of Shoal's own modules. They give up their name to a plug-in that declares it."""

    def saved_version(self) -> int:
        """Return the version that `save` writes now. A newer one keeps older servers from loading a file."""
        return self.versions[0]

    @abstractmethod
    def save(self) -> Iterator[Item]:
        """Yield the contents. Yield None now and then during long work, so that clients are served."""

    @classmethod
    @abstractmethod
    def load(cls, items: Items) -> Loading[Self]:
        """Read what `save` has yielded. Clients can send any items, so raise ValueError for nonsense."""


class ModuleValue(Saved):
    """The value of a key. Register a subclass with `@data_type`."""

    __slots__ = ()

    saves_while_changing: ClassVar[bool] = False
    """Set this if `copied` is slow for a large value. A write during a snapshot then makes no copy.

    In return, `save` and `commands` must take all that they need before their first `yield`, or have
    another way to yield the contents of that moment.
    """

    @abstractmethod
    def copied(self) -> Self:
        """Return an independent copy."""

    @abstractmethod
    def memory_bytes(self) -> int:
        """Return the memory that the value takes. It is called after each write, so keep a running sum."""

    def effort(self) -> int:
        """Return how long `save` takes, counted in short items. Above 4,096, it runs in steps."""
        return self.memory_bytes() // BYTES_PER_EFFORT

    def digest(self) -> Iterable[Item]:
        """Yield the contents for DEBUG DIGEST. Override it if equal values can save different items."""
        return self.save()

    def compared_items(self) -> Iterable[Item]:
        """Yield the contents by which MIGRATE recognizes its copy. Override it if `digest` omits any."""
        return self.digest()

    def check(self) -> None:
        """Raise an exception if an invariant is broken, for DEBUG CHECK-DATASET."""
        return

    def commands(self, key: bytes) -> Iterator[Command] | None:
        """Yield commands that build the value at a new key, or return None to use one RESTORE.

        They go to an AOF without an RDB preamble, and to the target of a migration and its replicas.
        """
        return None

    def pieces(self) -> list[object]:
        """Return references to the parts of a large value, so that it is freed one part at a time.

        The value may still be in use, so change nothing. A part that can be called returns further parts.
        """
        return []

    def stored(self, db: Any, key: bytes) -> None:
        """Called with the `Database` when the value is about to be stored, loaded, restored, copied or moved.

        It may call `Database.use_index`. It may adapt a new value to its key, but must not use other keys.
        """
        return

    def renaming(self, db: Any, key: bytes, new_key: bytes) -> None:
        """Called with the `Database` before RENAME moves the value. It may change keys as a command does."""
        return

    def break_cycles(self) -> None:
        """Unlink parts that refer to each other. It is called when the last reference to the value goes.

        A node never searches its data for reference cycles. So no part may refer to the value itself.
        """
        return


class ModuleData(Saved):
    """Data that belongs to no key, such as the definitions of indexes. Register it with `@data_type`.

    Each dataset has one instance, which is created without arguments. It is saved in one step.
    """

    __slots__ = ()

    follows_keys: ClassVar[bool] = False
    """Whether a file has it after the keys instead of before them."""
    skips_other_versions: ClassVar[bool] = False
    """Whether a file with an unknown version of it loads without this data. Otherwise it is refused."""
    is_optional: ClassVar[bool] = False
    """Whether to save it as an auxiliary field, which Redis skips. It refuses the data of unknown modules."""
    is_per_database: ClassVar[bool] = False
    """For built-in modules: whether a database that `has_own_data` gets an instance of its own.

    That moves with the database, and ends with its flush. Its changes need `Call.propagate_data`.
    """
    left_out: Sequence[str] = ()
    """What `load` could not read. Each goes to the log, after the name of the type."""

    @abstractmethod
    def commands(self) -> Iterator[Command]:
        """Yield the commands that recreate it, for an AOF without an RDB preamble."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Empty data is not saved, so that a server without the plug-in can load the file."""

    def indexes(self) -> Iterable[Callable[[], Any]]:
        """Return a function that creates a `KeyIndex` for each index that this data defines.

        The function identifies its index, so return the same one each time. A new index reads all keys.
        """
        return ()

    def held_bytes(self) -> int:
        """Return the memory of its unfinished work, such as cursors. `used_memory` counts it."""
        return 0

    def delays_move(self) -> bool:
        """Whether keys must not migrate yet, because of work that `commands` does not describe."""
        return False

    def flushed(self) -> bool:
        """Called after FLUSHALL, and after FLUSHDB in database 0. Return True if the data has changed.

        The instance of a single database gets the call when that database is flushed.
        """
        return False


VALUE_CLASSES: dict[str, type[ModuleValue]] = {}
DATA_CLASSES: dict[tuple[str, bool], type[ModuleData]] = {}
"""By name and `follows_keys`."""
LAZY_TYPES: dict[str, str] = {}
"""The Python module that declares a type, if it is imported only when needed."""

C = TypeVar("C", bound=type[ModuleValue] | type[ModuleData])


def data_type(name: str, *, version: int = 0, also_loads: Iterable[int] = ()) -> Callable[[C], C]:
    """Register a subclass of `ModuleValue` or `ModuleData`. TYPE and stored data use its `name`."""
    versions = (version, *also_loads)
    if not re.fullmatch(r"[A-Za-z0-9_-]{9}", name):
        raise ValueError(f"the name of a type has nine letters, digits, hyphens or underscores: {name!r}")
    if not all(0 <= each <= MAX_VERSION for each in versions):
        raise ValueError(f"the version of {name} must be between 0 and {MAX_VERSION}")

    def register_class(cls: C) -> C:
        if cls.__abstractmethods__:
            raise TypeError(f"the type {name} lacks {', '.join(sorted(cls.__abstractmethods__))}")
        if issubclass(cls, ModuleValue):
            _register_value(name, cls)
        elif _gets_name(name, cls, DATA_CLASSES.get((name, cls.follows_keys))):
            DATA_CLASSES[name, cls.follows_keys] = cls
        cls.type_name = name
        cls.versions = versions
        return cls

    return register_class


def lazy_type(name: str, module: str) -> None:
    """Name the module that has a `data_type`. It is imported when a file or payload contains the type."""
    LAZY_TYPES[name] = module


def import_type(name: str) -> None:
    """Register a type, if it is lazy."""
    if name in LAZY_TYPES:
        import_module(LAZY_TYPES[name])


def _gets_name(name: str, cls: type[Saved], holder: type[Saved] | None) -> bool:
    """Whether `cls` gets a type name that `holder` has so far. Raises ValueError if neither has priority.

    A plug-in wins over a built-in module, whichever is imported first.
    """
    if holder is None or holder is cls:
        return True
    if holder.is_built_in == cls.is_built_in:
        raise ValueError(f"the type {name} is declared twice")
    return holder.is_built_in


def _register_value(name: str, cls: type[ModuleValue]) -> None:
    """Register a `ValueType` whose operations are the methods of the class."""
    if cls in VALUE_TYPES:
        raise ValueError(f"the type {name} is declared twice")
    if _gets_name(name, cls, VALUE_CLASSES.get(name)):
        VALUE_CLASSES[name] = cls
    if cls.break_cycles is not ModuleValue.break_cycles:
        # Only the reference count knows that no key, snapshot or reply holds the value.
        cls.__del__ = cls.break_cycles  # type: ignore[attr-defined]
    value_type = ValueType(
        name=name.encode(),
        number=_MODULE_NUMBER,
        copy=cls.copied,
        effort=cls.effort,
        memory_bytes=cls.memory_bytes,
        encoding=lambda value, limits: b"raw",
        digest=_digest,
        check=cls.check,
        may_be_empty=True,
        pieces=cls.pieces,
        stored=None if cls.stored is ModuleValue.stored else cls.stored,
        saves_while_changing=cls.saves_while_changing,
    )
    register(value_type, cls)


def _digest(digest: int, value: ModuleValue) -> int:
    return chain_all(digest, (as_text(item) for item in value.digest() if item is not None))


def as_text(
    item: int | float | bytes | bytearray | memoryview | list[bytes] | list[bytearray],
) -> bytes | bytearray | memoryview:
    """Return the bytes that stand for an item in a digest."""
    if isinstance(item, float):
        return (b"%.6g" if isinstance(item, Float32) else b"%.17g") % item
    if isinstance(item, int):
        return b"%d" % item
    return b"".join(item) if isinstance(item, list) else item
