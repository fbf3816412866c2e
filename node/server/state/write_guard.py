"""Stops the node if a command writes a key that is leaving, before that write is acknowledged and lost.

A key is *leaving* while MIGRATE has it in flight, or an atomic migration is changing the owner of its slot.
`leaving_keys.py` holds every such command, so this happens only if a declaration is wrong. These changes
are allowed, because no client was promised anything about them here:

- Expiry and eviction. The target's copy expires too, and an evicted key may as well arrive.
- Replayed commands. They come from the source of a handoff, or from the primary of a writable replica.
- Loading a dataset.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cluster.slots import key_slot
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver, ObservedDatabase
from shoal.node.dataset.structures.invariants import ensure

RULE = "no command writes a key that is leaving this node"


class WriteGuard(KeyObserver):
    """Observes the leaving keys. It is subscribed only while there are any, so it costs nothing otherwise."""

    changes = (Change.WRITTEN, Change.BOOKKEEPING)
    prefixes = ()

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._keys: frozenset[bytes] = frozenset()
        self._slots = 0
        self._has_whole_database = False
        """Whether a database above 0 is leaving. All its keys move with one slot, whatever their names."""

    def __contains__(self, key: object) -> bool:
        """Whether a write to this key must be reported to `key_changed`, because the key may be leaving."""
        assert isinstance(key, bytes)
        is_in_slots = self._has_whole_database or bool(self._slots and self._slots >> key_slot(key) & 1)
        return is_in_slots or key in self._keys

    def protect(self, keys: frozenset[bytes], slots: int) -> None:
        """Set the leaving keys, and the bit mask of the slots whose keys are all leaving."""
        if keys is self._keys and slots == self._slots:
            return
        if slots != self._slots:
            self._has_whole_database = any(db.filed_under(slots) for db in self._keyspace.whole_databases)
        self._keys = keys
        self._slots = slots
        self.exact_keys = self if slots else keys  # a plain set costs each write no call of Python
        if keys or slots:
            self._keyspace.observers.add(self)
        else:
            self._keyspace.observers.discard(self)

    def key_changed(self, event: KeyEvent) -> None:
        """Stop the node if the changed key is leaving, unless the write is replayed."""
        slot = self._keyspace.databases[event.database.index].slot_of(event.key)
        ensure(self._keyspace.is_replaying or not (event.key in self._keys or self._slots >> slot & 1), RULE)

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        """Stop the node if a command has flushed or swapped a database while keys are leaving."""
        own = self._keyspace.databases
        is_leaving = self._keys or any(own[each.index].filed_under(self._slots) for each in databases)
        # A full sync and a load from disk replace the dataset, and are no client's write.
        ensure(self._keyspace.is_replaying or cause in ("sync", "reset") or not is_leaving, RULE)
