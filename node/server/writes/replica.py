"""One replica as its primary sees it: capabilities, progress and liveness."""

from __future__ import annotations

from enum import Enum

from shoal.cluster.state.markers import Term
from shoal.node.replication.timeline import Timeline
from shoal.node.server.config.directive_syntax import BufferLimit
from shoal.node.server.state.session import Session

MAX_UNSENT_SNAPSHOT_BYTES = 256 * 1024
"""A snapshot or catch-up pauses while the replica's output buffer holds this much."""

ACK_PERIOD_MS = 1000
KEEP_ALIVE_MS = 1000

_VALKEY_8 = (8, 0, 0)
"""Excludes 8.0.0: early Shoal versions announce it, and they read all formats."""
_FIELDS_EXPIRE_SINCE = (9, 0)


class ReplicaState(Enum):
    """How far a replica's sync has come. INFO reports the values, except for that of AWAITING_ACK."""

    INTRODUCED = "handshake"
    PREPARING = "wait_bgsave"
    SYNCING = "send_bulk"
    AWAITING_ACK = "wait_ack"
    """A diskless snapshot was sent. Nothing may follow its end mark until the replica acknowledges."""
    ONLINE = "online"


class Replica:
    """A client that has sent REPLCONF, PSYNC or SYNC."""

    def __init__(self, session: Session, steady_ms: int) -> None:
        self.session = session
        self.state = ReplicaState.INTRODUCED
        self.host = session.address.rpartition(":")[0].strip("[]")
        self.port = 0
        self.node_id = ""
        """The replica's node ID. Only a replica that supports a handover sends it."""
        self.expected_primary = ""
        self.expected_shard = ""
        """The IDs of the cluster node that it means to follow and of its shard, if it sent them."""
        self.timeline = Timeline()
        """The age of its data, if it sent that. See `replication/stamps.py`."""
        self.ancestry = b""
        """The replication histories that its data stems from, encoded as it sent them."""
        self.fallback: tuple[str, int] | None = None
        """An earlier replication ID and offset from which it could continue too, if it sent them."""
        self.is_shoal = False
        """Whether it reads all that this node writes, although it announces a version of Valkey."""
        self.cluster_databases = 1
        self.has_whole_databases = False
        """Whether it supports databases that live on one shard each."""
        self.term: Term | None = None
        """The term that it has promised, if it is in durable mode."""
        self.knows_end_mark = False
        """Whether it reads a snapshot of unknown length that ends with a mark (`capa eof`)."""
        self.knows_second_id = False
        """Whether +CONTINUE may name a new replication ID (`capa psync2`)."""
        self.knows_open_slots = False
        """Whether it accepts a propagated SETSLOT, as Shoal and Valkey 8 do."""
        self.valkey_version: tuple[int, ...] = ()
        """The version that it announced, as Shoal and Valkey 8.0 and later do."""
        self.speaks_psync = True
        """False if it has sent the old SYNC."""
        self.wants_snapshot_only = False
        self.skips_delay = False
        """Whether it cannot wait for `repl-diskless-sync-delay`, as a backup that has paused writes."""
        self.wants_data = self.wants_functions = True
        """Snapshot filters. For example, `redis-cli --functions-rdb` wants no keys."""
        self.acked_offset = 0
        self.has_acknowledged = False
        self.synced_offset = -1
        """The offset up to which its AOF is fsynced, or -1 without an AOF."""
        self.last_seen_ms = steady_ms
        self.next_offset: int | None = None
        """The first offset that the backlog retains for it, if any."""
        self.is_caught_up = False
        """Whether new writes are sent to it directly."""
        self.last_catch_up_offset = 0
        """The primary's offset at the previous step of the catch-up."""
        self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS
        self._last_unsent = 0
        self._over_soft_limit_since_ms: int | None = None

    @property
    def name(self) -> str:
        """The address for the log, with the listening port if that is known."""
        return f"{self.host}:{self.port}" if self.port else self.session.address

    @property
    def is_online(self) -> bool:
        return self.state is ReplicaState.ONLINE

    def has_applied(self, offset: int) -> bool:
        """Whether it has reported that it has all writes up to `offset`.

        Even offset 0 needs a report. It stands for the writes from before the first replica, which are in a
        snapshot that may still be loading.
        """
        return self.acked_offset >= offset and self.has_acknowledged and self.is_online

    def is_silent(self, steady_ms: int) -> bool:
        """Whether its periodic acknowledgment is overdue. Without writes, only that shows a dead link."""
        return steady_ms - self.last_seen_ms > ACK_PERIOD_MS

    @property
    def reported_state(self) -> str:
        """The state for INFO. AWAITING_ACK is shown as `send_bulk`, because Redis has no such name."""
        return ReplicaState.SYNCING.value if self.state is ReplicaState.AWAITING_ACK else self.state.value

    @property
    def wants_everything(self) -> bool:
        return self.wants_data and self.wants_functions

    @property
    def needs_valkey_form(self) -> bool:
        """Whether it needs Valkey 9's encoding of expiring hash fields instead of Redis 8's."""
        return self.valkey_version >= _FIELDS_EXPIRE_SINCE and not self.is_shoal

    @property
    def reads_expiring_fields(self) -> bool:
        """False for Valkey 8, which supports neither encoding."""
        is_valkey_8 = _VALKEY_8 <= self.valkey_version < _FIELDS_EXPIRE_SINCE
        return not is_valkey_8 or self.is_shoal

    def lag_seconds(self, steady_ms: int) -> int:
        return max(0, steady_ms - self.last_seen_ms) // 1000

    @property
    def has_room(self) -> bool:
        """Whether its output buffer can take another part."""
        return self.session.out_bytes < MAX_UNSENT_SNAPSHOT_BYTES

    def await_snapshot(self, steady_ms: int) -> None:
        """Note that the replica waits for a snapshot to start. It gets keep-alives meanwhile."""
        self.state = ReplicaState.PREPARING
        self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS

    def send_snapshot_part(self, part: bytes) -> None:
        self.state = ReplicaState.SYNCING
        self.last_seen_ms = self.session.steady_ms
        self.session.send_bytes(part)

    def keep_alive(self, steady_ms: int) -> None:
        """Send an empty line each second until the snapshot starts. Later, it would be read as data."""
        if self.state is ReplicaState.PREPARING and steady_ms >= self._keep_alive_due_ms:
            self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS
            self.last_seen_ms = steady_ms
            self.session.send_bytes(b"\n")

    def update_last_seen(self, steady_ms: int, *, is_in_transfer: bool) -> None:
        """Count any input as a sign of life. Until the replica is online, so is any progress in reading.

        After a full sync from disk, a replica is online while it still loads. It sends empty lines meanwhile.
        """
        self.last_seen_ms = max(self.last_seen_ms, self.session.last_seen_ms)
        if self.is_online:
            return
        unsent = self.session.out_bytes
        if unsent < self._last_unsent or (is_in_transfer and self.has_room):
            self.last_seen_ms = steady_ms
        self._last_unsent = unsent

    def exceeds(self, limit: BufferLimit, backlog_size: int, offset: int, steady_ms: int) -> bool:
        """Whether its unsent data, backlog included, exceeds the limit and also the backlog's size.

        `limit` is the replicas' `client-output-buffer-limit`, and `offset` is the primary's. This also starts
        or resets the timer of the soft limit.
        """
        waiting = self.session.out_bytes
        if self.next_offset is not None:
            waiting += offset + 1 - self.next_offset
        if limit.hard_bytes and waiting > max(limit.hard_bytes, backlog_size):
            return True
        if not limit.soft_bytes or waiting <= max(limit.soft_bytes, backlog_size):
            self._over_soft_limit_since_ms = None
            return False
        if self._over_soft_limit_since_ms is None:
            self._over_soft_limit_since_ms = steady_ms
        return steady_ms - self._over_soft_limit_since_ms > limit.soft_seconds * 1000
