"""The one buffer in which writes wait for the replicas and the AOF.

A command's writes are encoded and appended as it runs. Together they are its *unit*. When it finishes, the
unit is sent as a whole, inside MULTI and EXEC if it has several writes.

Compiled code appends to the same lists (`native/writes.pyx`). It leaves finished units in the buffer, so that
one `flush` sends those of many commands.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.commands.call import AS_TYPED
from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver
from shoal.node.replication.stream import Operations, render, render_each
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.writes.replication_stream import ReplicationStream

TO_AOF = 1
TO_REPLICAS = 2
EVERYWHERE = 3
"""Where a write goes. These are also the values of `redis.set_repl`."""

Route = tuple[int, int, Sequence[bytes] | None]
"""A write's database, targets and arguments. Compiled code omits the arguments, unless they are exported."""

FINDS_UNNAMED_KEYS = frozenset({"SCAN", "RANDOMKEY"})
"""Commands that can expire keys which are not among their arguments."""


class Propagation(KeyObserver):
    """Collects changes and appends them to the replication stream and the AOF."""

    changes = (Change.EXPIRED, Change.FIELDS_EXPIRED)

    def __init__(self, aof: AofState, stream: ReplicationStream) -> None:
        self._aof = aof
        self.stream = stream
        self.writes: list[bytes] = []
        """The encoded writes of finished commands, then those of the running one."""
        self.unit: list[Route] = []
        """One route for each write of the running command. So those are the last `len(unit)` of `writes`."""
        self.database = 0
        """The database of the finished writes."""
        self.writers: list[Session] = []
        """The clients that made the finished writes."""
        self.targets = EVERYWHERE
        """Where `record` sends a command."""
        self.catch_up: Callable[[], None] | None = None
        """Set while the runtime sends finished writes by itself. It counts them before others may follow."""
        self.export: Callable[[int, Sequence[bytes]], None] | None = None
        """While a migration exports slots, gets the database and arguments of each write that may move."""

    @property
    def is_wanted(self) -> bool:
        """Whether changes have a destination."""
        return self._aof.is_recording or self.stream.is_recording or self.export is not None

    # --- recording ---------------------------------------------------------------------------------

    def add(self, database: int, argv: Sequence[bytes], targets: int = EVERYWHERE) -> None:
        """Add a write to the unit."""
        if targets:
            self.writes.append(encode_command(argv))
            self.unit.append((database, targets, argv))

    def record(self, session: Session, argv: Sequence[bytes]) -> None:
        """Add the command that just ran, or what it asked to propagate instead.

        `session.propagated` is None for the command as it was sent, and otherwise a list of commands.
        `AS_TYPED` marks a command that has changed no data, but is for the replicas all the same.
        """
        propagated = session.propagated
        session.propagated = None
        # A replica passes on its primary's bytes unchanged, so only its AOF needs a replayed command.
        if not self._aof.is_recording and (session.is_replay or not self.is_wanted):
            return
        if propagated is not AS_TYPED:
            for write in (argv,) if propagated is None else propagated:
                self.add(session.db.index, write, self.targets)
        elif self.stream.is_recording:  # a command such as PUBLISH, which the AOF does not need
            self.add(session.db.index, argv, self.targets & TO_REPLICAS)

    def record_deletion(self, database: int, *keys: bytes) -> None:
        """Record the deletion of keys that expired, were evicted or were migrated."""
        if self.is_wanted:
            self.add(database, (b"DEL", *keys))

    def key_changed(self, event: KeyEvent) -> None:
        """Record the deletion of an expired key, or of expired hash fields."""
        if self.is_wanted:
            name = b"DEL" if event.change is Change.EXPIRED else b"HDEL"
            self.add(event.database.index, (name, event.key, *event.fields))

    def wants_expired_keys(self) -> bool:
        """Whether `key_changed` needs each expired key. If no observer does, keys expire in bulk."""
        return self.is_wanted

    def record_deletions(self, database: int, keys: Sequence[bytes]) -> None:
        """`record_deletion` with one command for each key, because they may be in different slots."""
        for key in keys:
            self.add(database, (b"DEL", key))

    def take_unit(self) -> list[tuple[Route, bytes]]:
        """Remove the running command's writes, and send those before them.

        Returns each write with its route. A suspended script keeps them until it ends.
        """
        self.flush()
        taken = list(zip(self.unit, self.writes, strict=True))
        self.unit.clear()
        self.writes.clear()
        return taken

    def restore_unit(self, taken: Sequence[tuple[Route, bytes]]) -> None:
        """Undo `take_unit`."""
        self.unit += [route for route, _ in taken]
        self.writes += [write for _, write in taken]

    # --- sending -----------------------------------------------------------------------------------

    def flush(self) -> None:
        """Send the writes of finished commands."""
        # The compiled event loop may have sent writes by itself. The offset and the backlog need those first.
        if self.catch_up is not None:
            catch_up = self.catch_up
            self.catch_up = None
            catch_up()
        if self.writers:
            finished = len(self.writes) - len(self.unit)
            self.send_encoded(self.database, b"".join(self.writes[:finished]), self.writers)
            del self.writes[:finished], self.writers[:]

    def send_encoded(self, database: int, writes: bytes, writers: Sequence[Session]) -> None:
        """Send whole units for one database, and note how far WAIT has to wait for their clients."""
        operations = ((database, writes),)
        if writes and self._aof.is_recording:
            self._aof.append(operations, writes)
        if writes and self.stream.is_recording and not writers[0].is_replay:
            self.stream.append(operations, writes)
        offset = self.stream.history.offset
        for session in writers:
            session.write_offset = offset

    def propagate_recorded(self, session: Session | None = None, entry: CommandEntry | None = None) -> None:
        """Send the unit of a command that has finished.

        Expired keys that a command merely came across are unrelated, so they are sent separately.
        """
        self._send(render_each if entry is not None and entry.spec.name in FINDS_UNNAMED_KEYS else render)
        if session is not None:
            session.write_offset = self.stream.history.offset

    def propagate_each(self) -> None:
        """Send the recorded changes as separate commands, without MULTI and EXEC."""
        if self.unit:
            self._send(render_each)

    def send_to_replicas(self, commands: Sequence[Sequence[bytes]], database: int = 0) -> None:
        """Send commands that are not writes of this node to the replicas only."""
        if self.stream.is_recording:
            self.flush()
            data = encode_commands(commands)
            self.stream.append(((database, data),), data)

    def _send(self, rendering: Callable[[Operations], bytes]) -> None:
        """Send the unit to a running export, the AOF and the replicas.

        `rendering` joins its writes into bytes.

        It is called only once if the AOF and the replicas get the same. A replica's own writes go only to its
        AOF.
        """
        unit = self.take_unit()
        rendered = b""
        if self.export is not None:
            for (database, _, argv), _ in unit:
                if argv is not None:
                    self.export(database, argv)
        for_aof = _routed(unit, TO_AOF) if self._aof.is_recording else None
        if for_aof:
            self._aof.append(for_aof, rendered := rendering(for_aof))
        if self.stream.is_recording and (for_replicas := _routed(unit, TO_REPLICAS)):
            self.stream.append(for_replicas, rendered if for_replicas == for_aof else rendering(for_replicas))


def _routed(unit: Sequence[tuple[Route, bytes]], target: int) -> Operations:
    return [(database, write) for (database, targets, _), write in unit if targets & target]
