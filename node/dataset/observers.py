"""The interfaces through which the keyspace reports changes."""

from __future__ import annotations

from typing import Protocol


class Watcher(Protocol):
    """Observes single keys, for WATCH and blocked clients."""

    def watched_key_changed(self) -> None:
        """Called once per change, in the middle of the command that makes it."""


class ChangeListener(Protocol):
    """Observes all keys, for client-side caching."""

    def __call__(self, key: bytes | None, *, by_command: bool) -> None:
        """Called after a change. `key` is None for a flush; `by_command` is False for expiry or eviction."""


class Snapshot(Protocol):
    """A snapshot in progress."""

    total: int
    """The number of keys when the snapshot started."""

    @property
    def keys_written(self) -> int:
        """The number of keys written so far, in order or ahead of a change."""

    @property
    def copied(self) -> int:
        """The bytes written early because their keys were about to change."""

    def write_early(self) -> None:
        """Write the keys that were preserved because they are about to change."""
