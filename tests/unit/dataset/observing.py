"""Observes a keyspace with a plain function."""

from collections.abc import Callable

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import ALL_CHANGES, Change, KeyEvent, KeyObserver


class Calling(KeyObserver):
    def __init__(self, callback: Callable[[KeyEvent], object]) -> None:
        self._callback = callback

    def key_changed(self, event: KeyEvent) -> None:
        self._callback(event)


def observe(keyspace: Keyspace, callback: Callable[[KeyEvent], object], *changes: Change, **keys) -> None:
    """Call `callback` with each event. `keys` are attributes of `KeyObserver`."""
    observer = Calling(callback)
    vars(observer).update(keys, changes=changes or ALL_CHANGES)
    keyspace.observers.add(observer)


def named_events(keyspace: Keyspace, **keys) -> list[str]:
    """A list that collects the events that have a name, as in "set k"."""
    events: list[str] = []
    observe(
        keyspace, lambda event: event.name and events.append(f"{event.name} {event.key.decode()}"), **keys
    )
    return events
