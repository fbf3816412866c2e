"""The cluster state machine: an event and the time go in, an ordered list of effects comes out.

The machine does no I/O. Its driver (the server, the simulator or a test) passes in events and performs the
effects strictly in order (see effects.py). The same events, times and random numbers always produce the same
effects.

To drive it:

- Load the dataset, create the machine, then step `Tick`. The first step of any kind resumes replication and
  saves a new node's identity. The first `Tick` opens the links.
- Step `Tick` whenever `next_deadline()` is reached. Any step can bring it forward to `timer_deadline()`.
- If replication has progressed, step `ReplicationProgress` before the next tick or message.
- Before each tick, step `ReplicasObserved`, and `HealthChanged` if the node's health has changed.
- Step `WritesPaused` when `PauseWrites` has taken effect. Only then does the primary announce its final
  offset.
- At shutdown, step `Stopping`, save nodes.conf, and send a primary's `last_record()` to all nodes.
- Step `WriteRequested` when a command may write while the node `holds_writes`.
- Take `now_ms` from a monotonic clock, because all timeouts use it. `unix_ms` is the wall clock, used only
  for the timestamps that other nodes and clients see.
"""

from __future__ import annotations

from random import Random
from typing import Final

from shoal.cluster import admin, packets, quiescence
from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.dispatch import apply_settings, dispatch
from shoal.cluster.durable import terms
from shoal.cluster.effects import Effect, Level, TopologyChanged
from shoal.cluster.events import (
    Event,
    MessageReceived,
    PublishToCluster,
    ReplicasObserved,
    ReplicationProgress,
    SetSlot,
    SetSlotImporting,
    SetSlotMigrating,
    SetSlotNode,
    SlotChangedByPrimary,
    Stopping,
    Tick,
)
from shoal.cluster.failover import (
    election,
    empty_restart,
    fast_failover,
    own_progress,
    reelection,
    saved_writes,
    shard_data,
    successors,
    volatile_nodes,
)
from shoal.cluster.health import (
    clean_stops,
    cluster_state,
    copy_status,
    leader,
    records,
    replica_progress,
    reports,
)
from shoal.cluster.layout import desired_states, discovery, join, readiness, rejoin
from shoal.cluster.layout.planning.steps import LayoutPlan
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import crash_loop, failure_detection, hostnames, links, pings, publishing
from shoal.cluster.sentinel import requested_failover
from shoal.cluster.settings import DEFAULT_PRIORITY, ClusterSettings, Dataset
from shoal.cluster.slot_owners import (
    drained_shards,
    handoffs,
    inherited_handoffs,
    open_slots,
    outdated_handoffs,
    own_role,
    releases,
    setslot,
)
from shoal.cluster.state.empty_waits import Wait
from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.health import HealthReport
from shoal.cluster.state.history import History
from shoal.cluster.state.node import Node
from shoal.cluster.state.saved import SavedConfig, restore_view, saved_config
from shoal.cluster.state.shards import own_shard
from shoal.cluster.state.stop_records import Restart
from shoal.cluster.state.term_state import TermState
from shoal.cluster.state.view import ClusterView
from shoal.cluster.ticks import Ticker
from shoal.cluster.voters import fencing


class ClusterMachine:
    """The cluster logic of one node. Callers may read `view` but must not change it.

    `saved` is the content of nodes.conf. With None, the node is new: it takes a random id and starts as a
    primary without slots. Raises ValueError if `saved` is inconsistent. `data_shard` is the shard id in the
    data files, if they have one.
    """

    def __init__(
        self,
        settings: ClusterSettings,
        rng: Random,
        dataset: Dataset,
        saved: SavedConfig | None,
        now_ms: int,
        data_shard: str = "",
        known_as: Node | None = None,
    ) -> None:
        """`known_as` has the IDs that clients were told during loading, in case nodes.conf lacks them."""
        view = restore_view(saved, now_ms) if saved is not None else _fresh_view(rng, now_ms, known_as)
        if not view.myself.shard_id:
            view.myself.shard_id = known_as.shard_id if known_as else f"{rng.getrandbits(160):040x}"
        inherited_handoffs.doubt_after_restart(view)
        self.view: Final = view
        """This node's view of the cluster. It is always the same object, so callers may keep a reference."""
        self._context = MachineContext(view, settings, rng, dataset)
        self._context.data_shard = data_shard
        self._fresh = saved is None
        self._started = False
        self._ticker = Ticker(self._context)
        apply_settings(self._context)

    # Reading

    @property
    def settings(self) -> ClusterSettings:
        return self._context.settings

    @property
    def history(self) -> History:
        """The history, up to the last step. The server adds notes of its own."""
        self._context.record_changes()
        return self._context.history

    @property
    def durable_state(self) -> TermState | None:
        """The state of durable mode, if it is on."""
        return self._context.durable_state

    @property
    def is_durable(self) -> bool:
        return self._context.durable_state is not None

    @property
    def reports_voters(self) -> bool:
        """Whether CLUSTER INFO names the voters."""
        return self._context.takes_part_in_voting

    @property
    def data_shard(self) -> str:
        """The shard id to record in a data file, or an empty string (see shard_data.py)."""
        return shard_data.current(self._context)

    @property
    def crash_looping_nodes(self) -> list[str]:
        return crash_loop.crash_looping_nodes(self._context)

    @property
    def has_shard_data(self) -> bool:
        """Whether the dataset belongs to this node's shard. A new replica's does not until it has synced."""
        return self._context.has_shard_data

    @property
    def has_outdated_copy(self) -> bool:
        """Whether this replica has its shard's data, but too old for an automatic failover."""
        context = self._context
        return self.has_shard_data and not copy_status.may_lead(
            context, copy_status.kind_of_election(context)
        )

    @property
    def has_resumed(self) -> bool:
        """Whether this primary has restarted with the dataset of a clean stop, and has yet to serve."""
        return self._context.startup.restart is Restart.CLEAN

    @property
    def empty_primary_wait(self) -> Wait:
        """What this primary waits for, while it refuses PSYNC."""
        return empty_restart.current_wait(self._context)

    @property
    def has_data_of_another_shard(self) -> bool:
        """Whether the dataset is known not to be this shard's. A guess from the keys does not count."""
        context = self._context
        return context.view.awaits_copy or (bool(context.data_shard) and not context.has_shard_data)

    @property
    def has_data_of_lost_shard(self) -> bool:
        return shard_data.is_of_lost_shard(self._context)

    @property
    def rejoin_obstacle(self) -> str:
        """Why this node has refused to replace a lost one, if it has."""
        return self._context.newcomer.obstacle

    @property
    def bootstrap_obstacle(self) -> str:
        """Why this node with `cluster-seeds` is not in a cluster yet, if anything is in the way."""
        return self._context.discovery.obstacle

    @property
    def rollout_obstacle(self) -> str:
        """Why a rolling update must wait for this node, or an empty string."""
        return readiness.why_not_ready(self._context)

    @property
    def is_forgotten(self) -> bool:
        """Whether the self-managing cluster has removed this node, for example during a long absence."""
        return rejoin.is_forgotten(self._context)

    @property
    def is_excluded_from_discovery(self) -> bool:
        """Whether this node neither bootstraps nor joins a cluster by itself."""
        return bool(discovery.why_excluded(self._context))

    @property
    def plan(self) -> LayoutPlan:
        """What this node expects to happen next for the layout."""
        return self._context.controller.plan

    @property
    def layout_warning(self) -> str:
        """The warning that draining a shard makes another evict keys, or an empty string."""
        return self._context.controller.warning

    def names_to_resolve(self, now_ms: int) -> set[str]:
        """The names that the driver should look up now."""
        names = hostnames.to_resolve(self.view, now_ms) if self.settings.resolve_hostnames else set()
        return names | {seed.host for seed in self.settings.seeds if join.needs_seeds(self._context)}

    def saved(self) -> SavedConfig:
        """The configuration to write for a `PersistConfig` effect."""
        return saved_config(self._context.view)

    def header(self) -> Header | None:
        """The header of this node's packets, or None while it feigns failure so that a replica takes over."""
        return None if self._context.view.feigns_failure else self._context.header()

    def last_record(self) -> Module | None:
        """The message with this shard's record, for a primary to send after `Stopping`."""
        return records.message_about(self._context, {self.view.myself.shard_id})

    def report_of(self, node: Node) -> HealthReport | None:
        """A node's last health report, if any. Only in a single shard do healthy nodes keep sending them."""
        return reports.of(self._context, node)

    def is_broken(self, node: Node) -> bool:
        """Whether a node of this shard has reported that it could not serve."""
        return reports.health_of(self._context, node).is_broken

    @property
    def stalled_replicas(self) -> frozenset[str]:
        """The IDs of this primary's replicas that make no progress (see replica_progress.py)."""
        return self._context.progress.stalled

    def priority_of(self, node: Node) -> int:
        """A replica's `replica-priority`, as far as it is known and applies."""
        report = self.report_of(node)
        if node.nofailover:
            return 0
        return DEFAULT_PRIORITY if report is None else report.priority

    def successor_for_shutdown(self, offsets: dict[str, int]) -> Node | None:
        """Choose the replica to take over, given the acknowledged offsets of those that are online, by ID."""
        return successors.best_for_shutdown(self._context, offsets)

    def why_no_quorum(self) -> str:
        """Why the reachable nodes are too few for a failover, or an empty string."""
        return successors.why_no_quorum(self._context, successors.reachable_nodes(self._context))

    def count_failure_reports(self, node: Node, now_ms: int) -> int:
        """How many failure reports about `node` have not expired."""
        return len(failure_detection.reporters_of(node, now_ms, self.settings.node_timeout_ms))

    def must_wait(self, request: SetSlot, now_ms: int) -> bool:
        """Whether SETSLOT must wait, because it would end an import on a primary that may have been replaced.

        The caller asks again later.
        """
        return setslot.must_wait(self._context, request, now_ms)

    @property
    def is_outside(self) -> bool:
        """Whether this node is meant for the cluster behind its seeds, and is not in it."""
        return cluster_state.is_outside(self.view, self.settings)

    @property
    def is_removed(self) -> bool:
        """Whether this node has left its cluster, and is in none since."""
        return cluster_state.is_removed(self.view, self.settings)

    @property
    def reaches_fencing_quorum(self) -> bool:
        """Whether a majority of the nodes that store the fencing table answers."""
        return not fencing.why_no_majority(self.view)

    @property
    def holds_writes(self) -> bool:
        """Whether a write must wait until this primary has opened its shard's record (see leader.py)."""
        return leader.holds_writes(self._context)

    @property
    def opening_since_ms(self) -> int | None:
        """Since when this primary has been trying to open its shard's record, if it is."""
        return self._context.tenure.requested_ms if leader.is_opening(self._context) else None

    @property
    def awaited_voters(self) -> list[Node]:
        """The voters for which a held write has been waiting."""
        return leader.awaited_voters(self._context)

    @property
    def possible_winners(self) -> list[Node]:
        """The silent nodes for which this one waits, because they may have replaced its shard's primary."""
        return leader.possible_winners(self._context)

    @property
    def needs_replica_at_once(self) -> bool:
        """Whether a failover that Redis would not have made has left this primary with the only copy."""
        return self._context.has_won_early and self._context.awaits_first_replica

    def is_snapshot_known(self, taken_ms: int, now_ms: int) -> bool:
        """Whether a fast failover would keep the writes of the snapshot that was taken at this time."""
        return saved_writes.is_snapshot_known(self._context, taken_ms, now_ms)

    def awaits_successor(self, successor: Node) -> bool:
        """Whether the voters and the acceptors have yet to follow this node's handover to `successor`."""
        return fencing.awaits_successor(self._context, successor)

    @property
    def hidden_slots(self) -> int:
        """The slots whose keys are here only as the copy of a migration."""
        return handoffs.hidden_slots(self.view)

    @property
    def awaited_replicas(self) -> list[Node]:
        """The replicas that must acknowledge each step of a migration."""
        return handoffs.awaited_replicas(self._context, own_shard(self.view))

    def primary_or_placeholder(self, ip: str, port: int) -> Node:
        """Our primary, or a node without an ID at this address if the view has lost it."""
        return self.view.myself.primary or Node("", ip=ip, tcp_port=port)

    def may_claim(self, handoff: Handoff) -> bool:
        """Whether this node may take the slots of a handoff now: as its target, or back from a lost one."""
        if handoff.is_export:
            return outdated_handoffs.is_latest(self._context, handoff)
        return outdated_handoffs.may_take_epoch(self._context, handoff)

    @property
    def is_quiescent(self) -> bool:
        """Whether no rule has periodic work, so that the driver may tick less often (see quiescence.py)."""
        return quiescence.is_quiescent(self._context)

    @property
    def has_own_work(self) -> bool:
        """Whether this node is in the middle of a protocol. This scans no other node."""
        return quiescence.has_own_work(self._context)

    def next_deadline(self, *, is_quiescent: bool = False) -> int:
        """When the next `Tick` is due. This scans all nodes."""
        return self._ticker.next_deadline(is_quiescent=is_quiescent)

    def timer_deadline(self) -> float:
        """The only deadline that a step can bring forward. This is cheap."""
        return self._ticker.timer_deadline()

    # Stepping

    def step(self, event: Event, now_ms: int, unix_ms: int | None = None) -> list[Effect]:
        """Handle one event and return its effects in order. `unix_ms` defaults to `now_ms`."""
        context = self._context
        context.view.unix_offset_ms = 0 if unix_ms is None else unix_ms - now_ms
        context.begin(now_ms)
        if not self._started:
            self._start()
        cluster_state.notice_suspension(context, self._ticker.last_cron_ms or now_ms)
        reply = None
        match event:
            case MessageReceived():
                packets.receive(context, event)
            case Tick():
                self._ticker.tick(event)
            case ReplicationProgress():
                own_progress.update(context, event)
            case Stopping():
                clean_stops.stop(context, is_in_script=event.is_in_script)
                return context.finish()
            case ReplicasObserved():
                replica_progress.observe(context, event)
                return context.finish()  # the tick that follows runs the other rules
            case SetSlotMigrating() | SetSlotImporting() | SetSlotNode() if context.myself.is_primary:
                return self._set_slot(event)
            case SlotChangedByPrimary(request):
                open_slots.receive_from_primary(context, request)
                self._emit_changes()
                return context.finish()  # it changes no owner, so it triggers no other rule
            case _:
                reply = dispatch(context, event)
        self._after_event()
        if reply is not None:
            context.emit(reply)
        return context.finish()

    def relay(self, event: PublishToCluster | MessageReceived, now_ms: int) -> list[Effect]:
        """`step` for a Pub/Sub message to forward, or one that `is_light_publish`. No rule has to run."""
        context = self._context
        context.begin(now_ms)
        if isinstance(event, PublishToCluster):
            publishing.forward(context, event)
        else:
            packets.receive(context, event)
        return context.finish()

    def _set_slot(self, request: SetSlot) -> list[Effect]:
        """Execute SETSLOT on a primary, skipping the other rules if possible.

        Resharding sends five of these per slot. Only a change of owner, or the first mark of a tenure, can
        trigger other rules.
        """
        context = self._context
        owners = self._context.view.slot_owner
        owner = owners[request.slot]
        reply = admin.handle(context, request)
        if owners[request.slot] is owner and not leader.holds_writes(context):
            self._emit_changes()
        else:
            self._after_event()
        context.emit(reply)
        return context.finish()

    def _after_event(self) -> None:
        """Apply the rules that any event can trigger, in four phases.

        Each phase reads what the earlier ones have changed. A rule that is triggered by a later one runs only
        after the next event. The numbered comments give the orders that matter.
        """
        context = self._context

        # 1. Failures and votes. A primary that is marked FAIL here is replaced in the same step.
        fast_failover.advance(context)

        # 2. Our role and our slots. A replica finds its primary before it runs for election, and a durable
        # term is settled for the role that the election leaves.
        if context.view.releases:
            releases.advance(context)
        if context.myself.is_replica:
            drained_shards.follow_next_primary(context)
            election.advance(context)
        else:
            reelection.advance(context)
        if context.durable_state is not None:
            terms.advance(context, context.durable_state)
            if context.durable_state is None:
                empty_restart.feign_failure_if_empty(context)  # it restarted without the directive
        empty_restart.advance(context)
        volatile_nodes.follow_role(context)
        own_role.follow_successor(context)
        if context.view.promoted_replicas:
            own_role.follow_promoted_replica(context)
        if context.view.keeps_lost_keys:
            drained_shards.discard_if_outdated(context)
        if context.view.handoffs:
            handoffs.advance(context)
            drained_shards.record_inherited_drain(context)

        # 3. What follows from the topology. `clean_stops` needs the new cluster state, and `leader` both.
        if context.settings.single_shard:
            requested_failover.advance(context)
        if context.topology_changed:
            fencing.follow_voters(context)
        shard_data.advance(context)
        cluster_state.update_state(context)
        clean_stops.advance(context)
        leader.advance(context)

        # 4. Announcements, which must show the outcome of all the rules above.
        pings.announce_changes(context)
        self._emit_changes()

    def _emit_changes(self) -> None:
        """Tell our replicas of this step's changes to open slots, and the server of those to the topology."""
        context = self._context
        open_slots.replicate(context)
        if context.topology_changed:
            context.emit(TopologyChanged())

    def _start(self) -> None:
        """Run the startup rules, before the first event."""
        context = self._context
        self._started = True
        if self._fresh:
            leader.begin_new_shard(context)
            context.persist(fsync=True)
        links.warn_of_announced_ip(context)
        links.warn_of_client_address(context)
        if context.settings.witness and not context.myself.is_witness:
            context.log(Level.WARNING, "cluster-witness is ignored while this node has slots or a primary.")
        desired_states.start(context)
        clean_stops.start(context)
        cluster_state.delay_start(context)
        volatile_nodes.start(context)
        empty_restart.start(context)
        if context.myself.primary is not None:
            context.has_shard_data = shard_data.is_loaded(context, context.myself.primary)
            links.follow(context, context.myself.primary)


def _fresh_view(rng: Random, now_ms: int, known_as: Node | None) -> ClusterView:
    node_id = known_as.id if known_as else f"{rng.getrandbits(160):040x}"
    return ClusterView(Node(node_id, created_ms=now_ms, is_myself=True, is_primary=True))
