"""The events that the cluster state machine handles. Each is a value that is passed to `step`."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from shoal.cluster.settings import Layout
from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.health import Health, ReplicaLink
from shoal.cluster.state.loss_record import LossRecord
from shoal.cluster.state.markers import Marker, Persistence
from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.cluster.bus.messages import Message


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed. Due at `machine.next_deadline()`, harmless at any other time."""

    is_quiescent: bool = False
    """Whether the driver is going to pass `is_quiescent` to `next_deadline`."""


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """A packet arrived.

    `link` is the id of an outbound link, or the negative id that the driver gave an inbound one. `peer_ip`
    and `local_ip` are the two ends of the connection.
    """

    link: int
    message: Message
    peer_ip: str
    local_ip: str = ""


@dataclass(frozen=True, slots=True)
class LinkConnected:
    """The connection requested by `Connect` is established."""

    link: int


@dataclass(frozen=True, slots=True)
class LinkClosed:
    """A link is gone: refused, reset, timed out or closed by the peer. Not sent after our own `CloseLink`."""

    link: int
    error: str = ""
    """Why an outbound link could not be opened."""
    refused: bool = False
    """Whether the peer's machine answered that nothing listens on the port."""


@dataclass(frozen=True, slots=True)
class HostnameResolved:
    """One of `machine.names_to_resolve` has these IP addresses, if any. The preferred one is first."""

    hostname: str
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LoginTried:
    """The result of `TryLogin`. `problem` is empty if that node would let us replicate."""

    node: str
    problem: str


class ReplicationProgress(NamedTuple):
    """The state of replication. If it has changed, step this before the next tick or message.

    This is a named tuple, because the server builds and compares one before every event.
    """

    offset: int
    """The bytes that a primary has produced, or a replica has applied."""
    primary_link_up: bool = False
    primary_last_seen_ms: int | None = None
    """When this replica was last connected to its primary and synced, or None if never."""
    primary: str | None = None
    """The node in the last `FollowPrimary` that was performed. The machine may have chosen another since."""
    marker: Marker | None = None
    """The last entry with which durable mode has numbered the writes in the replication stream."""
    may_take_over_early: bool = True
    """False if this replica is shutting down, or has discarded writes that it received."""
    persistence: Persistence = Persistence.MEMORY
    noted_marker: Marker | None = None
    """If the AOF has lost nothing since this node last ran: a marker that it must reach."""
    has_current_files: bool = False
    """Whether a restart would bring back the dataset, except perhaps its last seconds."""
    has_aof: bool = True
    """Whether those files are an AOF, as opposed to a snapshot."""
    primary_link_opened_ms: int | None = None
    """When the connection to the primary was opened, or None without one. It may not have synced yet."""


@dataclass(frozen=True, slots=True)
class HealthChanged:
    """This node's health has changed.

    `why_not_serving` is set if a fault of this node would stop writes while it is a primary.
    """

    health: Health = Health.OK
    why_not_serving: str = ""
    has_no_linked_replica: bool = False
    """With CUT_OFF: no replica is linked. One may think so, because it has missed our restart."""


class ReplicasObserved(NamedTuple):
    """The state of a primary's replication links. Step this before each tick."""

    links: dict[str, ReplicaLink]
    """The connected replicas, by node ID."""
    blocks_writes: bool
    """Whether durable writes have waited for a replica for over a second."""


@dataclass(frozen=True, slots=True)
class DataLoaded:
    """Sent once at startup: the loaded dataset has keys in these slots."""

    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class WinNotSaved:
    """The save before a `BecomePrimary` with `may_undo` has failed, so the server is still a replica."""


@dataclass(frozen=True, slots=True)
class WriteRequested:
    """A command may write, although this primary's shard record is not open yet."""


@dataclass(frozen=True, slots=True)
class Stopping:
    """The node has finished its data files, and exits once it has saved nodes.conf. This has no effects."""

    is_in_script: bool
    """Whether a script is unfinished. Its writes are in the dataset, but not in the files."""


@dataclass(frozen=True, slots=True)
class DatasetCopied:
    """A full sync from this node, or from a server outside the cluster, has replaced the dataset."""

    primary: str | None
    is_related: bool
    """False if the two datasets are known to have begun separately."""
    shard_id: str = ""
    """The shard that the snapshot names, if any."""


@dataclass(frozen=True, slots=True)
class WritesPaused:
    """`PauseWrites` has taken effect. The replication stream stays at `offset` until `ResumeWrites`."""

    offset: int


@dataclass(frozen=True, slots=True)
class PublishToCluster:
    """Clients have published messages. Forward them to all nodes, or to this shard if `sharded`."""

    messages: list[tuple[bytes, bytes]]
    """The channel and the payload of each."""
    sharded: bool = False
    slot: int | None = None
    """If set, they are for the shard that owns this slot instead."""


@dataclass(frozen=True, slots=True)
class SettingsChanged:
    """The machine's `ClusterSettings` object was modified."""


@dataclass(frozen=True, slots=True)
class LayoutSet:
    """CONFIG SET has changed `cluster-layout`."""

    layout: Layout


@dataclass(frozen=True, slots=True)
class LayoutRewritten:
    """CONFIG REWRITE has written this `cluster-layout` to the configuration file."""

    layout: Layout


@dataclass(frozen=True, slots=True)
class ReplicaAhead:
    """A replica has newer data than the files from which this primary has started.

    `stamp` is the config epoch and the time that were saved with the replica's data, or zeros.
    """

    node: str
    stamp: tuple[int, int]


@dataclass(frozen=True, slots=True)
class SyncRefused:
    """Our primary has refused this replica for a lasting reason, such as a wrong password."""


@dataclass(frozen=True, slots=True)
class LossReported:
    """This node has reported discarded writes. nodes.conf keeps the report for the next start."""

    record: LossRecord


@dataclass(frozen=True, slots=True)
class SnapshotSaved:
    """A snapshot with this time in its signature has become the RDB file."""

    save_ms: int


@dataclass(frozen=True, slots=True)
class SnapshotTaken:
    """This node has begun to save a snapshot, at the offset that it has last reported."""


@dataclass(frozen=True, slots=True)
class ReplicaLoading:
    """A replica is loading files that may be newer than those from which this primary has started."""


@dataclass(frozen=True, slots=True)
class MarkerCopied:
    """Enough nodes have this primary's first marker with the current term and members."""

    marker: Marker


@dataclass(frozen=True, slots=True)
class ExportEnded:
    """The migration that `ExportSlots` has asked for is over. `failure` is empty if the slots have moved."""

    failure: str


@dataclass(frozen=True, slots=True)
class Leave:
    """CLUSTER LEAVE [CANCEL]."""

    is_leaving: bool = True


@dataclass(frozen=True, slots=True)
class Meet:
    """CLUSTER MEET. `bus_port` defaults to port + 10000."""

    ip: str
    port: int
    bus_port: int | None = None


@dataclass(frozen=True, slots=True)
class Forget:
    """CLUSTER FORGET."""

    node: str


@dataclass(frozen=True, slots=True)
class AddSlots:
    """CLUSTER ADDSLOTS and ADDSLOTSRANGE, as single slots in the order given."""

    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DelSlots:
    """CLUSTER DELSLOTS and DELSLOTSRANGE, as single slots in the order given."""

    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class FlushSlots:
    """CLUSTER FLUSHSLOTS."""


@dataclass(frozen=True, slots=True)
class SetSlotMigrating:
    """CLUSTER SETSLOT slot MIGRATING node [NX]."""

    slot: int
    node: str
    may_replace: bool = True
    """Whether to replace a mark for another target."""


@dataclass(frozen=True, slots=True)
class SetSlotImporting:
    """CLUSTER SETSLOT slot IMPORTING node."""

    slot: int
    node: str


@dataclass(frozen=True, slots=True)
class SetSlotStable:
    """CLUSTER SETSLOT slot STABLE."""

    slot: int


@dataclass(frozen=True, slots=True)
class SetSlotNode:
    """CLUSTER SETSLOT slot NODE node. In a transaction, it cannot wait for that node's claim."""

    slot: int
    node: str
    may_wait: bool = True


SetSlot = SetSlotMigrating | SetSlotImporting | SetSlotStable | SetSlotNode


@dataclass(frozen=True, slots=True)
class SlotChangedByPrimary:
    """On a replica: a CLUSTER SETSLOT arrived in the replication stream."""

    request: SetSlot


@dataclass(frozen=True, slots=True)
class OpenSlotsCopied:
    """The snapshot of a full sync or a restart had these open slots as (slot, node id) pairs."""

    migrating: tuple[tuple[int, str], ...] = ()
    importing: tuple[tuple[int, str], ...] = ()


@dataclass(frozen=True, slots=True)
class SaveHandoff:
    """Add or replace the handoff of an atomic slot migration."""

    handoff: Handoff


@dataclass(frozen=True, slots=True)
class DropHandoff:
    """Remove the handoff of an atomic slot migration."""

    name: str


@dataclass(frozen=True, slots=True)
class HandoffKeysKept:
    """The keys of a doubted handoff are in a kept copy, so they may be deleted."""

    name: str


@dataclass(frozen=True, slots=True)
class HandoffsCopied:
    """On a replica: these are all handoffs of its primary."""

    handoffs: tuple[Handoff, ...]
    doubted: frozenset[str]
    """The names of those that the primary has not confirmed."""


@dataclass(frozen=True, slots=True)
class ClaimSlots:
    """Take the slots of a handoff with a new epoch."""

    slots: int


HandoffEvent = SaveHandoff | DropHandoff | HandoffKeysKept | HandoffsCopied | ClaimSlots


@dataclass(frozen=True, slots=True)
class Replicate:
    """CLUSTER REPLICATE."""

    node: str


class FailoverMode(Enum):
    """NORMAL coordinates with the primary, FORCE skips that, and TAKEOVER skips the election too."""

    NORMAL = "normal"
    FORCE = "force"
    TAKEOVER = "takeover"


@dataclass(frozen=True, slots=True)
class Failover:
    """CLUSTER FAILOVER [FORCE|TAKEOVER]."""

    mode: FailoverMode = FailoverMode.NORMAL


@dataclass(frozen=True, slots=True)
class ReplacePrimary:
    """SENTINEL FAILOVER, about this primary."""

    node: str


@dataclass(frozen=True, slots=True)
class Reset:
    """CLUSTER RESET [HARD [REDIRECT]|SOFT]."""

    hard: bool = False
    redirects: bool = False
    """Whether clients are still sent to the cluster afterwards. Such a reset is always hard."""


@dataclass(frozen=True, slots=True)
class BumpEpoch:
    """CLUSTER BUMPEPOCH."""


@dataclass(frozen=True, slots=True)
class SetConfigEpoch:
    """CLUSTER SET-CONFIG-EPOCH."""

    epoch: int


@dataclass(frozen=True, slots=True)
class SaveConfig:
    """CLUSTER SAVECONFIG."""


AdminRequest = (
    Meet
    | Forget
    | Leave
    | AddSlots
    | DelSlots
    | FlushSlots
    | SetSlotMigrating
    | SetSlotImporting
    | SetSlotStable
    | SetSlotNode
    | Replicate
    | Failover
    | ReplacePrimary
    | Reset
    | BumpEpoch
    | SetConfigEpoch
    | SaveConfig
)
"""A CLUSTER subcommand. Its step returns exactly one `AnswerAdmin`."""

Event = (
    Tick
    | MessageReceived
    | LinkConnected
    | LinkClosed
    | HostnameResolved
    | LoginTried
    | ReplicationProgress
    | ReplicasObserved
    | HealthChanged
    | DataLoaded
    | WinNotSaved
    | WriteRequested
    | Stopping
    | DatasetCopied
    | WritesPaused
    | PublishToCluster
    | SettingsChanged
    | LayoutSet
    | LayoutRewritten
    | ExportEnded
    | MarkerCopied
    | ReplicaAhead
    | ReplicaLoading
    | SyncRefused
    | SnapshotSaved
    | SnapshotTaken
    | LossReported
    | SlotChangedByPrimary
    | OpenSlotsCopied
    | HandoffEvent
    | AdminRequest
)
