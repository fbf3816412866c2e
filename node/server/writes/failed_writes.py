"""What happens when a write fails half way.

How it arises: an allocation fails, or a handler has a bug, after a part of the command's changes.
What goes wrong without the rule: replicas and the AOF get either nothing or the whole command. They differ
from the node for good, while WAIT confirms later writes.
The rule: the node stops at once (`ServerContext.stop`). Nothing of the running turn is acknowledged,
propagated or saved, as after a kill. An exception in a plug-in only fails its command, because the dataset's
structures are intact. The keys that it has touched are then propagated as they are, in place of the command.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from operator import attrgetter, is_
from typing import TypeVar

from shoal.node.dataset.database import Database
from shoal.node.dataset.observers import ObserverError
from shoal.node.dataset.types.values import is_empty
from shoal.node.persistence.aof_writer import restoring
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session
from shoal.node.server.writes.propagation import Propagation

INTERNAL_ERROR = "ERR internal error in"
"""How the reply to a command begins whose handler has raised an unexpected exception."""

T = TypeVar("T")

_store_of = attrgetter("store")


def is_fatal(entry: CommandEntry, error: Exception) -> bool:
    """Whether an exception from a command's handler must stop the node.

    A lack of memory or a failed observer, such as an index, always does. So does a bug in a built-in write.
    """
    if type(error) in (MemoryError, ObserverError):  # Lua raises a subclass of MemoryError at its own limit
        return True
    return entry.changes_data and not isinstance(error, CommandError) and entry.spec.plug_in is None


class ChangingKeys:
    """A dummy snapshot. While it is registered, each write announces its key before it begins.

    A real snapshot would save the key's old value then, in `write_early`. This one only has the key listed in
    `Keyspace.changing_keys`.
    """

    total = keys_written = copied = 0

    def write_early(self) -> None:
        return


class PlugInCalls:
    """Calls the code of plug-ins, and propagates what a failed call leaves behind."""

    def __init__(self, context: ServerContext, propagation: Propagation) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self._propagation = propagation
        self._dummy_snapshot = ChangingKeys()

    def guard(self, entries: Iterable[CommandEntry]) -> None:
        """Route the handlers of plug-ins through `call`. Built-in commands pay nothing for it."""
        for entry in entries:
            if entry.spec.plug_in is not None:
                entry.handler = partial(self._call_handler, entry.handler)

    def _call_handler(self, handler: Callable[..., Reply], session: Session, *arguments: bytes) -> Reply:
        """Call the handler of a plug-in's command through `call`, or through `_replay` if it is replayed."""
        if self._keyspace.is_replaying:
            return self._replay(handler, session, *arguments)
        return self.call(session, handler, session, *arguments)

    def _replay(self, handler: Callable[..., Reply], session: Session, *arguments: bytes) -> Reply:
        """Call a handler for a primary or an AOF. It may write and then give an error, as a quota does.

        If it returns the error, it has run to its end. If it raises it, an AOF must still load, because
        releases before 0.2 recorded such a command as it was typed.
        """
        changes = self._keyspace.changes
        try:
            reply = self.call(session, handler, session, *arguments)
        except CommandError as error:
            if self._keyspace.changes == changes:
                raise
            raise CommandError(error.text, is_conflict=True) from None
        has_written = self._keyspace.changes != changes
        return None if has_written and isinstance(reply, CommandError) else reply

    def call(self, session: Session, work: Callable[..., T], *arguments: object) -> T:
        """Call a plug-in's `work`, and return or raise what it does.

        If it raises, the keys that it has touched are propagated as they now are, unless it is an error reply
        without any change. The node stops if that cannot repair the replicas: after a failed allocation, a
        flush, a swap, or a change outside of keys.
        """
        keyspace = self._keyspace
        dummy_snapshot = self._dummy_snapshot
        changes = keyspace.changes
        stores = list(map(_store_of, keyspace.databases))
        module_data_changes = keyspace.module_data_changes
        touched: dict[tuple[int, bytes], None] = {}
        outer = keyspace.changing_keys
        keyspace.changing_keys = touched
        keyspace.snapshots.append(dummy_snapshot)
        try:
            return work(*arguments)
        except MemoryError as error:
            self._context.stop("a plug-in's command", error)
        except Exception as error:
            if isinstance(error, CommandError) and keyspace.changes == changes:
                raise
            if not all(map(is_, stores, map(_store_of, keyspace.databases))):
                self._context.stop("a plug-in's command that flushed or swapped a database", error)
            if keyspace.module_data_changes != module_data_changes:
                self._context.stop("a plug-in's command that changed data outside of keys", error)
            self._record_keys(session, list(touched))
            raise
        finally:
            keyspace.snapshots.remove(dummy_snapshot)
            keyspace.changing_keys = outer

    def _record_keys(self, session: Session, keys: list[tuple[int, bytes]]) -> None:
        """Propagate the present state of these (database, key) pairs in place of the failed command."""
        session.propagated = []
        try:
            for index, key in keys:
                self._record_key(self._keyspace.databases[index], key)
        except Exception as error:
            self._context.stop("the propagation of a plug-in's failed command", error)

    def _record_key(self, database: Database, key: bytes) -> None:
        """Mark a key as changed, and propagate the commands that restore its present value or delete it."""
        value = database.stored(key)
        if value is not None and is_empty(value):
            database.delete_hidden(key)  # no command can create an empty container
            value = None
        database.changed(key, None)
        if self._propagation.is_wanted:
            commands = [(b"DEL", key)] if value is None else restoring(key, value, database.expiry(key))
            for argv in commands:
                self._propagation.add(database.index, argv)
