"""The effects that the cluster state machine returns.

The driver performs effects strictly in order, and finishes one step's effects before the next step's. In
particular, nothing after `PersistConfig(fsync=True)` may happen until the configuration is on disk. A crash
may interrupt the list at any point.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from shoal.cluster.events import SetSlot
from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.cluster.bus.messages import Message
    from shoal.cluster.state.drain_records import Drain

RESTARTED_EMPTY = "This master came back without its data and waits for a replica that has them to take over"
"""The error with which such a node refuses to change or list its slots."""


@dataclass(frozen=True, slots=True)
class Connect:
    """Open the outbound link `link` to a node's bus port; report LinkConnected or LinkClosed for it."""

    link: int
    node: str
    ip: str
    bus_port: int


@dataclass(frozen=True, slots=True)
class CloseLink:
    """Close a link, in either direction. The machine has already forgotten it."""

    link: int


@dataclass(frozen=True, slots=True)
class Send:
    """Queue a message on a link. If the link has closed, the message is dropped."""

    link: int
    message: Message


@dataclass(frozen=True, slots=True)
class PersistConfig:
    """Write the current `machine.saved()` to nodes.conf.

    With `fsync`, the file must be durable before the next effect.
    """

    fsync: bool
    fsync_in_background: bool = False
    """Make it durable at once, but hold back only the migrations (see `ClusterMode.awaits_fsync`)."""


@dataclass(frozen=True, slots=True)
class BecomePrimary:
    """Stop replicating and become a primary, keeping the dataset."""

    has_all_writes: bool = False
    """Whether this node is known to have reached the former primary's final offset."""
    may_undo: bool = False
    """If the preceding save fails: whether to step `WinNotSaved`, instead of postponing this effect."""


@dataclass(frozen=True, slots=True)
class FollowPrimary:
    """Replicate from this node."""

    node: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class TryLogin:
    """Log in to this node as its replica would, without syncing. Report `LoginTried`."""

    node: str
    host: str
    tcp_port: int
    tls_port: int


@dataclass(frozen=True, slots=True)
class ResetDataset:
    """Delete every key of this node. Unlike other effects, this precedes the save of its step."""


@dataclass(frozen=True, slots=True)
class ReportAbandonedCopy:
    """Report that this replica leaves its shard with writes that may be nowhere else. It precedes a reset."""

    was_primary: bool = False
    """Whether it took those writes itself, before it was replaced."""


@dataclass(frozen=True, slots=True)
class PrepareDiscard:
    """Save the keys aside and report their loss, so that `Dataset.may_discard` holds. Repeated until then."""

    drain: Drain
    slots: int | None = None
    """If the record is a handoff receipt, the slots of that handoff. Otherwise all keys go."""


@dataclass(frozen=True, slots=True)
class ExportSlots:
    """Start an atomic migration of a slot set to the node with this id. Report `ExportEnded`."""

    slots: int
    target: str


@dataclass(frozen=True, slots=True)
class LeaveCluster:
    """The cluster has let this node go. Reset it, as CLUSTER RESET HARD REDIRECT does."""


@dataclass(frozen=True, slots=True)
class ReplicateOpenSlots:
    """Append these SETSLOT commands to the replication stream, after all earlier writes."""

    requests: tuple[SetSlot, ...]


@dataclass(frozen=True, slots=True)
class PauseWrites:
    """Block writes until `until_ms` or `ResumeWrites`. Reads continue.

    The driver steps `WritesPaused` once its offset is final. Until then, each tick repeats this effect.
    """

    until_ms: int


@dataclass(frozen=True, slots=True)
class ReconnectToPrimary:
    """Close the replication link and open another, because it may lead to a process that has exited."""


@dataclass(frozen=True, slots=True)
class SaveSnapshot:
    """Begin a background save, unless this node has an AOF, or must write no files."""


@dataclass(frozen=True, slots=True)
class ReplicaLockedOut:
    """One of our replicas reports that we have refused it, so a shutdown need not wait for it."""

    node: str


@dataclass(frozen=True, slots=True)
class ResumeWrites:
    """Unblock writes."""


@dataclass(frozen=True, slots=True)
class ClusterStateChanged:
    """The cluster state changed to ok or to fail."""

    ok: bool


@dataclass(frozen=True, slots=True)
class TopologyChanged:
    """Nodes, roles or slot owners changed. Refresh routing tables and recheck blocked clients."""


@dataclass(frozen=True, slots=True)
class DeliverPublish:
    """Deliver Pub/Sub messages from another node to local subscribers."""

    messages: list[tuple[bytes, bytes]]
    """The channel and the payload of each."""
    sharded: bool


@dataclass(frozen=True, slots=True)
class AnswerAdmin:
    """The reply to this step's `AdminRequest`: a simple string or a complete error text."""

    text: str = "OK"
    is_error: bool = False


@dataclass(frozen=True, slots=True)
class AnswerFailover:
    """The outcome of an accepted `ReplacePrimary`. `error` is empty if there is a new primary."""

    error: str = ""


class Level(Enum):
    """A log level."""

    DEBUG = "debug"
    VERBOSE = "verbose"
    NOTICE = "notice"
    WARNING = "warning"


@dataclass(frozen=True, slots=True)
class LogLine:
    """Write a line to the log."""

    level: Level
    text: str


Effect = (
    Connect
    | CloseLink
    | Send
    | PersistConfig
    | BecomePrimary
    | FollowPrimary
    | TryLogin
    | ResetDataset
    | ReportAbandonedCopy
    | PrepareDiscard
    | ExportSlots
    | LeaveCluster
    | ReplicateOpenSlots
    | PauseWrites
    | ReconnectToPrimary
    | SaveSnapshot
    | ReplicaLockedOut
    | ResumeWrites
    | ClusterStateChanged
    | TopologyChanged
    | DeliverPublish
    | AnswerAdmin
    | AnswerFailover
    | LogLine
)
