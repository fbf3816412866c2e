"""An *effect* is I/O that a server asks its runtime to perform at the end of the turn.

As in `shoal.cluster.effects`, order matters. An effect's `waiting` client is blocked until the runtime
replies to it.
"""

from __future__ import annotations

from collections.abc import Container
from enum import Enum, auto
from typing import TYPE_CHECKING, TypeAlias

from shoal.cluster.effects import Effect
from shoal.cluster.events import PublishToCluster, WriteRequested
from shoal.node.persistence.restore_keys_payload import MovingKey
from shoal.node.server.state.session import Session
from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


@dataclass(frozen=True, slots=True)
class CancelSnapshot:
    """Abort the background save, whatever it is for. That does not count as a failed save."""


@dataclass(frozen=True, slots=True)
class AppendToAof:
    """Append the turn's writes to the AOF with one system call. Always the first effect."""

    data: bytes


@dataclass(frozen=True, slots=True)
class FsyncAof:
    """Make the AOF durable before any later effect is performed."""


@dataclass(frozen=True, slots=True)
class RestartAof:
    """Start a new AOF, because a full sync has replaced the dataset."""


@dataclass(frozen=True, slots=True)
class ReplaceSnapshot:
    """Abort the snapshot in progress and, if there are save points, save a new one at once.

    This follows FLUSHALL, so that a restart does not bring the keys back. An empty snapshot is quick to
    write.
    """

    is_flushed: bool = True
    """False for DEBUG RELOAD, which keeps the keys."""


class Need(Enum):
    """When the keys may be deleted although their kept copy has failed."""

    REQUIRED = auto()
    """Never."""
    OPTIONAL = auto()
    """If there is no place for the file."""
    BEST_EFFORT = auto()
    """Always. Such a copy also leaves the last free name to the other kinds."""


@dataclass(frozen=True, slots=True)
class KeepDataset:
    """Save the dataset to a new file, then call `Replication.end_keeping`. See `last_copy.py`.

    This node is about to delete its keys, and may have their last copy.
    """

    need: Need
    relation: str | None = "unrelated to"
    """What the primary's data is, compared with ours. None if the cause is not a full sync."""
    slots: int | None = None
    """The slots to save, if the cause is a slot migration. Otherwise all keys are saved."""


@dataclass(frozen=True, slots=True)
class AbortSnapshot:
    """Abort the snapshot for a disk-based full sync."""


@dataclass(frozen=True, slots=True)
class ReadSnapshot:
    """Read part of a snapshot file for a replica, in the background."""

    transfer_id: int
    session_id: int
    offset: int
    size: int


@dataclass(frozen=True, slots=True)
class CloseSnapshot:
    """Close the snapshot file of a finished transfer."""

    transfer_id: int


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Exit, after a snapshot if `save` is set (None: as configured). Only a failure gets a reply.

    Unless `now` is set, lagging replicas get up to `shutdown-timeout` to catch up. With `force`, the process
    exits even if the snapshot or the AOF fails. With `failover`, a cluster primary first hands its slots to a
    replica. With `safe`, it refuses to exit while it owns slots.
    """

    waiting: Session | None
    save: bool | None
    now: bool
    force: bool
    failover: bool = False
    safe: bool = False

    @property
    def abandons_migrations(self) -> bool:
        """Whether to exit in the middle of a MIGRATE, which may leave its keys on both nodes."""
        return self.now and self.force

    @classmethod
    def with_options(cls, waiting: Session | None, options: Container[str]) -> Shutdown:
        """Build the request from the options of SHUTDOWN, in lower case."""
        save = True if "save" in options else False if "nosave" in options else None
        return cls(waiting, save, **{name: name in options for name in ("now", "force", "failover", "safe")})


@dataclass(frozen=True, slots=True)
class AbortShutdown:
    """Cancel a shutdown that is still waiting."""

    waiting: Session


@dataclass(frozen=True, slots=True)
class CloseSession:
    """Close a connection at once, discarding its unsent output."""

    session: Session


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """The node has changed from primary to replica, or back."""


@dataclass(frozen=True, slots=True)
class OpenPrimaryLink:
    """Connect to the primary after a delay. Events are reported to `Replication.link_by_id(link)`."""

    link: int
    host: str
    port: int
    delay_ms: int


@dataclass(frozen=True, slots=True)
class SendToPrimary:
    """Send bytes over this connection, if it is still open."""

    link: int
    data: bytes


@dataclass(frozen=True, slots=True)
class ClosePrimaryLink:
    """Close this connection, or stop trying to make it. Nothing more is reported about it."""

    link: int


@dataclass(slots=True)
class MigrateKeys:
    """Send keys to another node, then call `KeysInFlight.finish` with the result.

    The values are not copies. Writes to them are held while they are in flight.
    """

    session: Session
    host: str
    port: int
    database: int
    timeout_ms: int
    keys: tuple[MovingKey, ...]
    started_ms: int
    """The Unix time from which the keys' TTLs count."""
    copy: bool = False
    replace: bool = False
    credentials: tuple[bytes, ...] = ()
    towards: Node | None = None
    """The node at this address, if the keys' slot is migrating to it."""
    is_repeat: bool = False
    """Whether that node has replaced an earlier target, from which it may have the keys."""
    slot_target: Node | None = None
    """The node to which clients will be redirected for the keys, if these leave with their slot."""
    required_id: str = ""
    """If set, nothing is sent unless the server at this address has this node ID."""
    doubts: bytes = b""
    """The encoded command by which the target inherits the doubts about these keys, if there are any."""
    tombstones: tuple[bytes, ...] = ()
    """Further keys, which no longer exist here and are to be deleted on the target."""
    conditional: frozenset[bytes] = frozenset()
    """The tombstones that delete only a copy that no client has changed."""

    @property
    def names(self) -> list[bytes]:
        """The keys that are sent, followed by those that are only deleted on the target."""
        return [moving.key for moving in self.keys] + list(self.tombstones)


class PeerTaskEffect:
    """An effect of the tasks that use other nodes' client ports: migrations, queries and the shared state."""


class AdvancePeerTasks(PeerTaskEffect):
    """Let those tasks take their next steps soon, in a turn of their own."""


class FsyncAofInBackground(PeerTaskEffect):
    """Fsync the AOF whatever `appendfsync` says, and then advance the tasks."""


@dataclass(frozen=True, slots=True)
class OpenPeerLink(PeerTaskEffect):
    """Connect to another node. Report each event to `PeerLinks.by_id[link]`, and advance the tasks."""

    link: int
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class SendToPeer(PeerTaskEffect):
    """Queue bytes on this connection, even if it is not established yet."""

    link: int
    data: bytes


@dataclass(frozen=True, slots=True)
class ClosePeerLink(PeerTaskEffect):
    """Close this connection, or stop trying to make it."""

    link: int


@dataclass(frozen=True, slots=True)
class OpenUpstream:
    """Connect to a primary and serve the session like a client's. Tell `session.upstream` the outcome."""

    session: Session
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class CloseUpstream:
    """Close this connection, or stop trying to make it. Unless `in_order` is set, it is reset."""

    session: Session
    in_order: bool


ServerEffect: TypeAlias = (
    Effect
    | PublishToCluster
    | WriteRequested
    | AppendToAof
    | FsyncAof
    | RestartAof
    | CancelSnapshot
    | ReplaceSnapshot
    | KeepDataset
    | AbortSnapshot
    | ReadSnapshot
    | CloseSnapshot
    | Shutdown
    | AbortShutdown
    | CloseSession
    | RoleChanged
    | OpenPrimaryLink
    | SendToPrimary
    | ClosePrimaryLink
    | MigrateKeys
    | PeerTaskEffect
    | OpenUpstream
    | CloseUpstream
)
