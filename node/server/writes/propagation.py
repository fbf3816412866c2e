"""Sends writes to the replicas and the AOF.

Changes are recorded while a command runs. When it finishes they are propagated as one unit, inside MULTI and
EXEC if there are several.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.commands.call import AS_TYPED
from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver
from shoal.node.replication.stream import Operations, render, render_each
from shoal.node.resp.parser import Arguments
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.writes.replication_stream import ReplicationStream

FINDS_UNNAMED_KEYS = frozenset({"SCAN", "RANDOMKEY"})
"""Commands that can expire keys which are not among their arguments."""


class Propagation(KeyObserver):
    """Collects changes and appends them to the replication stream and the AOF."""

    changes = (Change.EXPIRED, Change.FIELDS_EXPIRED)

    def __init__(self, aof: AofState, stream: ReplicationStream) -> None:
        self._aof = aof
        self.stream = stream
        self.operations: list[tuple[int, tuple[bytes, ...] | Arguments]] = []
        """The changes of the running command, as (database, arguments)."""
        self.only_for_replicas: list[Sequence[bytes]] = []
        self.only_for_aof: list[Sequence[bytes]] = []
        """The recorded commands that go to only one of the two destinations."""
        self.flush: Callable[[], object] = lambda: None
        """Sends the finished writes that the compiled dispatcher holds, so that others can follow them."""
        self.on_writes: Callable[[Operations], None] | None = None
        """Gets the writes that may concern slots which are being exported, while there are any."""

    @property
    def is_wanted(self) -> bool:
        """Whether changes have a destination."""
        return self._aof.is_recording or self.stream.is_recording or self.on_writes is not None

    # --- recording ---------------------------------------------------------------------------------

    def record(self, session: Session, argv: Arguments | tuple[bytes, ...]) -> None:
        """Record the command that just ran, or what it asked to propagate instead."""
        propagated, session.propagated = session.propagated, None
        if not self._aof.is_recording and (session.is_primary_link or not self.is_wanted):
            return
        if propagated is None:
            self.operations.append((session.db.index, argv))
        elif propagated is AS_TYPED:
            self._record_message(session, argv)
        elif propagated:
            self.operations += [(session.db.index, argv) for argv in propagated]

    def _record_message(self, session: Session, argv: Arguments | tuple[bytes, ...]) -> None:
        """Record a command such as PUBLISH, which replicas need and the AOF does not."""
        if self.stream.is_recording:
            self.operations.append((session.db.index, argv))
            self.only_for_replicas.append(argv)

    def record_deletion(self, database: int, *keys: bytes) -> None:
        """Record the deletion of keys that expired, were evicted or were migrated."""
        if self.is_wanted:
            self.operations.append((database, (b"DEL", *keys)))

    def key_changed(self, event: KeyEvent) -> None:
        """Record the deletion of an expired key, or of expired hash fields."""
        if self.is_wanted:
            name = b"DEL" if event.change is Change.EXPIRED else b"HDEL"
            self.operations.append((event.database.index, (name, event.key, *event.fields)))

    def record_deletions(self, database: int, keys: Sequence[bytes]) -> None:
        """`record_deletion` with one command for each key, because they may be in different slots."""
        self.operations += [(database, (b"DEL", key)) for key in keys]

    # --- sending -----------------------------------------------------------------------------------

    def send_encoded(self, database: int, writes: bytes, writers: Sequence[Session]) -> None:
        """Send writes to one database that compiled handlers have run and encoded."""
        operations = ((database, ()),)  # only the database matters, for SELECT
        if self._aof.is_recording:
            self._aof.append(operations, writes)
        if self.stream.is_recording and not writers[0].is_primary_link:
            self.stream.append(operations, writes)
        offset = self.stream.history.offset
        for session in writers:
            session.write_offset = offset

    def propagate_recorded(self, session: Session | None = None, entry: CommandEntry | None = None) -> None:
        """Send the recorded changes, as a transaction if there are several.

        Expired keys that a command merely came across are unrelated, so they are sent separately.
        """
        if len(self.operations) > 1 and entry is not None and entry.spec.name in FINDS_UNNAMED_KEYS:
            self.propagate_each()
        else:
            operations, self.operations = self.operations, []
            self._send(operations)
        if session is not None:
            session.write_offset = self.stream.history.offset

    def send_to_replicas(self, commands: Sequence[Sequence[bytes]]) -> None:
        """Send commands that are not writes to the replicas only."""
        if self.stream.is_recording:
            self.flush()
            operations = [(0, argv) for argv in commands]
            self.stream.append(operations, render_each(operations))

    def propagate_each(self) -> None:
        """Send the recorded changes as separate commands."""
        if not self.operations:
            return
        operations, self.operations = self.operations, []
        if self.on_writes is not None or self.only_for_replicas or self.only_for_aof:
            for operation in operations:
                self._send([operation])
        else:
            self.flush()
            self._append(operations, operations, render_each)

    def _send(self, operations: Operations) -> None:
        """Send the changes of one command, filtered for each destination."""
        if not self.is_wanted:
            return
        self.flush()
        if self.on_writes is not None:
            self.on_writes(operations)
        for_aof = for_replicas = operations
        if self.only_for_replicas or self.only_for_aof:
            for_aof = _without(operations, self.only_for_replicas)
            for_replicas = _without(operations, self.only_for_aof)
            self.only_for_replicas, self.only_for_aof = [], []
        self._append(for_aof, for_replicas, render)

    def _append(
        self, for_aof: Operations, for_replicas: Operations, rendering: Callable[[Operations], bytes]
    ) -> None:
        """Encode only once if both destinations get the same. A replica's own writes go only to its AOF."""
        aof, stream, rendered = self._aof, self.stream, None
        if aof.is_recording and for_aof:
            rendered = rendering(for_aof)
            aof.append(for_aof, rendered)
        if stream.is_recording and for_replicas:
            if rendered is None or for_replicas is not for_aof:
                rendered = rendering(for_replicas)
            stream.append(for_replicas, rendered)


def _without(operations: Operations, excluded: list[Sequence[bytes]]) -> Operations:
    """Filter out the excluded commands, which are compared by identity."""
    left_out = set(map(id, excluded))
    return [operation for operation in operations if id(operation[1]) not in left_out]
