"""What the source and the target of an atomic slot migration have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod

from shoal.cluster.state.node import Node
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.cluster.migration.job import WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal, Position
from shoal.node.server.cluster.peer_links import reply_timeout_ms
from shoal.node.server.state.context import ServerContext
from shoal.support.error_codes import ErrorCode


def has_syncing_replica(context: ServerContext, journal: Journal) -> bool:
    """Whether a working replica has yet to finish its sync, and none has lost contact."""
    since_ms = context.keyspace.steady_ms - reply_timeout_ms(context)
    return bool(journal.replicas_behind(Position())) and not journal.silent_replicas(since_ms)


def lacks_replicas_to_write(context: ServerContext) -> bool:
    """Whether `min-replicas-to-write` would refuse the writes to slots that this node takes."""
    context.gates.closed_now()  # counts the replicas
    return context.gates.lacks_good_replicas


class Transfer(ABC):
    """The part of a migration that needs the connection. It does not survive a restart or a failover."""

    def __init__(self, context: ServerContext, journal: Journal, job: Job, peer: Node) -> None:
        self._context = context
        self._journal = journal
        self._view = journal.view
        self.job = job
        self._peer = peer
        self._databases = context.keyspace.moving_with(job.slots)
        self._whole_databases = self._databases[1:]
        """The databases above 0, which move whole with the one slot that routes them."""
        self._flushes = self._count_flushes()
        self._heard_ms = context.keyspace.steady_ms
        self._ack_sent_ms = context.keyspace.steady_ms
        self._entered_ms = context.keyspace.steady_ms

    @abstractmethod
    def steps(self) -> Steps:
        """Run the protocol. Raises MigrationError."""

    @abstractmethod
    def roll_back(self) -> None:
        """Undo a transfer that ended before the source allowed the target to claim the slots."""

    @abstractmethod
    def _send(self, *args: bytes) -> None:
        """Send a message, if the connection is established."""

    def supervise(self) -> None:
        """Keep the connection alive, and raise MigrationError if the next step must not run."""
        context = self._context
        view = self._view
        steady_ms = self._context.keyspace.steady_ms
        if self.job.outcome is not None:
            raise MigrationError(self.job.message)
        if self._count_flushes() != self._flushes:
            raise MigrationError("Data was flushed")
        if self.job.slots & (view.migrating_bits | view.importing_bits):
            raise MigrationError("A slot was opened with CLUSTER SETSLOT", ErrorCode.NOT_READY)
        if self._peer.fail or not self._peer.is_primary or self._peer.id not in view.nodes:
            raise MigrationError(
                f"Connection lost to {self._peer.id}: it is no longer a working primary",
                ErrorCode.INTERRUPTED,
            )
        if self._whole_databases and (reason := self._journal.why_databases_cannot_move()):
            raise MigrationError(reason)
        if self._journal.save_error:
            raise MigrationError(f"nodes.conf cannot be saved: {self._journal.save_error}")
        if steady_ms - self._heard_ms > context.config.repl_timeout * 1000 + protocol.ACK_EVERY_MS:
            raise MigrationError("Timed out after too long with no interaction", ErrorCode.INTERRUPTED)
        if steady_ms - self._ack_sent_ms >= protocol.ACK_EVERY_MS:
            self._ack_sent_ms = steady_ms
            self._send(protocol.ACK)

    def _wait_for_syncing_replica(self) -> Steps:
        """Wait for as long as a replica syncs. Data that moved meanwhile would only fill buffers."""
        while has_syncing_replica(self._context, self._journal):
            yield from self._delay_for_sync()
        self.job.message = ""

    def _delay_for_sync(self) -> Steps:
        """Show that a replica of either shard delays the start. That time counts for no timeout."""
        self.job.message = protocol.WAITING_FOR_SYNC
        self._note_input()
        self._enter(self.job.state)
        due_ms = self._context.keyspace.steady_ms + WAIT
        while self._context.keyspace.steady_ms < due_ms:
            yield WAIT

    def _count_flushes(self) -> int:
        """Return how often the moving databases have been flushed. Any change fails the migration."""
        return sum(database.flushes for database in self._databases)

    def _note_input(self) -> None:
        """Note a sign of life from the peer, which restarts the timeout."""
        keyspace = self._context.keyspace
        self._heard_ms = keyspace.steady_ms
        self.job.acked_ms = keyspace.now_ms

    def _start(self, state: State) -> None:
        """Enter the first state in which data flows."""
        self.job.started_ms = self._context.keyspace.now_ms
        self._ack_sent_ms = self._context.keyspace.steady_ms
        self._enter(state)

    def _enter(self, state: State) -> None:
        self._entered_ms = self._context.keyspace.steady_ms
        self.job.enter(state, self._context.keyspace.now_ms)

    @property
    def _time_in_state_ms(self) -> int:
        """How long the job has been in its state."""
        return self._context.keyspace.steady_ms - self._entered_ms
