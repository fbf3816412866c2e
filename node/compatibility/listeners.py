"""The two listeners that a plug-in could set on a keyspace, as observers.

They keep `set_event_listener` and `set_change_listener` working. The keyspace calls `key_changed` of a
`KeyObserver` for each change to a key, and `keys_replaced` after a flush, a swap or a full sync.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import ALL_CHANGES, Change, KeyEvent, KeyObserver, ObservedDatabase


class Listener(KeyObserver):
    """An observer that passes the changes of keys to a plug-in's function."""

    def __init__(self, call: Callable[..., None]) -> None:
        self.call = call

    @classmethod
    def replace(cls, keyspace: Keyspace, call: Callable[..., None] | None) -> None:
        """Replace the keyspace's listener of this class with one for `call`, or remove it for None."""
        for observer in list(keyspace.observers.of[Change.WRITTEN]):  # every listener observes writes
            if type(observer) is cls:
                keyspace.observers.discard(observer)
        if call is not None:
            keyspace.observers.add(cls(call))


class EventListener(Listener):
    """Calls its function with the database, the name and the key of each keyspace event."""

    def key_changed(self, event: KeyEvent) -> None:
        if event.name is not None:
            self.call(event.database.index, event.name, event.key)


class ChangeListener(Listener):
    """Calls its function with each changed key, or with None if all keys are replaced, except by SWAPDB."""

    changes = ALL_CHANGES - {Change.BOOKKEEPING, Change.LOADED}

    def key_changed(self, event: KeyEvent) -> None:
        self.call(event.key, by_command=event.change is Change.WRITTEN)

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        if cause != "swapdb":
            self.call(None, by_command=True)
