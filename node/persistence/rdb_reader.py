"""An incremental RDB parser. It turns bytes into events and holds one value in memory at a time.

It reads RDB files, AOF preambles and full syncs. Input may arrive in chunks of any size, and other data may
follow it directly.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeAlias

from shoal.cluster.state.handoff_state import HANDOFFS_FIELD, Handoff, format_handoffs
from shoal.node.dataset.storage.records import StringBatch
from shoal.node.dataset.types.module_values import DATA_CLASSES, ModuleData
from shoal.node.dataset.types.values import Value, is_empty, type_name
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.errors import NeedMore, NewerFormatError, RdbError, UnknownModuleError
from shoal.node.persistence.migration_records import REDIS_TASK_FIELD, parse_redis_task, read_valkey_import
from shoal.node.persistence.module_encoding import AFTER_KEYS, IN_DATABASE, SavedReader, decode_id, skip_item
from shoal.node.persistence.rdb_source import RdbSource
from shoal.node.persistence.rdb_values import ValueReader, load_type
from shoal.support.lazy_dataclasses import dataclass

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_decoding import decode_batch
else:
    from shoal.node.persistence.rdb_batches import decode_batch

_METADATA_CLASS_BYTES = 4
_MAY_BE_IGNORED = 1
"""A flag of a module's metadata for a key."""


class RdbEntry(NamedTuple):
    """A key. `expiry_ms` is Unix time. `idle_seconds` or `frequency` records its last access."""

    database: int
    key: bytes
    value: Value
    expiry_ms: int | None
    idle_seconds: int | None
    frequency: int | None

    @property
    def type_name(self) -> str:
        return type_name(self.value).decode()


class EntryBatch(NamedTuple):
    """Consecutive keys of one database."""

    database: int
    strings: StringBatch
    values: Sequence[Value | None]
    """For each key, None if its value is the short string in `strings`, or else the value."""

    def entries(self) -> list[RdbEntry]:
        return [
            RdbEntry(self.database, key, text if value is None else value, expiry_ms, *access)
            for (key, text, expiry_ms, access), value in zip(self.strings.records(), self.values, strict=True)
        ]


@dataclass(frozen=True, slots=True)
class Auxiliary:
    """An auxiliary field, such as redis-ver or repl-offset."""

    name: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class FunctionLibrary:
    """The source code of one function library."""

    code: bytes


@dataclass(frozen=True, slots=True)
class ExpectedSize:
    """A size hint for the database that follows."""

    database: int
    keys: int
    expires: int


@dataclass(frozen=True, slots=True)
class EmptyKey:
    """An empty container, to be skipped. Only corrupt files contain them."""

    database: int
    key: bytes


@dataclass(frozen=True, slots=True)
class SkippedKey:
    """A key of an unknown module type. Only a reader that `skips_unknown_types` reports it."""

    type_name: str
    expiry_ms: int | None


@dataclass(frozen=True, slots=True)
class SkippedData:
    """Data of an unknown module that belongs to no key."""

    type_name: str


@dataclass(frozen=True, slots=True)
class OwnData:
    """A module's data that belongs to one database."""

    database: int
    data: ModuleData


Event: TypeAlias = (
    RdbEntry | EntryBatch | Auxiliary | FunctionLibrary | ModuleData | ExpectedSize | EmptyKey | SkippedKey
    | SkippedData | OwnData
)  # fmt: skip


class RdbReader:
    """A push parser. It cannot be used again after it raises RdbError."""

    def __init__(self, *, verify_checksum: bool = True, skips_unknown_types: bool = False) -> None:
        self.version = 0
        """The RDB version, or 0 until the header has been read."""
        self.finished = False
        self.surplus = b""
        """The input that followed the end of the RDB data."""
        self.offset = 0
        """The end of the last complete item. After RdbError, this locates the problem."""
        self.keeps_encodings = False
        """Whether to fill `encodings`."""
        self.encodings: dict[tuple[int, bytes], list[bytes]] = {}
        """By database and key: the type byte and the input of each module value. The caller removes them.

        The target of a slot migration uses them to propagate such a value without encoding it again.
        """
        self._encoding: list[bytes] | None = None
        """The entry of `encodings` for the value that is being read."""
        self._verify_checksum = verify_checksum
        self._skips_unknown_types = skips_unknown_types
        self._checksum = 0
        self._pieces: list[bytes] = []
        """The input after `offset`."""
        self._received = 0
        """The total size of `_pieces`."""
        self._needed = 0
        """The size that `_pieces` must reach before it is worth parsing again."""
        self._events: list[Event] = []
        self._handoffs: list[Handoff] = []
        """The slot migrations of Redis or Valkey that the data has recorded so far."""
        self._database = 0
        self._key = b""
        self._value: ValueReader | None = None
        """The reader of the value of `_key`, while that is incomplete."""
        self._data: SavedReader[ModuleData] | None = None
        """The reader of a module's data that belongs to no key, while that is incomplete."""
        self._data_owner = 0
        """The database that this data belongs to, or 0 for the whole dataset."""
        self._is_skipping = False
        """Whether the next bytes are items of an unknown module."""
        self._reset_attributes()

    def feed(self, data: bytes) -> list[Event]:
        """Return the events that `data` completes. Raises RdbError."""
        if self.finished:
            self.surplus += data
            return []
        self._pieces.append(data)
        self._received += len(data)
        if self._received < self._needed:
            return []
        source = RdbSource(b"".join(self._pieces))
        complete = 0
        try:
            while not self.finished:
                self._read_item(source)
                complete = source.position
        except NeedMore as more:
            if self._value is not None or self._data is not None:
                complete = source.position  # these readers keep what they have consumed
            self._needed = more.size - complete
            self._add_to_checksum(source.data, complete)
        except RdbError:
            self.offset += complete
            raise
        self.offset += complete
        rest = source.data[complete:]
        if self.finished:
            self.surplus = rest
            rest = b""
        self._pieces = [rest]
        self._received = len(rest)
        events = self._events
        self._events = []
        return events

    def _read_item(self, source: RdbSource) -> None:
        """Read one opcode or key. After NeedMore, a container resumes and any other item restarts."""
        if self._value is not None:
            self._read_value(source, self._value)
            return
        if self._data is not None:
            self._add_data(self._data.read(source))
            self._data = None
            return
        if self._is_skipping:
            self._is_skipping = skip_item(source)
            return
        if not self.version:
            self._read_header(source.take(9))
            return
        kind = source.byte()
        if kind >= rdb.KEY_NOT_EVICTED:  # the lowest opcode
            self._read_opcode(kind, source)
            return
        key = source.string()
        if kind == rdb.STRING:
            self._add_entry(key, source.string())
            self._read_batch(source)
            return
        self._key = key
        self._encoding = [bytes((kind,))] if self.keeps_encodings and kind == rdb.MODULE else None
        try:
            self._value = ValueReader(rdb.object_type(kind, self.version))
        except RdbError as error:
            raise self._unsupported(f"cannot load the key {key!r}: {error}") from None
        self._read_value(source, self._value)

    def _read_value(self, source: RdbSource, reader: ValueReader) -> None:
        """Read or resume the value of the current key, and emit its event once it is complete."""
        start = source.position
        try:
            value = reader.read(source)
        except NewerFormatError as error:
            raise NewerFormatError(f"cannot load the key {self._key!r}: {error.reason}") from None
        except RdbError as error:
            if not (self._skips_unknown_types and isinstance(error, UnknownModuleError)):
                raise RdbError(f"cannot load the key {self._key!r}: {error}") from None
            self._events.append(SkippedKey(error.name, self._expiry_ms))
            self._value = None
            self._is_skipping = True
            self._reset_attributes()
            return
        finally:
            if self._encoding is not None:
                self._encoding.append(source.data[start : source.position])
        if self._encoding is not None:
            self.encodings[self._database, self._key] = self._encoding
        self._value = None
        if is_empty(value):
            self._events.append(EmptyKey(self._database, self._key))
            self._reset_attributes()
        else:
            self._add_entry(self._key, value)
            self._read_batch(source)

    def _read_batch(self, source: RdbSource) -> None:
        """Read the simple keys that follow, if any, on the fast path."""
        strings, values, source.position = decode_batch(source.data, source.position)
        if strings:
            self._events.append(EntryBatch(self._database, strings, values))

    def _add_entry(self, key: bytes, value: Value) -> None:
        self._events.append(
            RdbEntry(self._database, key, value, self._expiry_ms, self._idle_seconds, self._frequency)
        )
        self._reset_attributes()

    def _reset_attributes(self) -> None:
        """Forget the expiry and the last access. Their opcodes precede a key, and apply only to that one."""
        self._expiry_ms: int | None = None
        self._idle_seconds: int | None = None
        self._frequency: int | None = None

    def _read_header(self, header: bytes) -> None:
        """Take the version from the first nine bytes, such as `REDIS0010`. Raises RdbError."""
        if header.startswith(rdb.COMPRESSED_SIGNATURE):
            raise NewerFormatError(
                "Valkey 9.2 has compressed the whole snapshot, which it does not do with rdbcompression yes"
            )
        for magic in rdb.SIGNATURES:
            digits = header.removeprefix(magic)
            if len(digits) < len(header) and digits.isdigit():
                self.version = int(digits)
                if not rdb.readable_version(self.version):
                    raise self._unsupported(f"RDB version {self.version} is not supported")
                return
        raise RdbError("not RDB data: it does not begin with a known signature")

    def _unsupported(self, reason: str) -> RdbError:
        return NewerFormatError(reason) if rdb.is_newer_version(self.version) else RdbError(reason)

    def _read_opcode(self, opcode: int, source: RdbSource) -> None:
        """Read an opcode's operands, and update the state or emit an event."""
        if opcode == rdb.EXPIRY_MS:
            self._expiry_ms = int.from_bytes(source.take(8), "little", signed=True)
        elif opcode == rdb.EXPIRY_SECONDS:
            self._expiry_ms = int.from_bytes(source.take(4), "little", signed=True) * 1000
        elif opcode == rdb.IDLE:
            self._idle_seconds = source.length()
        elif opcode == rdb.FREQUENCY:
            self._frequency = source.byte()
        elif opcode == rdb.SELECT_DATABASE:
            self._database = source.length()
        elif opcode == rdb.RESIZE_DATABASE:
            self._events.append(ExpectedSize(self._database, source.length(), source.length()))
        elif opcode == rdb.SLOT_INFO:
            for _ in range(3):  # the slot and two size hints, which Shoal does not need
                source.length()
        elif opcode == rdb.AUX:
            self._read_auxiliary(source.string(), source.string())
        elif opcode == rdb.FUNCTION2:
            self._events.append(FunctionLibrary(source.string()))
        elif opcode == rdb.MODULE_AUX:
            self._begin_module_data(source)
        elif opcode == rdb.END:
            self._end(source)
        else:
            self._read_vendor_opcode(opcode, source)

    def _read_vendor_opcode(self, opcode: int, source: RdbSource) -> None:
        """Read an opcode on which Redis and Valkey differ."""
        resolved = rdb.object_type(opcode, self.version)
        if resolved == rdb.KEY_METADATA:
            for _ in range(source.length()):
                _skip_metadata(source)
        elif resolved == rdb.VALKEY_SLOT_IMPORT:
            self._add_migration(lambda: read_valkey_import(source))
        elif resolved in rdb.UNSUPPORTED_OPCODES:
            raise self._unsupported(f"it holds {rdb.UNSUPPORTED_OPCODES[resolved]}")
        elif resolved != rdb.KEY_NOT_EVICTED:
            raise self._unsupported(f"unknown opcode {opcode}")

    def _add_migration(self, read: Callable[[], Handoff | None]) -> None:
        """Report a slot migration of Redis or Valkey in the auxiliary field that Shoal has for its own.

        `read` parses the record into a `Handoff`, Shoal's form of it, or returns None if it needs no action.
        Each event lists all migrations so far, so the last value of the field is complete.
        """
        try:
            handoff = read()
        except ValueError as error:
            raise RdbError(f"cannot read the record of a slot migration: {error}") from None
        if handoff is not None:
            self._handoffs.append(handoff)
            self._events.append(Auxiliary(HANDOFFS_FIELD, format_handoffs(self._handoffs).encode()))

    def _read_auxiliary(self, name: bytes, value: bytes) -> None:
        """Emit an auxiliary field. One that wraps a module's optional data is decoded as that data."""
        if name == REDIS_TASK_FIELD and value:
            self._add_migration(lambda: parse_redis_task(value))
        if name != rdb.OPTIONAL_DATA:
            self._events.append(Auxiliary(name, value))
            return
        source = RdbSource(value)
        try:
            self._begin_module_data(source)
            if self._data is not None:
                self._add_data(self._data.read(source))
        except NeedMore:
            raise RdbError("a module's data ends too early") from None
        self._data = None
        self._is_skipping = False

    def _add_data(self, data: ModuleData) -> None:
        """Emit a module's data, for its database or for the whole dataset."""
        self._events.append(OwnData(self._data_owner, data) if self._data_owner else data)

    def _begin_module_data(self, source: RdbSource) -> None:
        """Read the header of a module's data that belongs to no key, and prepare to read or skip its items.

        Data of an unknown module is skipped, because the keys can be used without it.
        """
        name, version = decode_id(source.length())
        source.length()  # each item starts with its kind, which is UNSIGNED here
        when = source.length()
        self._data_owner = 0
        if when == IN_DATABASE:  # three more items follow (see `encode_own`)
            _, self._data_owner, _, version, _, when = [source.length() for _ in range(6)]
        load_type(name)  # a built-in module registers its classes only on first use
        cls = DATA_CLASSES.get((name, when == AFTER_KEYS))
        if cls is None or (cls.skips_other_versions and version not in cls.versions):
            self._events.append(SkippedData(name))
            self._is_skipping = True
        else:
            self._data = SavedReader(cls, version)

    def _end(self, source: RdbSource) -> None:
        """Verify the checksum that follows the EOF opcode. A stored 0 means that none was computed."""
        covered = source.position
        if self.version >= rdb.CHECKSUM_SINCE_VERSION:
            expected = int.from_bytes(source.take(8), "little")
            self._add_to_checksum(source.data, covered)
            if self._verify_checksum and expected not in (0, self._checksum):
                raise RdbError("RDB CRC error: the checksum is wrong, the data is damaged")
        self.finished = True

    def _add_to_checksum(self, data: bytes, size: int) -> None:
        if self._verify_checksum:
            self._checksum = crc64(memoryview(data)[:size], self._checksum)


def _skip_metadata(source: RdbSource) -> None:
    """Skip a module's metadata for the next key: four bytes of name and flags, then its items."""
    flags = source.take(_METADATA_CLASS_BYTES)[0]
    if not flags & _MAY_BE_IGNORED:
        raise RdbError("a module notes something about a key that must not be left out")
    while skip_item(source):
        pass
