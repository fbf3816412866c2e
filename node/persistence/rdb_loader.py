"""Loads RDB data into a keyspace."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.node.dataset.database import Database
from shoal.node.dataset.eviction.last_access import set_frequency, set_idle_seconds
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.module_values import ModuleData
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_reader import (
    Auxiliary,
    EmptyKey,
    EntryBatch,
    Event,
    FunctionLibrary,
    OwnData,
    RdbEntry,
    RdbReader,
    SkippedData,
)

FROM_REDIS_8_FIELD = b"shoal-from-redis-8"
"""Saves `Keyspace.is_from_redis_8`, because a restarted replica may resume the same stream."""
_SKIPPING = "RDB: skipping the data of the module type"
_SHARD_MAP = "scdtype00"
"""Unknown versions of this module type have only the shard map of Redis's search, which is no data."""


def _is_from_redis_8(auxiliary: Mapping[bytes, bytes]) -> bool:
    """Whether these fields are those of Redis 8 or later. Shoal gives such a version too, but no used-mem."""
    if FROM_REDIS_8_FIELD in auxiliary:
        return True
    major = auxiliary.get(b"redis-ver", b"").partition(b".")[0]
    return b"used-mem" in auxiliary and major.isdigit() and len(major) < 4 and int(major) >= 8


class RdbLoader:
    """Stores the events of an `RdbReader` in a keyspace, which should be empty.

    A primary drops expired keys. A replica keeps them (`keep_expired`) until its primary sends DEL, so that
    both hold the same data. Loading an AOF base keeps them too, because the commands that follow may depend
    on them.
    """

    def __init__(
        self, keyspace: Keyspace, *, keep_expired: bool = False, verify_checksum: bool = True
    ) -> None:
        self.reader = RdbReader(verify_checksum=verify_checksum)
        self.loaded = 0
        """The number of keys that have been stored."""
        self.expired: list[tuple[int, bytes]] = []
        """The database and name of each expired key that was dropped."""
        self.auxiliary: dict[bytes, bytes] = {}
        self.empty_keys: list[bytes] = []
        """Keys that were skipped because a corrupt file gave them an empty container."""
        self.warnings: list[str] = []
        """For the log: the data outside of keys that was skipped."""
        self._keyspace = keyspace
        self._keep_expired = keep_expired

    def feed(self, data: bytes) -> int:
        """Load the next bytes and return the number of keys added. Raises RdbError."""
        before = self.loaded
        self.apply(self.reader.feed(data))
        return self.loaded - before

    def apply(self, events: Iterable[Event]) -> None:
        """Apply events in order. Raises RdbError for an unknown database or a duplicate key."""
        for event in events:
            if type(event) is EntryBatch:
                self._add_batch(event)
            elif type(event) is RdbEntry:
                self._add(event)
            elif type(event) is Auxiliary:
                self.auxiliary[event.name] = event.value
                self._keyspace.is_from_redis_8 |= _is_from_redis_8(self.auxiliary)
            elif type(event) is FunctionLibrary:
                self._keyspace.functions += (event.code,)
            elif type(event) is EmptyKey:
                self.empty_keys.append(event.key)
            elif type(event) is SkippedData and event.type_name != _SHARD_MAP:
                self.warnings.append(f"{_SKIPPING} {event.type_name}, which no loaded plug-in supports")
            elif type(event) is OwnData:
                self._database(event.database).add_own_data(event.data)
            elif isinstance(event, ModuleData):
                # Data that belongs to no key or database. `left_out` names what its module could not read.
                self.warnings += [f"{_SKIPPING} {event.type_name} {part}" for part in event.left_out]
                self._keyspace.set_module_data(self._keyspace.module_data | {type(event): event})

    def _add_batch(self, batch: EntryBatch) -> None:
        """Store a batch at once, or key by key if the database has observers that must see each key.

        A value of None stands for the key's short string in `strings`. The observers, such as search indexes,
        select keys by the class of their values, so any string can represent it.
        """
        index, strings, values = batch
        if self._database(index).observes_loaded(b"" if value is None else value for value in values):
            self.apply(batch.entries())
            return
        try:
            expired = self._database(index).store.load(strings, values, keep_expired=self._keep_expired)
        except KeyError as error:
            raise RdbError(f"the key {error.args[0]!r} comes twice") from None
        self.expired += [(index, key) for key in expired]
        self.loaded += len(strings) - len(expired)

    def _database(self, index: int) -> Database:
        databases = self._keyspace.databases
        if index >= len(databases):
            raise RdbError(f"the data has a database {index}, this server only {len(databases)}")
        return databases[index]

    def _add(self, entry: RdbEntry) -> None:
        """Store one key with its expiry and its last access, or drop it if it has expired."""
        index, key, value, expiry_ms, idle_seconds, frequency = entry
        keyspace = self._keyspace
        database = self._database(index)
        if expiry_ms is not None and expiry_ms <= keyspace.now_ms and not self._keep_expired:
            self.expired.append((index, key))
            return
        if database.stored(key) is not None:
            raise RdbError(f"the key {key!r} comes twice")
        database.load(key, value, expiry_ms)
        if frequency is not None:
            set_frequency(database, key, frequency)
        if idle_seconds is not None:
            set_idle_seconds(database, key, idle_seconds)
        self.loaded += 1
