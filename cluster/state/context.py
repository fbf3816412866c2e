"""The state that all cluster rules share: the view, the settings and the effects of the current step.

A rule is a function that takes the `Context`, changes the view and emits effects. The context gives two
guarantees. A message reflects the view at the time it is sent, and a message that depends on unsaved state is
sent after the save (see `persist`).
"""

from __future__ import annotations

from collections import deque
from dataclasses import field
from functools import cache
from random import Random

from shoal.cluster.bus.messages import (
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    Header,
    ManualFailoverStart,
    Message,
    MessageFlag,
    MessageType,
    Module,
    Ping,
    Publish,
    Update,
)
from shoal.cluster.bus.versions import CURRENT
from shoal.cluster.effects import Effect, Level, LogLine, PersistConfig, ResumeWrites, Send
from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.slot_sets import bits_to_bitmap, without
from shoal.cluster.state.changes import Outline, differences
from shoal.cluster.state.health import Health, HealthReport, ProgressTracker
from shoal.cluster.state.history import History, Kind, Note, Tag
from shoal.cluster.state.markers import Marker
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shard_records import Tenure
from shoal.cluster.state.stop_records import Restart, Startup
from shoal.cluster.state.term_state import TermState
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass

MAX_INTRODUCED = 10
_SAVE = PersistConfig(fsync=False)
_ANSWERED_BY_PONG = (MessageType.PING, MessageType.MEET)
_TYPE_OF = {
    Fail: MessageType.FAIL,
    FailoverAuthRequest: MessageType.FAILOVER_AUTH_REQUEST,
    FailoverAuthAck: MessageType.FAILOVER_AUTH_ACK,
    Update: MessageType.UPDATE,
    ManualFailoverStart: MessageType.MFSTART,
    Module: MessageType.MODULE,
}


def message_type(message: Message) -> MessageType | None:
    """The type under which a message is counted, or None for an unknown type."""
    if isinstance(message, Ping):
        return message.kind
    if isinstance(message, Publish):
        return MessageType.PUBLISHSHARD if message.sharded else MessageType.PUBLISH
    return _TYPE_OF.get(type(message))


def packet_count(message: Message) -> int:
    return len(message.messages) if type(message) is Publish else 1


class AdminError(Exception):
    """A CLUSTER subcommand was refused and changed nothing. The message is the reply without `ERR `."""


@dataclass(slots=True)
class Election:
    """A replica's attempt to replace its primary, or a primary's to be re-elected."""

    started_ms: int = 0
    """0 if there is no attempt."""
    jitter_ms: int = 0
    """The random part of the delay. It is drawn once, and the rest is recomputed during the wait."""
    turn_ms: int = 0
    """When our shard's turn comes or came, as of the last step. The delay for `rank` starts then."""
    rank: int = 0
    """How many replicas of our shard go before us."""
    requested_ms: int = 0
    """When we first requested votes, or 0 during the delay."""
    epoch: int = 0
    """The last epoch in which we have asked."""
    votes: dict[int, set[str]] = field(default_factory=dict)
    """For each epoch in which we have asked, the IDs of the voters that have granted their vote."""
    rival_epoch: int = 0
    """The greatest epoch in which another replica has requested votes."""
    rival_ms: int = 0
    """When another replica last requested votes."""
    repeat_at_ms: int = 0
    """The earliest time to ask again in another epoch."""
    claim: tuple[int, int] = (0, 0)
    """The config epoch and the slots in our last request."""
    voters: frozenset[str] = frozenset()
    """The IDs of the voters at our last request."""
    needs_check: bool = False
    """Whether our last request asked the voters to check the age of our data."""
    is_provisional: bool = False
    """Whether the attempt ends if our primary returns: it has yielded, or we hold our votes to save."""

    @property
    def requested(self) -> bool:
        return self.requested_ms > 0


@dataclass(slots=True)
class ManualFailover:
    """A CLUSTER FAILOVER in progress, on either side."""

    until_ms: int = 0
    """The deadline, or 0 if there is no manual failover."""
    replica: Node | None = None
    """On the primary: the replica for which writes are paused. None on the replica."""
    offset_is_final: bool = False
    """On the primary: whether the pause has taken effect."""
    is_overdue: bool = False
    """On the primary: whether the first deadline has passed, and it waits to hear if the replica has won."""
    primary_offset: int | None = None
    """On the replica: the offset at which its primary has paused."""
    can_start: bool = False
    """On the replica: whether it has reached that offset, or need not."""

    @property
    def active(self) -> bool:
        return self.until_ms > 0

    @property
    def is_forced(self) -> bool:
        """On the replica: whether it goes ahead without a pause of its primary, as after FORCE."""
        return self.can_start and self.primary_offset is None


@dataclass(slots=True)
class MissedImport:
    """A replica's catch-up after its shard got slots that its replication stream has not brought."""

    may_lack_keys: bool
    """Whether this replica may still lack imported keys."""
    catch_up_offset: int | None = None
    """With `may_lack_keys`: the offset at which it has those keys, once its primary has told it."""
    heard_ms: int = 0
    """When this replica last heard of an import that it lacks. 0 if that was before its start."""
    doubted_link_ms: int | None = None
    """When a replication link was opened that may lead to the primary's former process."""


@dataclass(slots=True)
class Announcement:
    """What this node has to tell all others before their next routine ping (see pings.py)."""

    is_pending: bool = False
    has_new_members: bool = False
    """Whether a node has joined through this one since `sent_ms`."""
    sent_ms: int = 0
    introduced: deque[Node] = field(default_factory=lambda: deque(maxlen=MAX_INTRODUCED))
    """The latest of those nodes. All our gossip names them while they are new."""


@dataclass(slots=True)
class OwnAddress:
    """What this node knows of its own IP address. Only membership/links.py writes it."""

    announced_ip: str = ""
    """The value of `cluster-announce-ip` that was applied last."""
    bus_ip: str = ""
    """The address in our headers. If it is empty, peers use the address of the connection."""
    was_seen: bool = False
    """Whether a connection has shown our address since startup."""


class Context:
    """The cluster state of one node, with the methods that rules use to emit effects."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        self.view = view
        self.myself = view.myself
        self.settings = settings
        self.rng = rng
        self.dataset = dataset
        self.history = History()
        self._outlines = _outline(view)
        self._has_unrecorded_changes = False

        self.offset = 0
        """Our replication offset, or 0 without the data of our shard."""
        self.has_shard_data = True
        """Whether the dataset is this shard's. False for a new replica until its first full sync."""
        self.data_shard = ""
        """The shard whose data the dataset is, if that is known (see shard_data.py)."""
        self.left_shard_with_primary = False
        """Whether our last change of shards followed that of our primary, with which we were in sync."""
        self.yields_until_ms = 0
        """Until then we let the claim of our own promoted replica spread, and take no epoch to beat it."""
        self.primary_link_up = False
        """Whether this replica has synced, and still has its replication link."""
        self.primary_link_opened_ms: int | None = None
        """When that link was opened, even if it has not synced yet. None while it is closed."""
        self.primary_link_lost_ms = 0
        """When that link last broke."""
        self.primary_last_seen_ms: int | None = None
        """When the primary link last carried data. None if this node has not synced as a replica."""
        self.has_current_files = True
        """Whether a restart would bring back the dataset."""
        # nodes.conf does not say why a replica is outdated, so the reason may be an import.
        self.missed_import = MissedImport(
            may_lack_keys=view.myself.is_replica and view.myself.data_age.is_outdated
        )
        self.refreshed_offset = 0, 0
        """The `recent_offset` that was last saved for its own sake, and when."""
        self.startup = Startup()
        self.tenure = Tenure()

        self.election = Election()
        self.manual = ManualFailover()
        self.health = Health.OK
        self.reports: dict[str, tuple[HealthReport, int]] = {}
        """The latest health report of each other node, and the ID of the link that carried it."""
        self.had_broken_node = False
        """Whether the shard had a broken node when this one last sent its report."""
        self.progress = ProgressTracker()
        self.durable_state = TermState(view.myself.shard_id) if settings.durable_replicas else None
        """Our part in choosing the shard's leader. None without durable mode."""
        self.marker: Marker | None = None
        """The last durable marker from the replication stream. It stays while the mode is off."""
        self.deferred_forgets: dict[Node, int] = {}
        """The durable members that a peer has forgotten, each with the time at which that ban ends."""
        self.forgotten_sent_to: dict[str, set[str]] = {}
        """For each forgotten node, the IDs of the peers that we have told to forget it."""

        self.minority_seen_ms = 0
        """When this node last failed to reach a majority of the voters, or 0."""
        self.not_writable_until_ms = 0
        """Until then this primary serves nothing, so that news of a failover reaches it first."""
        self.awaits_majority = False
        """Whether this primary has restarted or lost its links, and not yet heard from a majority."""
        self.own_address = OwnAddress()
        self.announcement = Announcement()
        self.last_link = 0
        """The ID of the newest outbound link."""
        self.must_redial = False
        """Whether the link to a node that is not failing has closed, and waits for a tick to replace it."""
        self.begin(0)

    @property
    def takes_part_in_voting(self) -> bool:
        """Whether nodes other than primaries may vote, so that this node announces its list of voters."""
        return self.settings.replicas_vote or self.settings.witness or not self.view.voters.is_primaries

    @property
    def is_durable(self) -> bool:
        """Whether this node is in durable mode, where replicas confirm each write."""
        return self.durable_state is not None

    @property
    def lacks_durable_directive(self) -> bool:
        """Whether this node is in a durable shard, but lacks `cluster-durable-replicas` and may not lead."""
        return self.durable_state is not None and not self.durable_state.has_directive

    @property
    def own_vote(self) -> set[str]:
        """Our id if we are a voter, to be counted with those of others."""
        return {self.myself.id} if self.view.votes(self.myself) else set()

    @property
    def is_in_sync(self) -> bool:
        """Whether our primary link carries data. A silent one stays up until `repl-timeout`."""
        settings = self.settings
        seen_ms = self.primary_last_seen_ms or self.now_ms
        quiet_ms = settings.repl_ping_replica_period_s * 1000 + settings.node_timeout_ms
        return self.primary_link_up and self.now_ms - seen_ms <= quiet_ms

    @property
    def reports_sync(self) -> bool:
        """Whether we tell our peers that we are in sync.

        If we cannot save nodes.conf, it may go on vouching for files that fall behind. So we claim no sync.
        """
        return self.is_in_sync and self.health is not Health.UNSAVED

    @property
    def reported_offset(self) -> int:
        """The offset in our headers. An empty primary reads from it whether a replica has data to save."""
        primary = self.myself.primary
        if primary is None:
            return self.offset
        # A primary that restarted empty must not wait for a replica with no keys that never takes over.
        if primary.failure.is_self_declared and self.settings.replica_no_failover and self.dataset.is_empty():
            return 0
        if not self.offset and self.has_shard_data and self.primary_last_seen_ms is None:
            # After a crash, an AOF brings back keys, but no offset.
            return 0 if self.dataset.is_empty() else self.view.recent_offset or 1
        return self.offset

    # Steps

    def begin(self, now_ms: int) -> None:
        """Start a step of the machine, with no effects yet."""
        self.now_ms = now_ms
        self.effects: list[Effect] = []
        self.topology_changed = False
        self._save_needed = False
        self._barrier_at: int | None = None

    def finish(self) -> list[Effect]:
        """Return the effects of this step, with the save inserted at its position."""
        effects = self.effects
        self.effects = []
        if self._barrier_at is not None:
            effects.insert(self._barrier_at, PersistConfig(fsync=True))
        elif self._save_needed:
            effects.append(_SAVE)
        return effects

    def emit(self, effect: Effect) -> None:
        self.effects.append(effect)

    def log(self, level: Level, text: str) -> None:
        self.effects.append(LogLine(level, text))

    def record(self, note: Note) -> None:
        """Add a note to the history, after the changes that led to it."""
        self.record_changes()
        self.history.add(note, self.now_ms)

    def record_own(self, kind: Kind, predicate: str, *tags: Tag) -> None:
        """Record a sentence whose subject is this node."""
        self.record(Note(kind, self.myself.id, f"{self.myself.id} {predicate}", tags=tags))

    def record_changes(self) -> None:
        """Record how the view has changed. Not done in every step, because a reshard has thousands."""
        if self._has_unrecorded_changes:
            self._has_unrecorded_changes = self.topology_changed  # this step may not be complete
            before = self._outlines
            self._outlines = _outline(self.view)
            for note in differences(before, self._outlines):
                self.history.add(note, self.now_ms)

    def persist(self, *, fsync: bool = False) -> None:
        """Request a save of nodes.conf in this step.

        A save writes the state at the end of the step, so one save covers all requests. It is placed at the
        first request with `fsync`. Earlier messages reflect the older state, and later ones wait for the
        disk.
        """
        self._has_unrecorded_changes = True
        if not fsync:
            self._save_needed = True
        elif self._barrier_at is None:
            self._barrier_at = len(self.effects)

    def changed(self, *, announce: bool = False) -> None:
        """Record a topology change. With `announce`, also broadcast it soon."""
        self.topology_changed = True
        self._has_unrecorded_changes = True
        self.announcement.is_pending |= announce

    def introduce(self, node: Node) -> None:
        """Tell the cluster soon about a member that has joined through this node."""
        self.announcement.introduced.append(node)
        self.announcement.has_new_members = True
        self.changed(announce=True)

    def end_manual_failover(self) -> None:
        """End any manual failover, and resume writes if it paused them. Every change of role does this."""
        was_paused = self.manual.replica is not None
        self.manual = ManualFailover()
        if was_paused:
            self.emit(ResumeWrites())

    # Sending

    def header(self, message_flags: MessageFlag = MessageFlag.NONE) -> Header:
        """Build a header from the current view. A replica reports its primary's slots and config epoch."""
        me = self.view.myself
        settings = self.settings
        primary = me.shard_primary
        is_paused = self.manual.offset_is_final and me.is_primary
        is_recent = self.reports_sync
        allows_early = settings.allows_early_replacement and not self.tenure.has_ended
        is_exiting = self.view.clean_stop is not None and me.is_primary
        if self.startup.restart is Restart.CLEAN and not is_exiting:
            message_flags |= MessageFlag.RESUMED
        if me.is_volatile:
            message_flags |= MessageFlag.VOLATILE
        return Header(
            sender=me.id,
            current_epoch=self.view.current_epoch,
            config_epoch=primary.config_epoch,
            replication_offset=self.reported_offset,
            slots=primary.bitmap,
            replica_of=me.primary.id if me.primary is not None else None,
            ip=self.own_address.bus_ip,
            port=settings.tls_port if settings.tls_cluster else settings.tcp_port,
            bus_port=settings.bus_port,
            secondary_port=settings.tcp_port if settings.tls_cluster else settings.tls_port,
            flags=me.flags,
            cluster_ok=self.view.state_ok,
            message_flags=_with_flags(message_flags, is_paused, allows_early, is_recent, settings.has_secret),
            version_number=CURRENT,
        )

    def send(self, link: Link | None, message: Message, *, even_if_feigning: bool = False) -> None:
        """Send a message, unless the link is down or this node feigns failure (see empty_restart.py)."""
        if link is None or not link.connected or (self.view.feigns_failure and not even_if_feigning):
            return
        kind = message_type(message)
        if kind is not None:
            self.view.messages_sent[kind] += packet_count(message)
        link.pings += kind in _ANSWERED_BY_PONG
        self.effects.append(Send(link.id, message))

    def send_update(self, link: Link | None, owner: Node) -> None:
        """Pass the claim of `owner` on in an UPDATE.

        The slots that it has dropped are left out, because its epoch could beat that of their next owner.
        """
        claimed = without(owner.slot_bits, self.view.unclaimed_bits)
        self.send(link, Update(self.header(), owner.config_epoch, owner.id, bits_to_bitmap(claimed)))

    def broadcast(self, message: Message) -> None:
        """Send a message to every connected node that has completed its handshake."""
        for node in self.view.nodes.values():
            if node.link is not None and not node.handshake:
                self.send(node.link, message)

    def random_id(self) -> str:
        """A fresh 40-character node id."""
        return f"{self.rng.getrandbits(160):040x}"


@cache
def _with_flags(
    flags: MessageFlag, is_paused: bool, allows_early: bool, is_recent: bool, has_secret: bool
) -> MessageFlag:
    """Add the flags that describe this node to those of a message.

    PAUSED and EXT_DATA are Redis's. The others say that this node may be replaced as soon as it exits, is
    in sync, proves `cluster-secret` on its client port too, and tracks the age of each replica's data.
    Cached, because each operation on flags is several Python calls.
    """
    if is_paused:
        flags |= MessageFlag.PAUSED
    if allows_early:
        flags |= MessageFlag.REPLACE_EARLY
    if is_recent:
        flags |= MessageFlag.RECENT
    if has_secret:
        flags |= MessageFlag.PROVES_LINKS
    return flags | MessageFlag.EXT_DATA | MessageFlag.TRACKS_DATA_AGE


def _outline(view: ClusterView) -> dict[str, Outline]:
    """Copy the parts of the view whose changes CLUSTER EVENTS reports."""
    return {
        node.id: Outline(
            f"{node.ip}:{node.tcp_port or node.tls_port}" if node.ip else "",
            node.primary.id if node.primary is not None else "",
            node.config_epoch,
            node.slot_bits,
        )
        for node in view.nodes.values()
        if not node.handshake
    }


def name_of(node: Node) -> str:
    """Format a node for the log: its id, then its human-readable name in parentheses."""
    return f"{node.id} ({node.human_name})"
