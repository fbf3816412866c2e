"""Remembers the keys that recently arrived by MIGRATE, and whether they have changed since.

How a key gets on two nodes: the source crashes, fails over or loses the connection after the key was stored
here and before it was deleted there. Clients keep using it there, because they are redirected only for keys
that the source lacks.
What goes wrong without a rule: the key is sent again and refused because it exists. By then the two values
differ, nobody knows which is right, and the slot can never be closed.
The rule: while its slot is importing, a key that is sent again replaces the earlier copy, unless that copy
was changed here. A change means that the source had deleted the key. Then there are two histories, and an
operator has to choose. The same holds if the source has closed the slot meanwhile, because clients may have
created the key there again. So `shoal` closes such a slot here too before it resumes the move.

Only the latest arrivals are kept, which includes any that were in flight during a failure. Each is propagated
as a RESTORE, so a promoted replica knows them too, as does a node that restarts from its AOF.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import islice

from shoal.cluster.slots import key_slot
from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value
from shoal.node.server.state.context import ServerContext

MAX_ARRIVALS = 4096


class _Arrival:
    """Watches an imported key, and notes whether it is changed on this node."""

    __slots__ = ("is_changed", "slot")

    def __init__(self, slot: int) -> None:
        self.slot = slot
        self.is_changed = False

    def watched_key_changed(self) -> None:
        self.is_changed = True


class ImportedKeys(KeyObserver):
    """The latest arrivals in importing slots, oldest first."""

    changes = (Change.RESTORED,)

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._by_key: dict[bytes, _Arrival] = {}
        self._by_slot: defaultdict[int, set[bytes]] = defaultdict(set)
        if self._context.config.cluster_enabled:
            self._context.keyspace.observers.add(self)

    def key_changed(self, event: KeyEvent) -> None:
        """Note a key that RESTORE has stored in database 0, also on a replica or from the AOF."""
        if not event.database.index and (value := event.database.stored(event.key)) is not None:
            self.record(key_slot(event.key), {event.key: value})

    def record(self, slot: int, values: Mapping[bytes, Value]) -> None:
        """Record keys that were just stored.

        Streams are skipped: watchers miss changes to consumer groups.
        """
        if not (self._context.config.cluster_enabled and self._is_importing(slot)):
            return
        database = self._context.keyspace.databases[0]
        for key, value in values.items():
            if key in self._by_key:
                self._forget([key])
            if not isinstance(value, Stream):
                arrival = _Arrival(slot)
                self._by_key[key] = arrival
                self._by_slot[slot].add(key)
                database.watch(key, arrival)
        if len(self._by_key) > MAX_ARRIVALS:
            self._forget(islice(self._by_key, len(self._by_key) - MAX_ARRIVALS))

    def are_unchanged(self, slot: int, keys: Iterable[bytes]) -> bool:
        """Whether the slot is still importing and all these keys are unchanged since they arrived."""
        arrivals = [self._by_key.get(key) for key in keys]
        return self._is_importing(slot) and all(
            arrival is not None and not arrival.is_changed for arrival in arrivals
        )

    def slot_closed(self, slot: int) -> None:
        """Forget the slot's arrivals now, because it may be opened again before the next tick."""
        if slot in self._by_slot:
            self._forget(self._by_slot[slot])
            del self._by_slot[slot]

    def tick(self) -> None:
        """Forget the arrivals in slots that were closed without SETSLOT, for example by a claim."""
        for slot in list(self._by_slot):
            if not self._is_importing(slot):
                self.slot_closed(slot)

    def _forget(self, keys: Iterable[bytes]) -> None:
        database = self._context.keyspace.databases[0]
        for key in list(keys):
            arrival = self._by_key.pop(key)
            self._by_slot[arrival.slot].remove(key)
            database.unwatch(key, arrival)

    def _is_importing(self, slot: int) -> bool:
        """Whether the slot is, or may be, importing.

        Open slots are known only after loading. Until then, any slot may be importing.
        """
        cluster = self._context.cluster
        return cluster is None or slot in cluster.view.importing
