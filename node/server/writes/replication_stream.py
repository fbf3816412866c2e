"""The outgoing replication stream: feeds the backlog and the attached replicas.

On a primary, `append` receives each write in the turn in which it happens. A replica calls `forward` with its
primary's bytes, unchanged, so an offset means the same bytes on every node of a chain.

The *history* is the replication ID, the offset and the backlog. In durable mode, the stream also has markers,
and the replies to writes wait until replicas have confirmed those.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.cluster.state.markers import Marker
from shoal.node.replication.history import History, ResumePoint
from shoal.node.replication.stream import (
    GETACK,
    NO_DATABASE,
    DatabaseSelector,
    Operations,
)
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replica import Replica, ReplicaState

CATCH_UP_BYTES_PER_TURN = 128 * 1024
"""How much of the backlog one turn sends to a replica, in addition to the size of new writes."""


class ReplicationStream:
    """The history of this node, and each replica's position in it."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.history = History(self._new_replid(), self._backlog_changed)
        self.attached: list[Replica] = []
        """The replicas whose PSYNC or SYNC was accepted."""
        self.catching_up: list[Replica] = []
        """The online replicas that still read from the backlog."""
        self.primary_database: Callable[[], int] | None = None
        """On a replica, returns the database that its primary has selected. None on a primary."""
        self.before_branch: Callable[[str, bool], None] = lambda replid, keeps_backlog: None
        """Called before this node takes a new ID of its own."""
        self.private_fork: ResumePoint | None = None
        """On a cluster's primary: where its replication ID began, until another node learns that ID."""
        self._selector = DatabaseSelector()
        self._acks_requested_at = -1
        self._idle_run = "", 0, 0
        """The ID, the start and the end of the last run of entries that change nothing."""
        self.shared_changes = 0
        """The keyspace's changes that came from the shared state. Any successor would make them too."""

        # Durable mode
        self.marker: Marker | None = None
        """In durable mode, the stream's last marker: an entry that numbers the writes before it."""
        self.needs_marker = False
        """Whether replies must wait for the next marker."""
        self.has_new_replica = False
        """Whether a marker must be sent in full, because a replica may have ignored earlier ones."""
        self.confirmed_sequence = 0
        """The number of the last marker that a write quorum has confirmed."""

    # --- writing -----------------------------------------------------------------------------------

    @property
    def is_origin(self) -> bool:
        """Whether the replication stream starts at this node."""
        return self.primary_database is None

    @property
    def is_recording(self) -> bool:
        """Whether this node's writes are appended, because a replica is attached or may return."""
        return self.history.backlog is not None and self.primary_database is None

    @property
    def is_frozen(self) -> bool:
        """Whether the offset must not advance: a failover compares it, or the final snapshot stores it."""
        pause = self._context.gates.pause
        return bool(pause.failover_until_ms or pause.shutdown_until_ms)

    @property
    def database(self) -> int:
        """The selected database, or NO_DATABASE."""
        return self._selector.database if self.primary_database is None else self.primary_database()

    def append(self, operations: Operations, rendered: bytes) -> None:
        """Append writes of this node. Requires `is_recording`.

        `operations` has the database and the bytes of each write, and `rendered` is their joined form. SELECT
        is added where the database changes.
        """
        # Several writes may have SELECTs between them, so the selector must learn the last database.
        if len(operations) > 1 or operations[0][0] != self._selector.database:
            rendered = self._selector.take(operations, rendered)
        self.forward(rendered)
        self.needs_marker = True  # in durable mode, the next marker must cover these writes

    def forward(self, data: bytes) -> None:
        """Append raw bytes. Replicas that are behind will read them from the backlog."""
        self.history.feed(data)
        for replica in self.attached:
            if replica.is_caught_up:
                replica.session.send_bytes(data)

    def forward_idle(self, data: bytes) -> None:
        """Append an entry that changes nothing on a replica: a PING, or a request for acknowledgments."""
        start = self.offset_of_last_change
        self.forward(data)
        self._idle_run = self.history.replid, start, self.history.offset

    @property
    def offset_of_last_change(self) -> int:
        """The offset without the entries that `forward_idle` has appended since the last other one."""
        replid, start, end = self._idle_run
        return start if (replid, end) == (self.history.replid, self.history.offset) else self.history.offset

    def force_select(self) -> None:
        """Make the next write start with SELECT, so that a new replica can begin there."""
        if self.is_origin:
            self._selector.database = NO_DATABASE

    # --- the history -------------------------------------------------------------------------------

    def restart_history(self) -> None:
        """Take a new ID and free the backlog.

        In a cluster, offsets start at 1. Offset 0 marks a replica without data there, and the replicas of a
        new shard would look like that until the first write.
        """
        replid = self._new_replid()
        self.before_branch(replid, False)
        self.history.restart(replid, int(self._context.config.cluster_enabled))

    def branch_history(self, database: int) -> None:
        """Continue under a new ID. The old one stays valid up to here, where it has selected `database`."""
        if self._context.config.cluster_enabled:
            self.private_fork = ResumePoint(self.history.replid, self.history.offset, database)
        replid = self._new_replid()
        self.before_branch(replid, True)
        self.history.shift(replid)

    @property
    def unused_fork(self) -> ResumePoint | None:
        """The position that stands in for ours, while our ID has no write and no other node knows it.

        A primary takes a new ID at its start and at its promotion. If it is replaced or stopped before it has
        used that ID, no node could continue from there, and either side would need a full sync.
        """
        fork = self.private_fork
        is_unused = fork is not None and fork.offset == self.history.offset
        return fork if is_unused and self.history.is_idle_since_fork() else None

    def keep_backlog(self) -> None:
        """Create the backlog unless there is one. Without it, a primary's writes advance no offset."""
        self.history.keep_backlog(self._context.config.repl_backlog_size)

    def _new_replid(self) -> str:
        return self._context.rng.randbytes(20).hex()

    def _backlog_changed(self) -> None:
        """Note whether there is a backlog, because that decides whether commands record their writes."""
        self._context.gates.has_backlog = self.history.backlog is not None

    def resize_backlog(self) -> None:
        if self.history.backlog is not None:
            self.history.backlog.resize(self._context.config.repl_backlog_size)

    # --- replicas that are behind ------------------------------------------------------------------

    def retain(self, replica: Replica, offset: int | None) -> None:
        """Keep the backlog from `offset` on for a replica. None releases it."""
        replica.next_offset = offset
        if self.history.backlog is not None:
            needed = [other.next_offset for other in self.attached if other.next_offset is not None]
            self.history.backlog.keep_from(min(needed, default=None))

    def put_online(self, replica: Replica, next_offset: int) -> None:
        """Start streaming to a replica that has everything before `next_offset`."""
        replica.state = ReplicaState.ONLINE
        # Only a replica in durable mode has a term. It needs a full marker that it can confirm.
        if replica.term is not None:
            self.has_new_replica = True
        replica.last_catch_up_offset = self.history.offset
        self.retain(replica, next_offset)
        self.catching_up.append(replica)
        self.catch_up(replica)

    def catch_up(self, replica: Replica) -> None:
        """Send one turn's part of the backlog. Once nothing is left, new writes are sent directly.

        How it arises: during a full sync or a disconnection, writes collect in the backlog. They may be as
        large as the dataset.
        What goes wrong without a rule: sending everything at once stalls all clients for the copy. Fixed
        parts may never finish, because a busy server can write more per turn. And new writes must not
        overtake old ones.
        The rule: the replica reads only from the backlog until it reaches the end. Each turn sends a fixed
        size plus the amount written since the last turn, unless the replica's output buffer is full.
        Why it ends: each part shrinks the gap by the fixed size. If the replica reads too slowly, the gap
        counts against its output buffer limit.
        """
        history = self.history
        written = history.offset - replica.last_catch_up_offset
        replica.last_catch_up_offset = history.offset
        if replica.next_offset is None or history.backlog is None or not replica.has_room:
            return
        part = history.backlog.read_from(replica.next_offset, CATCH_UP_BYTES_PER_TURN + written)
        if part:
            replica.session.send_bytes(part)
        next_offset = replica.next_offset + len(part)
        if next_offset <= history.offset:
            self.retain(replica, next_offset)
        else:
            self._end_catch_up(replica)
            replica.is_caught_up = True

    def stop(self, replica: Replica) -> None:
        """Send nothing more to a replica."""
        replica.is_caught_up = False
        self._end_catch_up(replica)

    def _end_catch_up(self, replica: Replica) -> None:
        if replica in self.catching_up:
            self.catching_up.remove(replica)
        self.retain(replica, None)

    # --- acknowledgments --------------------------------------------------------------------------

    def ask_for_acks(self) -> None:
        """Make replicas acknowledge now instead of within a second. Asks only once per offset.

        A replica that is reconnecting finds the request in the backlog.
        """
        if self.is_recording and not self.is_frozen and self._acks_requested_at != self.history.offset:
            self.forward_idle(GETACK)
            self._acks_requested_at = self.history.offset

    @property
    def needed_sequence(self) -> int:
        """The number of the marker that covers all writes so far. It may not be sent yet."""
        return (0 if self.marker is None else self.marker.sequence) + self.needs_marker

    def count_acknowledged(self, offset: int) -> int:
        """Count the replicas that have applied everything up to `offset`."""
        count = 0
        for replica in self.attached:  # faster than `sum`
            count += replica.has_applied(offset)
        return count

    def count_fsynced(self, offset: int) -> int:
        """Count the replicas whose AOF is fsynced up to `offset`."""
        return sum(replica.is_online and replica.synced_offset >= offset for replica in self.attached)

    def count_good_replicas(self) -> int:
        """Count the replicas that satisfy `min-replicas-max-lag`."""
        steady_ms = self._context.keyspace.steady_ms
        max_lag = self._context.config.min_replicas_max_lag
        return sum(
            replica.is_online and replica.lag_seconds(steady_ms) <= max_lag for replica in self.attached
        )
