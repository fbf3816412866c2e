"""One replica as its primary sees it: what it said about itself, how far it is, what it still has to get."""

from __future__ import annotations

from enum import Enum

from shoal.node.server.config.directive_syntax import BufferLimit
from shoal.node.server.session import Session

MAX_UNSENT_SNAPSHOT_BYTES = 256 * 1024
"""More of a snapshot is made only while less than this waits for the socket."""

KEEP_ALIVE_MS = 1000

_VALKEY_8 = (8, 0, 1)
"""Earlier versions of Shoal, which read all forms, call themselves 8.0.0."""
_FIELDS_EXPIRE_SINCE = (9, 0)


class ReplicaState(Enum):
    """The words are those of INFO."""

    INTRODUCED = "handshake"
    PREPARING = "wait_bgsave"
    SYNCING = "send_bulk"
    AWAITING_ACK = "wait_ack"
    """Sent all of a snapshot that ends in a mark. The mark is recognised only if nothing follows it, so the
    stream waits until the replica has acknowledged."""
    ONLINE = "online"


class Replica:
    """A client that said REPLCONF, and after PSYNC or SYNC is fed."""

    def __init__(self, session: Session, steady_ms: int) -> None:
        self.session = session
        self.state = ReplicaState.INTRODUCED
        self.host = session.address.rpartition(":")[0].strip("[]")
        self.port = 0
        self.knows_end_mark = False
        self.knows_second_id = False
        self.knows_open_slots = False
        """Whether it takes SETSLOT from the stream, as Shoal and Valkey 8 do."""
        self.valkey_version: tuple[int, ...] = ()
        """The version it told, as Valkey since 8.0 and Shoal do."""
        self.reads_redis_8 = False
        """Whether it said that it reads what Redis 8 writes, although it told a version."""
        self.speaks_psync = True
        self.wants_snapshot_only = False
        self.wants_data = self.wants_functions = True
        """What its snapshot is to hold: `redis-cli --functions-rdb` wants no data."""
        self.acked_offset = 0
        self.synced_offset = -1
        """How far its append-only file is durable; -1 if it has none."""
        self.last_seen_ms = steady_ms
        self.next_offset: int | None = None
        """The first byte of the stream that waits for it in the backlog; None if nothing does."""
        self.is_caught_up = False
        """Whether it has been sent all of the stream so far, so that what comes next goes to it directly."""
        self.last_catch_up_offset = 0
        """The primary's offset at the previous step of the catch-up."""
        self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS
        self._last_unsent = 0
        self._over_soft_limit_since_ms: int | None = None

    @property
    def name(self) -> str:
        """For the log: where it can be reached, if it said so."""
        return f"{self.host}:{self.port}" if self.port else self.session.address

    @property
    def is_online(self) -> bool:
        return self.state is ReplicaState.ONLINE

    @property
    def wants_everything(self) -> bool:
        return self.wants_data and self.wants_functions

    @property
    def needs_valkey_form(self) -> bool:
        """Whether hashes whose fields expire are to come in the form of Valkey 9, not in that of Redis 8."""
        return self.valkey_version >= _FIELDS_EXPIRE_SINCE and not self.reads_redis_8

    @property
    def reads_expiring_fields(self) -> bool:
        """Whether it reads any form of such hashes, as far as it has told. Valkey 8 knows none."""
        knows_none = _VALKEY_8 <= self.valkey_version < _FIELDS_EXPIRE_SINCE
        return not knows_none or self.reads_redis_8

    def lag_seconds(self, steady_ms: int) -> int:
        """Whole seconds since it last acknowledged anything."""
        return max(0, steady_ms - self.last_seen_ms) // 1000

    @property
    def has_room(self) -> bool:
        """Whether little enough waits for its socket that more of its snapshot may be made."""
        return self.session.out_bytes < MAX_UNSENT_SNAPSHOT_BYTES

    def await_snapshot(self, steady_ms: int) -> None:
        """It wants a snapshot, and gets one once others had time to join it."""
        self.state = ReplicaState.PREPARING
        self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS

    def send_snapshot_part(self, part: bytes) -> None:
        """The next bytes of its snapshot, now that there is room for them."""
        self.state = ReplicaState.SYNCING
        self.last_seen_ms = self.session.steady_ms
        self.session.send_bytes(part)

    def keep_alive(self, steady_ms: int) -> None:
        """Say that its snapshot is being prepared. Within a snapshot that would be read as data."""
        if self.state is ReplicaState.PREPARING and steady_ms >= self._keep_alive_due_ms:
            self._keep_alive_due_ms = steady_ms + KEEP_ALIVE_MS
            self.last_seen_ms = steady_ms
            self.session.send_bytes(b"\n")

    def update_last_seen(self, steady_ms: int, *, is_in_transfer: bool) -> None:
        """It is alive if it says anything or, until it is online, if its socket takes data however slowly.

        A replica that got its snapshot as a file is online while it still loads. It sends empty lines then.
        """
        self.last_seen_ms = max(self.last_seen_ms, self.session.last_seen_ms)
        if self.is_online:
            return
        unsent = self.session.out_bytes
        if unsent < self._last_unsent or (is_in_transfer and self.has_room):
            self.last_seen_ms = steady_ms
        self._last_unsent = unsent

    def exceeds(self, limit: BufferLimit, backlog_size: int, offset: int, steady_ms: int) -> bool:
        """Whether more waits for it than is allowed; a limit below the backlog's size would be absurd."""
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
