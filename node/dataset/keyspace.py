"""The keyspace: all databases of a node, and the operations that span several of them.

Its clocks, counters and observers are in the base class, in `keyspace_state.py`.

In a cluster, database 0 is sharded by key, and each higher one may be a whole database. A set of slots is an
integer with a bit for each. *Module data* is a plug-in's data outside of keys, such as the definitions of
search indexes. *Own data* is that of a single database.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from shoal.cluster.slots import SLOT_COUNT, home_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.storage.key_sizes import SLOT_BYTES
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.dataset.subscriptions import IndexFactory
from shoal.node.dataset.types.module_values import ModuleData
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.keyspace_state import KeyspaceState
else:
    from shoal.node.dataset.keyspace_state import KeyspaceState


class Keyspace(KeyspaceState):
    """The dataset of a node: its numbered databases and its function libraries."""

    def __init__(self, databases: int, *, are_whole: bool = False) -> None:
        super().__init__()
        self.databases = [Database(self, index) for index in range(databases)]
        self.whole_databases = self.databases[1:] if are_whole else []
        """The databases that belong to one slot, their home slot, and migrate with it as a whole."""
        for database in self.whole_databases:
            database.home_slot = home_slot(database.index)
        self.functions: tuple[bytes, ...] = ()
        """The sources of the function libraries, which are saved and replicated with the data."""
        self.is_from_redis_8 = False
        """Whether the data stems from a snapshot of Redis 8 or later, so that replayed commands may too.

        A few writes of modules mean something else there than in Redis Stack. Shoal propagates none of those.
        """
        self.saves_for_valkey = False
        """Whether files and DUMP use Valkey's format for hashes with field expiry instead of Redis's."""
        self.pads_listpacks = False
        """Whether files and DUMP use the form of listpacks that Redis up to 8.2 reads."""
        self.restores_as_commands = False
        """Whether RESTORE of a hash with field expiry is propagated as plain commands, as Valkey needs."""
        self.flushes_lazily = False
        """Whether FLUSHALL and FLUSHDB without a mode mean ASYNC."""
        self.trusts_payloads = False
        """Whether RESTORE skips the checksum, so that tests can send it corrupt data."""
        self.restores_in_steps: dict[bytes, list[object]] = {}
        """The clients whose RESTORE of a key has begun, oldest first."""
        self.skips: list[tuple[int, int]] = []
        """Each `steady_ms` at which a test has skipped time, with the milliseconds skipped so far."""

    @property
    def persistent_bytes(self) -> int:
        """The least memory that stays in use if all keys with an expiry are evicted."""
        total = 0
        for store in (each.store for each in self.databases):
            tables = min(2 * store.expiry_count, SLOT_COUNT)  # an evicted key may free its slot and its group
            total += max(store.data_bytes - store.expiring_bytes - tables * SLOT_BYTES, 0)
        return total

    def __len__(self) -> int:
        return sum(map(len, self.databases))

    def moving_with(self, slots: int) -> list[Database]:
        """The databases that a migration of these slots concerns: database 0, and whole ones."""
        return [self.databases[0], *(each for each in self.whole_databases if each.filed_under(slots))]

    def delays_move(self, database: Database) -> bool:
        """Whether a module has work on the database's keys that would not move with them.

        An example is the deletions of FT.DROPINDEX DD.
        """
        concerned = database.own_data() if database.has_own_data else self.module_data.values()
        return any(data.delays_move() for data in concerned)

    def hide_slots(self, slots: int, paused: int = 0) -> None:
        """Hide the keys that would move with `slots`, and pause the expiry of those that move with `paused`.

        `slots` are being imported or have left, so clients must not list their keys. `paused` are about to
        change their owner. Both replace the previous sets. See `Database.hide_slots`.
        """
        for database in (self.databases[0], *self.whole_databases):
            hidden_bits = database.filed_under(slots)
            paused_bits = database.filed_under(paused & ~slots)
            if (hidden_bits, paused_bits) != (database.hidden_bits, database.paused_bits):
                database.hide_slots(hidden_bits, paused_bits)

    def expire_local_keys(self, limit: int) -> None:
        """Check up to `limit` of `local_expiries`: delete the expired keys and queue the others again.

        Clients of a writable replica gave these keys their TTL, so the primary sends no DEL for them.
        """
        queue = self.local_expiries
        for (index, key), at_ms in list(islice(queue.items(), limit)):
            del queue[index, key]
            database = self.databases[index]
            if database.expiry(key) != at_ms:  # if the primary has set this one, it may yet extend it
                continue
            database.expire_if_due(key)
            if database.expiry(key) is not None:
                queue[index, key] = at_ms

    def set_lfu(self, settings: LfuSettings | None) -> None:
        """Start to count accesses for LFU, or stop with None."""
        self.lfu_settings = settings

    def add_index(self, factory: IndexFactory) -> None:
        """Give each database a `KeyIndex`, now and after every flush. `Database.index_of` returns it."""
        self.index_factories.append(factory)
        for database in self.databases:
            database.build_indexes()

    def set_defragmenting(self, is_on: bool) -> None:
        """Tell all stores whether `activedefrag` is on."""
        self.is_defragmenting = is_on
        for database in self.databases:
            database.store.set_defragmenting(is_on)

    def set_module_data(self, data: dict[type[ModuleData], ModuleData]) -> None:
        """Replace the data of plug-ins or note a change to it, and build the indexes that it defines."""
        self.module_data = data
        self.module_data_changes += 1
        for database in self.databases:
            database.build_indexes()

    def all_module_data(self) -> list[ModuleData]:
        """Return the data of all plug-ins: that of the dataset, and that of single databases."""
        return [data for each in (self.module_data, *self.own_data.values()) for data in each.values()]

    def databases_with_definitions(self) -> list[Database]:
        """Return the databases that have module data of their own, such as search indexes, in order."""
        databases = [self.databases[index] for index in sorted(self.own_data)]
        return [database for database in databases if database.has_definitions]

    def empty_copy(self) -> Keyspace:
        """Return an empty keyspace like this one, to load data for `adopt` or `merge`. See `close`."""
        copy = Keyspace(len(self.databases), are_whole=bool(self.whole_databases))
        copy.now_ms = self.now_ms
        copy.steady_ms = self.steady_ms
        copy.lfu_settings = self.lfu_settings
        copy.discarded = self.discarded  # shared, so that the server frees what the copy discards
        copy.discarded_values = self.discarded_values
        copy.set_defragmenting(self.is_defragmenting)
        for factory in self.index_factories:
            copy.add_index(factory)
        return copy

    def close(self) -> None:
        """Let a temporary keyspace be freed. It must not be used afterwards.

        It forms cycles with its databases and its clock, and the node's garbage collector skips old objects.
        """
        self.flush(lazily=True)
        self.databases.clear()
        self.whole_databases.clear()
        del self.unix_us

    def flush(self, *, lazily: bool = False, cause: str = "reset") -> int:
        """Drop every key of every database, and return how many. With `lazily`, they are freed in steps.

        Observers get `cause`: "flushall", or "reset" before a dataset is loaded.
        """
        removed = sum(database.drop_all(lazily=lazily) for database in self.databases)
        self.observers.report_replaced(self.databases, cause)
        return removed

    def shares_keys_with(self, other: Keyspace) -> bool:
        """Whether any key exists in the same database of both keyspaces."""
        return any(
            mine.peek(key) is not None
            for mine, theirs in zip(self.databases, other.databases, strict=True)
            for key, _ in theirs.items()
        )

    def merge(self, other: Keyspace) -> None:
        """Add all keys of `other`, replacing existing ones. Each key keeps its last access."""
        while other.own_data:  # or `other.close` would flush it
            index, data = other.own_data.popitem()
            self.own_data.setdefault(index, {}).update(data)
        self.set_module_data(self.module_data | other.module_data)  # builds the indexes that `load` feeds
        for mine, theirs in zip(self.databases, other.databases, strict=True):
            for key, value in theirs.items():
                mine.load(key, value, theirs.expiry(key))
                if last_access := theirs.store.last_access(key):
                    mine.store.set_last_access(key, *last_access)

    def adopt(self, other: Keyspace) -> None:
        """Replace the contents with those of `other`, after a full sync. Do not use `other` again."""
        for database in self.databases:
            database.drop_all(lazily=True)
        self.local_expiries.clear()  # these TTLs were set on keys that are now gone
        self.functions = other.functions
        self.is_from_redis_8 = other.is_from_redis_8
        self.module_data = other.module_data
        self.own_data = other.own_data
        other.own_data = {}  # or `other.close` would flush it
        self.value_types |= other.value_types  # wakes the timers of plug-ins whose types were loaded
        for mine, theirs in zip(self.databases, other.databases, strict=True):
            mine.exchange_keys(theirs)
            mine.build_indexes()  # in case one was added or removed during the load
            for watchers in mine.watchers.values():
                for watcher in watchers:
                    watcher.watched_key_changed()
        self.changes += 1
        self.observers.report_replaced(self.databases, "sync")

    def swap(self, first: int, second: int) -> None:
        """Exchange the contents of two databases, for SWAPDB. Clients keep their database number.

        A watched key counts as changed if it exists in either database and is not expired.
        """
        a = self.databases[first]
        b = self.databases[second]
        touched = [
            watcher
            for database in (a, b)
            for key, watchers in list(database.watchers.items())
            if a is not b and (a.peek(key) is not None or b.peek(key) is not None)
            for watcher in watchers
        ]
        a.exchange_keys(b)
        if a.has_own_data or b.has_own_data:  # definitions keep their number, like clients
            a.build_indexes()
            b.build_indexes()
        for watcher in touched:
            watcher.watched_key_changed()
        self.changes += 1
        self.observers.report_replaced([a, b], "swapdb")
