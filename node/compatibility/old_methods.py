"""Released methods that Shoal does not use. `old_names.py` adds the members of each class to its base.

They keep older plug-ins working. The key store once kept its values and last accesses in dicts, by slot and
by group of 32 slots. The views of `table_views.py` stand in for those.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

from shoal.cluster.slots import key_slot
from shoal.node.commands.stream.ranges import format_entries
from shoal.node.compatibility.expiry_mode import ExpiryMode
from shoal.node.compatibility.listeners import ChangeListener, EventListener
from shoal.node.compatibility.score_order import ScoreOrder
from shoal.node.compatibility.table_views import AccessView, ExpiryView, ValueView
from shoal.node.dataset.database import Database
from shoal.node.dataset.expiry.key_expiry import GROUP_COUNT, GROUP_SHIFT, slots_of_group
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.hashes import HashValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_ids import MAX_ID
from shoal.node.dataset.types.stream_nodes import Entry
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import Reply


class OldDatabase(Database):
    def add_all(self, slot: int, values: Mapping[bytes, Value]) -> None:
        """`set` several keys of one slot. Call `changed` for each afterwards."""
        for key, value in values.items():
            self.set(key, value)

    def add_many(self, values: Mapping[bytes, Value]) -> bytes | None:
        """`add` several keys. Stops at the first key that exists and returns it."""
        return next((key for key, value in values.items() if not self.add(key, value)), None)

    def read_hashes(self, keys: Iterable[bytes]) -> list[HashValue | None]:
        return list(map(self.read_hash, keys))

    def table_for_change(self, key: bytes) -> ValueView | None:
        """Like `touch`, but returns the key's slot, in which the caller may replace the value."""
        if self.touch(key) is None:
            return None
        self.save_for_snapshots(key)
        slot = key_slot(key)
        return ValueView(self, range(slot, slot + 1))

    def access_table(self, key: bytes) -> AccessView:
        """Return the last accesses in the key's group of slots."""
        return _accesses_near(self, key)

    @property
    def last_access(self) -> list[AccessView | None]:
        """The access table of each group of slots that has keys."""
        return [AccessView(self, slots_of_group(group)) or None for group in range(GROUP_COUNT)]

    @property
    def expires(self) -> ExpiryView:
        return ExpiryView(self)

    def restore_access(self, key: bytes, entry: int) -> None:
        """Write back an entry read from `access_table`, without counting an access. Ignores a missing key."""
        _accesses_near(self, key).restore(key, entry)

    def replace_access_table(self, group: int, last_access: Mapping[bytes, int]) -> None:
        """`restore_access` for the keys of a group of slots."""
        for key, entry in last_access.items():
            _accesses_near(self, key).restore(key, entry)


def _accesses_near(database: Database, key: bytes) -> AccessView:
    """Return a view of the last accesses in the key's group of slots."""
    return AccessView(database, slots_of_group(key_slot(key) >> GROUP_SHIFT))


class OldKeyspace(Keyspace):
    groups_opened = property(lambda self: 0, lambda self, count: None)
    """Was an input of a memory estimate. It is now always 0, and an assignment is ignored."""

    def set_event_listener(self, listener: Callable[[int, str, bytes], None] | None) -> None:
        """Set or remove the function that is called with each keyspace event's database, name and key."""
        EventListener.replace(self, listener)

    def set_change_listener(self, listener: Callable[..., None] | None) -> None:
        """Set or remove the function that is called with each changed key, or with None for a flush."""
        ChangeListener.replace(self, listener)

    @property
    def has_listeners(self) -> bool:
        """Whether a command that counts its change itself must call `announce`."""
        # It must if an observer watches writes, or if a database has an index, such as a search index.
        return bool(self.observers.writes) or any(database.indexes.filters for database in self.databases)

    @property
    def expiry_mode(self) -> ExpiryMode:
        """What happens to an expired key: a primary deletes it, a replica hides it, and a replay sees it."""
        if self.is_replaying:
            return ExpiryMode.IGNORE
        return ExpiryMode.DELETE if self.owns_expiry else ExpiryMode.HIDE

    @expiry_mode.setter
    def expiry_mode(self, mode: ExpiryMode) -> None:
        self.is_replaying = mode is ExpiryMode.IGNORE
        if not self.is_replaying:
            self.owns_expiry = mode is ExpiryMode.DELETE

    def new_access_table(self) -> dict[bytes, int]:
        """Return an empty table for `Database.replace_access_table`."""
        return {}


class OldStream(Stream):
    def entries_backwards(self, start: int = 0, end: int = MAX_ID) -> Iterator[Entry]:
        """Yield the entries with ids from `end` down to `start`, reading a hundred at a time."""
        while found := self.read_backwards(start, end, 100):
            yield from found
            end = found[-1][0] - 1


def shown(entries: Iterable[Entry], count: int | None = None) -> list[Reply]:
    """Format at most `count` stream entries as a reply."""
    return format_entries(islice(entries, count))


OLD_FUNCTIONS = {"shown": shown}
"""The former functions of modules that are more than another name for a function of today's."""
OLD_MEMBERS: dict[type, dict[str, Any]] = {
    old.__bases__[0]: {name: member for name, member in vars(old).items() if not name.startswith("__")}
    for old in (OldDatabase, OldKeyspace, OldStream)
}
"""For each of today's classes, the members to add to it, by name."""
if IS_COMPILED:
    OLD_MEMBERS[SortedSet] = {"order": property(ScoreOrder)}
