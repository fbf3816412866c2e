"""Connects the cluster state machine to the server.

The machine does no I/O. It returns effects, which are queued with the server's own and performed at the end
of each turn of the event loop. The runtime performs those that need a socket or the disk, and passes the rest
to `apply`. So a change of role waits for nodes.conf to be saved, just as a message does.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import cache, partial

from shoal.cluster.effects import (
    AnswerAdmin,
    AnswerFailover,
    BecomePrimary,
    ClusterStateChanged,
    DeliverPublish,
    Effect,
    ExportSlots,
    FollowPrimary,
    LeaveCluster,
    PauseWrites,
    PrepareDiscard,
    ReconnectToPrimary,
    ReplicaLockedOut,
    ReplicateOpenSlots,
    ReportAbandonedCopy,
    ResetDataset,
    ResumeWrites,
    SaveSnapshot,
    TopologyChanged,
    TryLogin,
)
from shoal.cluster.events import (
    AdminRequest,
    BumpEpoch,
    DataLoaded,
    DatasetCopied,
    Event,
    Failover,
    HealthChanged,
    Leave,
    LossReported,
    MessageReceived,
    PublishToCluster,
    ReplicaLoading,
    Replicate,
    ReplicationProgress,
    Reset,
    SetConfigEpoch,
    SetSlot,
    SetSlotMigrating,
    SetSlotNode,
    SetSlotStable,
    SettingsChanged,
    SlotChangedByPrimary,
    SnapshotTaken,
    Tick,
    WriteRequested,
    WritesPaused,
)
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners.handoffs import hidden_slots, paused_slots
from shoal.cluster.state.context import message_type
from shoal.cluster.state.view import ClusterView
from shoal.node.resp.replies import OK, CommandError, Encodable, Reply, Status
from shoal.node.resp.writer import encode
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.clients.postponed import PostponedCommands
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.cluster.bus_traffic import BusTraffic
from shoal.node.server.cluster.home_slots import check_no_database_stays
from shoal.node.server.cluster.host_problems import HostProblems
from shoal.node.server.cluster.loading_replicas import LoadingReplicas
from shoal.node.server.cluster.outage import Outage
from shoal.node.server.cluster.replica_links import observe_replicas
from shoal.node.server.cluster.served_slots import ServedSlots
from shoal.node.server.cluster.settings import CLUSTER_DIRECTIVES, apply_config
from shoal.node.server.cluster.single_shard.sentinel_events import SentinelEvents
from shoal.node.server.cluster.single_shard.sentinel_failover import answer_failover
from shoal.node.server.cluster.single_shard.single_shard import SingleShard, check_slots_may_move
from shoal.node.server.cluster.slot_losses import SlotLosses, break_watches, is_ours
from shoal.node.server.cluster.slot_releases import SlotReleases
from shoal.node.server.cluster.trial_login import TrialLogin
from shoal.node.server.obligations import Obligations
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.persistence.rdb_state import save_soon
from shoal.node.server.replication import open_slot_encoding
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import ServerEffect
from shoal.node.server.writes.propagation import Propagation

NOT_SAVED = "ERR Nothing was changed: nodes.conf cannot be saved"
NEED_A_SAVE = (BumpEpoch, Failover, Leave, Replicate, Reset, SetConfigEpoch, SetSlotNode)
"""Requests that would have no effect, or only half of one, while nodes.conf cannot be saved."""
_VIEW_CHANGES = frozenset({TopologyChanged, ClusterStateChanged})


class ClusterMode:
    """The cluster side of a server."""

    traffic: Mapping[str, BusTraffic] = {"sent": BusTraffic(), "received": BusTraffic()}
    """These stay at 0. A runtime with sockets replaces them with the counters of its bus."""

    def __init__(
        self,
        context: ServerContext,
        machine: ClusterMachine,
        replication: Replication,
        propagation: Propagation,
        blocked_on_keys: BlockedOnKeys,
        postponed: PostponedCommands,
        pubsub: PubSub,
        health_check: Callable[[], HealthChanged],
        sentinel_pubsub: PubSub,
        aof: AofState,
        obligations: Obligations,
    ) -> None:
        self._context = context
        self.machine = machine
        self.view = machine.view
        self._replication = replication
        self.loading_replicas: LoadingReplicas | None = None
        """Set from the start until this node first serves."""
        self._propagation = propagation
        self._blocked_on_keys = blocked_on_keys
        self._postponed = postponed
        self._pubsub = pubsub
        self._obligations = obligations
        self.settings = machine.settings
        self.link_buffer_limit_exceeded = 0
        self.dropped_message_type: int | None = None
        """Incoming packets of this type are dropped (DEBUG DROP-CLUSTER-PACKET-FILTER)."""
        self.outage = Outage(context, machine.view, postponed)
        self._single_shard: SingleShard | None = None
        self._sentinel_events: list[SentinelEvents] = []
        if context.config.cluster_single_shard:  # first, because its hook may refuse a change
            self._start_single_shard(sentinel_pubsub)
        self._context.config.on_change(CLUSTER_DIRECTIVES, self._settings_changed)
        self.has_stepped = False
        """Whether the machine has handled an event since the runtime last read its deadline."""
        self.view_version = 0
        """Grows with each step of the machine. What was derived from the view holds until it changes."""
        self._cached_replies: dict[Hashable, Reply] = {}
        self.save_error = ""
        """Why nodes.conf could not be saved the last time."""
        self.awaits_fsync = False
        """Whether a change of the handoffs is not durable yet. The runtime sets it."""
        self.save_now: Callable[[], str] = lambda: ""
        """Saves nodes.conf and returns an error text, which is empty on success. The runtime sets it."""
        self.has_obsolete_files = False
        """Whether the data files still have the keys that CLUSTER RESET has deleted."""
        self._host_problems = HostProblems(context, aof)
        self._health_check = health_check
        self._health = HealthChanged()
        self._last_tick_ms = 0
        self._is_topology_stale = True
        self._has_held_writes = False
        self._progress: ReplicationProgress | None = None
        self._primary_id: str | None = None
        assert context.gates.served is not None
        self._served_slots = ServedSlots(context.gates.served)
        self._losses = SlotLosses()
        self.releases = SlotReleases(machine.view, blocked_on_keys.clients)
        self.hidden_slots = 0
        """The slot set whose keys are only the copy of a migration."""
        self.trial_login: TrialLogin | None = None
        """The server sets it."""
        self.take_layout_step: Callable[[ExportSlots | LeaveCluster], None] = lambda effect: None
        self.topology_watchers: list[Callable[[], None]] = []
        self.on_durable_mode_changed: Callable[[], None] = lambda: None
        self.on_promotion: Callable[[str | None], None] = lambda predecessor: None
        """Called with the ID of the primary that this node has replaced, or None if it may lack writes."""
        self._attach()

    def _attach(self) -> None:
        """Let the parts that were created earlier reach the machine, and set the flags for commands."""
        self._replication.psync_server.tell_cluster = self.step  # a PSYNC may show that a replica is ahead
        self._context.cluster = self.machine
        self.update_gates()

    def _start_single_shard(self, sentinel_pubsub: PubSub) -> None:
        """Create the parts that `cluster-single-shard` adds."""
        context = self._context
        self._single_shard = SingleShard(context, self.view, self._blocked_on_keys.clients, self.outage)
        self._sentinel_events = [
            SentinelEvents(context, self._pubsub, on_sentinel_port=False),
            SentinelEvents(context, sentinel_pubsub, on_sentinel_port=True),
        ]

    def data_loaded(self) -> None:
        """Report the slots that have keys to the machine, after the dataset is loaded at startup.

        A primary then takes those that are unassigned, and marks those of other nodes as importing.
        A replica that resumes from its snapshot also takes the snapshot's open slots. Those in nodes.conf may
        be older, and the replication stream will not repeat the difference. A primary propagates it instead.
        """
        self._replication.lost_writes.restore_report()  # so that INFO still shows the last discarded writes
        if self._replication.loaded_open_slots is not None:
            self.open_slots_copied(self._replication.loaded_open_slots)
        databases = self._context.keyspace.databases
        slots = tuple(sorted({slot for database in databases for slot in database.slots_in_use()}))
        # Also without keys: this runs the startup rules, by which an empty primary refuses PSYNC.
        self.step(DataLoaded(slots))
        self.update_gates()

    def cached_report(self, key: Hashable, build: Callable[[ClusterView], Reply]) -> Reply:
        """Return `build(view)`, encoded once per step. After a failover, all clients ask at once."""
        if key not in self._cached_replies:
            report = build(self.view)
            self._cached_replies[key] = Encodable(cache(partial(encode, report)))
        return self._cached_replies[key]

    def step(self, event: Event) -> None:
        """Pass an event to the machine and queue its effects. A tick also reports the server's state."""
        if self.dropped_message_type is not None and self._is_dropped(event):
            return
        if isinstance(event, Tick):
            self._tick(event)
            return
        if not isinstance(event, SlotChangedByPrimary):  # it needs no offset, and would cost two steps
            self.report_progress()
        self._context.effects += self._step(event)

    def _tick(self, event: Tick) -> None:
        """Report the server's state, pass the tick to the machine, and run our own periodic work."""
        # Note the data's shard ID in the AOF. This precedes the step, so that nodes.conf has a new ID first.
        self._replication.provenance.record_shard(self.machine.data_shard)
        self.report_progress()
        self._report_replicas()
        self._report_health()
        self._report_loss()
        self._wait_for_loading_replicas()
        self._context.effects += self._step(event)
        self.outage.update()
        lacks_record = self.view.drains.shard_ids.isdisjoint((self.view.myself.shard_id, *self.view.handoffs))
        if lacks_record and not self.view.withheld_handoffs:
            self._replication.last_copy.end_discard()
        self._host_problems.check(self.save_error)  # records disk errors and clock jumps for CLUSTER EVENTS
        # The machine may have asked whether a primary would let this node replicate.
        if self.trial_login is not None and (result := self.trial_login.poll()):
            self._context.effects += self._step(result)
        self._publish_sentinel_events()

    def _wait_for_loading_replicas(self) -> None:
        """After a restart, delay serving while a replica is still loading data that may be newer."""
        if self.loading_replicas is None:
            return
        may_yield = self._replication.may_lack_writes() or self._replication.stamps.may_yield
        may_wait = may_yield and not self.view.state_ok
        unheard = [
            node for node in self.view.myself.replicas if may_wait and not node.contact.data_received_ms
        ]
        if self.loading_replicas.ask(unheard):
            self._context.effects += self._step(ReplicaLoading())
        if self.view.state_ok:
            self.loading_replicas = None

    def _step(self, event: Event) -> list[Effect]:
        """Run one step of the machine, refresh what depends on its view, and return its effects."""
        self.has_stepped = True
        self._is_topology_stale = True
        self.view_version += 1
        self._cached_replies.clear()
        keyspace = self._context.keyspace
        was_durable = self.machine.is_durable
        effects = self.machine.step(event, keyspace.steady_ms, self._context.bus_ms)
        # These two are not queued: the keys are counted, and then deleted, before nodes.conf is saved.
        if effects and ReportAbandonedCopy in map(type, effects):
            report = next(effect for effect in effects if type(effect) is ReportAbandonedCopy)
            effects.remove(report)
            self._replication.lost_writes.report_abandoned_copy(was_primary=report.was_primary)
        if effects and ResetDataset in map(type, effects):
            effects.remove(ResetDataset())
            self._replication.discard_dataset()
            self.has_obsolete_files = True
        if was_durable != self.machine.is_durable:
            self.on_durable_mode_changed()
        if self.view.desired_state is not None and isinstance(event, (Tick, MessageReceived)):
            self._show_layout_in_force(self.view.desired_state.layout)
        if effects and not _VIEW_CHANGES.isdisjoint(map(type, effects)):
            self._apply_urgent_changes()
        return effects

    def _apply_urgent_changes(self) -> None:
        """Apply those changes of the view that cannot wait for the end of the turn."""
        self._context.gates.awaits_open_record |= self.machine.holds_writes
        self._losses.update(self.view)  # a later step of this turn could hide that a slot was lost
        if self._single_shard is not None:
            self._single_shard.update()
        self._served_slots.update_within_turn(self.view, self._context.gates.paused_slots)

    def _publish_sentinel_events(self) -> None:
        for events in self._sentinel_events:
            events.publish_changes()

    def _is_dropped(self, event: Event) -> bool:
        return isinstance(event, MessageReceived) and message_type(event.message) == self.dropped_message_type

    def report_progress(self) -> None:
        """Give the machine the current replication progress before its next event."""
        progress = self._replication.progress(self._primary_id)
        if progress != self._progress:
            self._progress = progress
            self._context.effects += self._step(progress)

    def _report_replicas(self) -> None:
        """Tell the machine how each replication link progresses, so that it can detect a stalled one."""
        stream = self._replication.stream
        event = observe_replicas(self.view.myself, stream, self._context.gates, self._last_tick_ms)
        self._last_tick_ms = self._context.keyspace.steady_ms
        self._context.effects += self._step(event)

    def _report_health(self) -> None:
        """Tell the machine if this node's health has changed, for example with a full disk."""
        if (health := self._health_check()) != self._health:
            self._health = health
            self._context.effects += self._step(health)

    def _report_loss(self) -> None:
        """Have the machine save a new report of discarded writes."""
        record = self._replication.lost_writes.last_report
        if record is not None and record != self.view.last_loss:
            self._context.effects += self._step(LossReported(record))

    def _settings_changed(self) -> None:
        apply_config(self._context.config, self.settings)
        self.step(SettingsChanged())

    def _show_layout_in_force(self, layout: Layout) -> None:
        """Copy the cluster's current layout to the directive, for CONFIG GET and CONFIG REWRITE."""
        config = self._context.config
        if config.cluster_layout not in (None, layout):
            config.cluster_layout = layout

    def request(self, request: AdminRequest) -> Reply:
        """Handle an operator's request. The reply is sent after all of its effects."""
        if self.save_error and isinstance(request, NEED_A_SAVE):
            raise CommandError(f"{NOT_SAVED}: {self.save_error}")
        if isinstance(request, SetSlotMigrating) and self.view.myself.is_primary:
            check_slots_may_move(self._context)
        if isinstance(request, SetSlotMigrating | SetSlotNode):
            check_no_database_stays(self._context, self.view, request)
        is_setslot_on_primary = isinstance(request, SetSlot) and self.view.myself.is_primary
        is_durable = self.machine.is_durable
        if not is_setslot_on_primary or is_durable:
            self.report_progress()  # SETSLOT needs no offset, and would cost two steps under load
        if isinstance(request, SetSlotMigrating) and is_durable:
            return self._open_durably(request)
        return self._execute(request)

    def _open_durably(self, request: SetSlotMigrating) -> Reply:
        """Mark a slot as migrating, and undo that if nodes.conf cannot be saved.

        A source that restarted without the mark would hide the keys on the target.
        """
        slot = request.slot
        former = self.view.migrating.get(slot)
        answer = self._execute(request)
        if error := self.save_now():
            self._execute(SetSlotStable(slot) if former is None else SetSlotMigrating(slot, former.id))
            raise CommandError(f"{NOT_SAVED}: {error}")
        return answer

    def _execute(self, request: AdminRequest) -> Reply:
        """Pass an admin request to the machine, queue its effects and return its reply."""
        answer: Reply = None
        for effect in self._step(request):
            if isinstance(effect, AnswerAdmin):
                answer = Status(effect.text.encode())
                if effect.is_error:
                    raise CommandError(effect.text)
            # Without a backlog, there is no replication stream that could carry the open slots.
            elif self._context.gates.has_backlog or not isinstance(effect, ReplicateOpenSlots):
                self._context.effects.append(effect)
        return answer

    def save(self) -> Reply:
        """Save nodes.conf now, for CLUSTER SAVECONFIG."""
        error = self.save_now()
        if error:
            raise CommandError(f"ERR error saving the cluster node config: {error}")
        return OK

    def publish(self, channel: bytes, message: bytes, *, sharded: bool) -> None:
        """Forward a message to all other nodes, or to those of this shard. Consecutive ones go together."""
        effects = self._context.effects
        last = effects[-1] if effects else None
        if type(last) is PublishToCluster and last.sharded == sharded and last.slot is None:
            last.messages.append((channel, message))
            return
        me = self.view.myself
        has_receivers = me.is_replica or (me.replicas if sharded else len(self.view.nodes) > 1)
        if has_receivers:
            effects.append(PublishToCluster([(channel, message)], sharded))

    def relay(self, event: PublishToCluster | MessageReceived) -> None:
        """A cheaper `step` for Pub/Sub. A message for a node without subscribers leaves no effect."""
        if self.dropped_message_type is not None and self._is_dropped(event):
            return
        effects = self.machine.relay(event, self._context.keyspace.steady_ms)
        if not (self._pubsub.has_listeners or self._pubsub.shard_channels):
            effects = [effect for effect in effects if not isinstance(effect, DeliverPublish)]
        self._context.effects += effects

    def apply(self, effect: ServerEffect) -> None:
        """Perform an effect that concerns the dataset or clients."""
        match effect:
            case DeliverPublish():
                self._pubsub.publish_all(effect.messages, sharded=effect.sharded)
            case PublishToCluster():
                self.relay(effect)
            case WriteRequested():
                self._has_held_writes = True
                self.step(effect)
            case TopologyChanged() | ClusterStateChanged():
                self._follow_topology()
            case BecomePrimary(has_all_writes):
                self._become_primary(has_all_writes)
            case FollowPrimary(node, host, port):
                self._follow_primary(node, host, port)
            case PrepareDiscard(drain, slots):
                self._replication.last_copy.prepare_discard(drain, slots)
            case ReconnectToPrimary():
                if (link := self._replication.primary_link) is not None and link.opened_ms is not None:
                    link.drop("reconnecting to rule out a restart of the primary")
            case SaveSnapshot():
                may_start = self._context.arbiter.may_start(DatasetJob.SCHEDULED_SAVE)
                if may_start or self._context.gates.is_primary:  # a replica asks again after the running save
                    save_soon(self._context, self._replication.rdb)
            case ReplicaLockedOut(node):
                self._obligations.locked_out.add(node)
            case TryLogin() if self.trial_login is not None:
                self.trial_login.begin(effect)
            case ExportSlots() | LeaveCluster():
                self.take_layout_step(effect)
            case ReplicateOpenSlots(requests):
                self._replicate(requests)
            case PauseWrites(until_ms):
                self._pause_writes(until_ms)
            case ResumeWrites():
                self._context.gates.pause.failover_is_pending = False
                self._context.gates.pause.failover_until_ms = 0
                self._blocked_on_keys.clients.resume_paused()
            case AnswerFailover(error):
                answer_failover(self._blocked_on_keys.clients, error)
            case _:
                raise AssertionError(f"unhandled effect {effect!r}")

    def _follow_primary(self, node_id: str, host: str, port: int) -> None:
        """Start replicating. A primary that was replaced while it was down resumes as a replica would."""
        replication = self._replication
        self._primary_id = node_id
        self.update_gates()  # paused clients resume before TopologyChanged, and may have reads queued
        open_slots = None if self.view.awaits_copy else replication.loaded_open_slots
        if open_slots is not None and replication.return_to_snapshot():
            self._context.published_handoffs = replication.loaded_handoffs
            self.open_slots_copied(open_slots)
        replication.follow_primary(host, port)

    def _become_primary(self, has_all_writes: bool) -> None:
        """Stop replicating, and pass the former primary's ID to `on_promotion` if no write is missing.

        With that ID, `doubt_log.py` keeps the former primary's record of unanswered MIGRATEs. Without it, the
        record may be outdated, and is dropped. In durable mode, a successor has every confirmed write.
        """
        predecessor = self._primary_id if has_all_writes or self.machine.is_durable else None
        self._primary_id = None
        self._replication.become_primary()
        self.on_promotion(predecessor)

    def _pause_writes(self, until_ms: int) -> None:
        """Pause for a manual failover, as far as the running migrations allow. Each tick asks again."""
        pause = self._context.gates.pause
        pause.failover_is_pending = self._obligations.owes_deletions  # MIGRATE has keys in flight
        if pause.failover_is_pending:
            return
        pause.failover_until_ms = until_ms
        if not self._obligations.owes_import_replies:  # the source of a MIGRATE must get its reply first
            self.step(WritesPaused(self._replication.progress().offset))

    def _follow_topology(self) -> None:
        """Update routing after a change of the view, and redirect or wake the clients that it affects."""
        if not self._is_topology_stale:
            return  # one update covers all steps of a turn, which may move thousands of slots
        self._is_topology_stale = False
        self.update_gates()
        if self._has_held_writes:
            self._has_held_writes = False
            self._blocked_on_keys.clients.resume_paused()  # each runs, gets an error or is held again
        self._losses.update(self.view)
        if self._losses.needs_scan:
            self._leave_lost_slots()
        self._postponed.retry_soon()  # the commands that wait for the end of an outage
        self.releases.end_waits()  # answers a SETSLOT NODE that has waited for the new owner's claim
        self._publish_sentinel_events()
        for watcher in self.topology_watchers:
            watcher()

    def _leave_lost_slots(self) -> None:
        """Redirect the blocked clients of slots that are not served here, and end their other ties."""
        if not self._context.gates.delays_clients:  # in a short outage they stay, until a later scan
            self._losses.needs_scan = False
            self._blocked_on_keys.redirect_clients()
        self._pubsub.leave_slots(partial(is_ours, self.view))
        break_watches(self._context.keyspace, self.view)

    def update_gates(self) -> None:
        """Copy the cluster state and the served slots to the flags that are checked before each command."""
        view = self.view
        gates = self._context.gates
        gates.cluster_ok = view.state_ok
        gates.awaits_open_record = self.machine.holds_writes
        self._replication.positions.cluster_changed()  # notes at once if this primary has begun to serve
        if view.handoffs or self.hidden_slots or gates.paused_slots:
            self._apply_handoffs()
        self._served_slots.update(view, gates.paused_slots, gates.exported_slots)
        if self._single_shard is not None:
            self._single_shard.update()

    def _apply_handoffs(self) -> None:
        """Pause the slots that an atomic migration is handing over, and hide its copies from clients.

        A copy is the target's keys before it owns the slots, or the source's afterwards.
        """
        gates = self._context.gates
        keyspace = self._context.keyspace
        paused = paused_slots(self.view)
        hidden = hidden_slots(self.view)
        if paused & ~gates.paused_slots:
            gates.handoff_deadline_ms = keyspace.steady_ms + self.settings.node_timeout_ms
        if (hidden, paused) != (self.hidden_slots, gates.paused_slots):
            self.hidden_slots = hidden
            gates.paused_slots = paused
            keyspace.hide_slots(hidden, paused)

    def _replicate(self, requests: Sequence[SetSlot]) -> None:
        """Propagate SETSLOT changes, unless a replica could not read them and durable mode is off.

        Nothing is sent during a manual failover, when the offset must not advance. No change is missed:
        SETSLOT is paused like a write, and replicas see changes from the bus themselves.
        """
        stream = self._replication.stream
        is_readable = self.machine.is_durable or all(
            replica.knows_open_slots or replica.wants_snapshot_only for replica in stream.attached
        )
        if not stream.is_recording or stream.is_frozen or not is_readable:
            return
        self._propagation.send_to_replicas([open_slot_encoding.command(request) for request in requests])

    def snapshot_taken(self) -> None:
        """Let the replicas know that our files reach the current offset."""
        if self.view.myself.replicas or self.view.myself.is_volatile:
            self.step(SnapshotTaken())

    def dataset_copied(self, *, is_related: bool) -> None:
        """Report a full sync, and note in the AOF which shard the data now belongs to.

        `is_related` is False if the old and the new dataset are known to have begun separately.
        """
        provenance = self._replication.provenance
        self.step(DatasetCopied(self._primary_id, is_related, provenance.recorded_shard))
        provenance.record_shard(self.machine.data_shard)

    def open_slots_copied(self, field: bytes) -> None:
        """Adopt the primary's migrating and importing slots from the snapshot of a full sync."""
        self.step(open_slot_encoding.parse(field))
