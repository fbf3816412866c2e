"""Saves the stage of each atomic migration, its `Handoff`, in nodes.conf and on the replicas.

A restarted or promoted primary continues from there. So before a step that it cannot undo, a migration waits
until the disk and all working replicas have its handoff and its data.

A working replica here is one that is not marked FAIL. In durable mode, replicas also confirm each write, by
the sequence number of a marker (`replication/marker_log.py`). Methods that return `Steps` are generators,
which yield the most milliseconds until their next step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from shoal.cluster.effects import Level
from shoal.cluster.events import (
    ClaimSlots,
    DropHandoff,
    HandoffEvent,
    HandoffKeysKept,
    HandoffsCopied,
    SaveHandoff,
)
from shoal.cluster.state.handoff_state import HANDOFFS_FIELD, Handoff, format_handoffs, parse_handoffs
from shoal.node.replication.stream import GETACK
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.migration.job import AT_ONCE, WAIT, Steps
from shoal.node.server.persistence.aof_state import AofMode, AofState
from shoal.node.server.replication.provenance import as_commands
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import FsyncAofInBackground
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.propagation import Propagation
from shoal.node.server.writes.replica import Replica

GETACK_PREFIX = b"handoffs="
"""Replicas get all handoffs as the argument of REPLCONF GETACK, which other servers ignore."""


class Position(NamedTuple):
    """A point in the replication stream. Every replica that has synced has reached the default one."""

    replid: str = ""
    offset: int = 0
    sequence: int = 0
    """The number under which durable mode confirms the writes up to here."""


class Journal:
    """The handoffs of this shard. `published` is their text at the current replication offset."""

    def __init__(
        self,
        context: ServerContext,
        cluster: ClusterMode,
        propagation: Propagation,
        aof: AofState,
        published: bytes,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._propagation = propagation
        self._stream = propagation.stream
        self._aof = aof
        self.view = cluster.view
        self.handoffs = cluster.view.handoffs
        self._context.published_handoffs = published
        self._position = Position()
        """Where the stream was after the last change of the handoffs."""
        self._informed: list[Replica] = []
        """The replicas to which we have sent the present handoffs."""
        self.on_primary_finished: Callable[[], None] = lambda: None
        """Called on a replica when its primary has dropped a handoff."""
        self._awaited_ids: list[str] = []
        self._awaited_version: int | None = None
        """The `view_version` for which `_awaited_ids` holds."""
        handler = RecordHandler(
            (GETACK_PREFIX,), self._receive_record, self._fields, lambda: as_commands(self._fields())
        )
        context.records.register(Record.HANDOFFS, handler)

    # --- writing -----------------------------------------------------------------------------------

    def write(self, handoff: Handoff) -> None:
        """Set a migration's stage. It is on the disk only after `confirm_handoffs`."""
        self._step(SaveHandoff(handoff))

    def drop(self, name: str) -> None:
        self._step(DropHandoff(name))

    def end_doubt(self, name: str) -> None:
        """Replicate a doubted handoff from now on, because its keys are in a kept copy."""
        self._step(HandoffKeysKept(name))

    def may_claim(self, handoff: Handoff) -> bool:
        """Whether this node may take the slots now: as their target, or back from a target that is lost."""
        return self._cluster.machine.may_claim(handoff)

    def claim(self, slots: int) -> None:
        """Take ownership of these slots."""
        self._step(ClaimSlots(slots))

    def _step(self, event: HandoffEvent) -> None:
        """Pass a change to the cluster's state machine, and apply it to clients and replicas at once."""
        self._cluster.step(event)
        self._cluster.update_gates()
        self.publish()

    def publish(self) -> None:
        """On a primary, send the handoffs to the replicas if they have changed."""
        text = self._text
        stream = self._stream
        # A manual failover or a shutdown freezes the stream, so that its offset stands still.
        if text == self._context.published_handoffs or stream.is_frozen:
            return
        self._context.published_handoffs = text
        self._append_to_aof(text)
        if stream.is_recording:
            self._send(text)
            self._position = self.request_acks()

    def repeat_for_new_replicas(self) -> None:
        """Send the handoffs again if a replica has connected. It may doubt them after a partial resync."""
        stream = self._stream
        text = self._context.published_handoffs
        if text and not stream.is_frozen and any(each not in self._informed for each in stream.attached):
            self._send(text)

    def _send(self, text: bytes) -> None:
        self._propagation.flush()
        self._stream.forward(encode_command((b"REPLCONF", b"GETACK", GETACK_PREFIX + text)))
        self._informed = list(self._stream.attached) if text else []

    def request_acks(self) -> Position:
        """Ask the replicas for an ACK, and return the position to wait for.

        An acknowledgment covers only what precedes its request.
        """
        stream = self._stream
        stream.needs_marker = True  # durable mode confirms nothing without a marker
        position = Position(stream.history.replid, stream.history.offset, stream.needed_sequence)
        if stream.attached and not stream.is_frozen:
            stream.forward(GETACK)
        return position

    def _receive_record(self, argument: bytes) -> None:
        self.copy(argument.removeprefix(GETACK_PREFIX))

    def copy(self, text: bytes, doubted: frozenset[str] = frozenset()) -> None:
        """On a replica, adopt the primary's handoffs. That ends our doubts, except about those `doubted`."""
        try:
            handoffs = parse_handoffs(text.decode("latin-1"))
        except ValueError as problem:
            self._context.log(Level.WARNING, f"Ignoring the primary's slot migrations: {problem}")
            return
        self._context.published_handoffs = text
        if self.view.myself.is_replica and (not self.is_published or self.view.doubted_handoffs != doubted):
            if self.handoffs.keys() - {handoff.name for handoff in handoffs}:
                self.on_primary_finished()
                if self._aof.is_whole:  # or a power failure would bring the deleted copy back
                    self._context.effects.append(FsyncAofInBackground())
            self._append_to_aof(text)
            self._cluster.step(HandoffsCopied(handoffs, doubted))
            self._cluster.update_gates()

    def drop_finished(self) -> bool:
        """On a replica, drop the handoffs that ended before its snapshot. Returns whether to try again.

        If it could not save nodes.conf before a restart, that file has them, and a partial resync does not
        repeat their end. But nodes.conf may also be ahead of the snapshot, so we catch up first.
        """
        published = self._context.published_handoffs
        if all(name.encode() in published for name in self.handoffs):
            return False
        primary = self.view.myself.primary
        primary_offset = 0 if primary is None else primary.replication_offset
        if self._context.gates.is_primary_link_down or not 0 < primary_offset <= self._stream.history.offset:
            return True
        self.copy(published)
        return False

    def _append_to_aof(self, text: bytes) -> None:
        """Record the handoffs among the writes. A replica stores keys even if it cannot save nodes.conf."""
        if self._aof.is_recording:
            self._propagation.flush()
            self._aof.pending.append(as_commands({HANDOFFS_FIELD: text}))

    def _fields(self) -> dict[bytes, bytes]:
        text = self._text
        return {HANDOFFS_FIELD: text} if text else {}

    @property
    def is_published(self) -> bool:
        """Whether the handoffs are those that the replication stream has last carried."""
        return self._text == self._context.published_handoffs

    @property
    def _text(self) -> bytes:
        return format_handoffs(self.view.replicated_handoffs).encode() if self.handoffs else b""

    # --- confirming --------------------------------------------------------------------------------

    @property
    def save_error(self) -> str:
        """Why nodes.conf could not be saved the last time, or an empty string."""
        return self._cluster.save_error

    @property
    def awaits_fsync(self) -> bool:
        """Whether a change of the handoffs is not yet fsynced in nodes.conf."""
        return self._cluster.awaits_fsync

    @property
    def has_all_replicas(self) -> bool:
        """Whether all working replicas are connected and have finished their sync."""
        return self._is_replicated(Position())

    def is_confirmed(self) -> bool:
        """Whether the handoffs of earlier turns of the event loop are on disk and on all working replicas."""
        if self.save_error or self.awaits_fsync or self._stream.is_frozen or not self.is_published:
            return False
        if self._position.replid != self._stream.history.replid:
            self._position = self.request_acks()  # after a failover, other replicas may be behind
        return self._is_replicated(self._position)

    def confirm_handoffs(self) -> Steps:
        """Wait until the handoffs would survive a restart or a failover."""
        yield AT_ONCE  # nodes.conf is saved at the end of the turn
        while not self.is_confirmed():
            yield WAIT

    def confirm_data(self) -> Steps:
        """Wait until all writes so far would survive a restart from the AOF or a failover."""
        aof = self._aof
        position = self._aof.position
        replicated = self.wait_for_replicas()
        next(replicated, None)  # the replicas work while the disk does
        is_requested = False
        # An AOF that is still being created is not `is_whole`, so an fsync would not make it loadable.
        while aof.state is not AofMode.OFF and not (aof.is_whole and aof.synced >= position):
            is_under_way = is_requested and aof.pending_fsyncs
            if aof.is_whole and not aof.error and not is_under_way:
                is_requested = True
                self._context.effects.append(FsyncAofInBackground())
            yield WAIT
        yield from replicated

    def wait_for_replicas(self) -> Steps:
        """Wait until all working replicas have applied all writes so far."""
        position = self.request_acks()
        while not self._is_replicated(position):
            yield WAIT

    def _is_replicated(self, position: Position) -> bool:
        """Whether every working replica has reached a position, and durable mode has confirmed it."""
        if self._context.config.cluster_durable_replicas:
            sequence = min(position.sequence, self._stream.needed_sequence)  # a full sync can lower it
            if self._stream.confirmed_sequence < sequence or self._context.gates.durability_problem:
                return False
        return not self.replicas_behind(position)

    def replicas_behind(self, position: Position) -> list[str]:
        """Return the IDs of the working replicas that have not acknowledged a position.

        If the history has restarted since, any replica that is online has synced with a later state.
        """
        # In a cluster, offsets start at 1. A replica that reports 0 has no data.
        offset = max(position.offset, 1) if position.replid == self._stream.history.replid else 1
        return self._replicas_except(lambda replica: replica.has_applied(offset))

    def why_databases_cannot_move(self) -> str:
        """Name a replica that lacks `cluster-whole-databases`, or return an empty string.

        A replica that took over without the directive would neither pause nor hide a database above 0 that
        moves with its slot.
        """
        for replica in self._stream.attached:
            if replica.node_id and not replica.has_whole_databases:
                return f"Replica {replica.node_id} lacks cluster-whole-databases yes"
        return ""

    def silent_replicas(self, since_ms: int) -> list[str]:
        """The working replicas that are not connected, or have shown no sign of life since then."""
        return self._replicas_except(lambda replica: replica.last_seen_ms >= since_ms)

    def _replicas_except(self, is_fine: Callable[[Replica], bool]) -> list[str]:
        """Return the IDs of the working replicas that are disconnected or fail the test.

        A replica that does not give its node id cannot be recognized, so those are only counted.
        """
        fine = [replica.node_id for replica in self._stream.attached if is_fine(replica)]
        missing = [node_id for node_id in self._awaited_replicas() if node_id not in fine]
        return missing if len(missing) > fine.count("") else []

    def _awaited_replicas(self) -> list[str]:
        """Return the IDs of the working replicas, which a migration must wait for.

        They are cached for each version of the view: finding them scans all nodes, and every turn asks while
        a reply is held.
        """
        if self._awaited_version != self._cluster.view_version:
            self._awaited_version = self._cluster.view_version
            self._awaited_ids = [node.id for node in self._cluster.machine.awaited_replicas]
        return self._awaited_ids
