"""Keys that came in by MIGRATE lately, and whether they are still as they came.

How a key gets on two nodes: the source dies, is handed over or loses the connection after the key was stored
here and before it was deleted there. Clients go on using it there: they are sent here only for keys that the
source lacks.
What goes wrong without a rule: the key is sent again, and refused because it is here. By then the two have
different values, nobody can tell which one is right, and the slot can never be closed.
The rule: while its slot is being imported, a key that is sent again takes the place of the one that came
before, unless that one was changed here. A change means that the source had deleted the key: then there are
two histories, and a person has to choose.

Only the latest arrivals are remembered: what was on its way when something broke is among them. The stream
of changes tells of each as of a RESTORE. So a replica that takes over knows them too, and so does a node that
starts again, from its append-only file.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice

from shoal.cluster.slots import key_slot
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value
from shoal.node.server.context import ServerContext

REMEMBERED = 4096


class _Arrival:
    """A watcher of one key."""

    __slots__ = ("is_changed", "slot")

    def __init__(self, slot: int) -> None:
        self.slot = slot
        self.is_changed = False

    def watched_key_changed(self) -> None:
        self.is_changed = True


class ImportedKeys:
    """The latest arrivals in slots that are being imported, the earliest first."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._by_key: dict[bytes, _Arrival] = {}
        if self._context.config.cluster_enabled:
            self._context.keyspace.on_restored = lambda key, value: self.note(key_slot(key), {key: value})

    def note(self, slot: int, values: Mapping[bytes, Value]) -> None:
        """These keys have just been stored. A stream's consumer groups change unseen, so it is left out."""
        if not (self._context.config.cluster_enabled and self._is_importing(slot)):
            return
        database = self._context.keyspace.databases[0]
        self._forget(key for key in values if key in self._by_key)
        for key, value in values.items():
            if not isinstance(value, Stream):
                arrival = self._by_key[key] = _Arrival(slot)
                database.watch(key, arrival)
        self._forget(islice(self._by_key, max(len(self._by_key) - REMEMBERED, 0)))

    def are_unchanged(self, slot: int, keys: Iterable[bytes]) -> bool:
        """Whether all of these came in by MIGRATE, into a slot still open, and are as they came."""
        arrivals = [self._by_key.get(key) for key in keys]
        return self._is_importing(slot) and all(
            arrival is not None and not arrival.is_changed for arrival in arrivals
        )

    def tick(self) -> None:
        """Forget what came into slots that are closed."""
        if self._by_key:
            self._forget([key for key, one in self._by_key.items() if not self._is_importing(one.slot)])

    def _forget(self, keys: Iterable[bytes]) -> None:
        database = self._context.keyspace.databases[0]
        for key in list(keys):
            database.unwatch(key, self._by_key.pop(key))

    def _is_importing(self, slot: int) -> bool:
        """Which slots are open is known only when the data are loaded; until then it may be any."""
        cluster = self._context.cluster
        return cluster is None or slot in cluster.view.importing
