"""The CLUSTER subcommands that change state. Each one validates its request before it changes anything."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from ipaddress import ip_address

from shoal.cluster.durable import missing_directive
from shoal.cluster.effects import RESTARTED_EMPTY, AnswerAdmin, Level
from shoal.cluster.events import (
    AddSlots,
    AdminRequest,
    BumpEpoch,
    DelSlots,
    Failover,
    FailoverMode,
    FlushSlots,
    Forget,
    Leave,
    Meet,
    ReplacePrimary,
    Replicate,
    Reset,
    SaveConfig,
    SetConfigEpoch,
    SetSlot,
    SetSlotImporting,
    SetSlotMigrating,
    SetSlotNode,
    SetSlotStable,
)
from shoal.cluster.failover import election, manual_failover
from shoal.cluster.health import cluster_state, copy_status, leader
from shoal.cluster.health.copy_status import Takeover
from shoal.cluster.layout import controller, join, rejoin
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import feigning, forgetting, links, removal
from shoal.cluster.replacement import newcomer
from shoal.cluster.sentinel import requested_failover
from shoal.cluster.slot_owners import epochs, handoffs, own_role, setslot
from shoal.cluster.slot_sets import ALL_SLOTS, ranges_to_bits, slots_of
from shoal.cluster.slots import slot_ranges
from shoal.cluster.state.context import AdminError, Context, Election
from shoal.cluster.state.drain_records import NO_DRAINS
from shoal.cluster.state.history import Kind
from shoal.cluster.state.names import bus_address
from shoal.cluster.state.node import Node
from shoal.cluster.state.variables import AfterReset
from shoal.cluster.voters import reconfiguration

BUS_PORT_OFFSET = 10000
_OK = AnswerAdmin()
_TAKEOVER = Failover(FailoverMode.TAKEOVER)


def handle(context: MachineContext, request: AdminRequest) -> AnswerAdmin:
    """Execute a request and return its reply. A refused request changes nothing.

    FORGET, BUMPEPOCH and FAILOVER TAKEOVER are how an operator repairs a cluster that has lost its majority.
    So they also allow replacing the lost acceptors of the fencing table.
    """
    try:
        if isinstance(request, ReplacePrimary):
            return requested_failover.begin(context, _known_node(context, request.node))
        text = _execute(context, request)
    except AdminError as refusal:
        return AnswerAdmin(f"ERR {refusal}", is_error=True)
    if isinstance(request, Forget | BumpEpoch) or request == _TAKEOVER:  # these override a lost quorum
        context.acceptor_change.is_forced = True
    if request == _TAKEOVER:
        context.takeover_ms = context.now_ms
    return _OK if text == _OK.text else AnswerAdmin(text)


def _execute(context: MachineContext, request: AdminRequest) -> str:
    # A primary that has restarted empty must leave its slots as they are, for the replica that takes over.
    if context.view.refuses_psync and isinstance(request, AddSlots | DelSlots | SetSlot):
        raise AdminError(RESTARTED_EMPTY)
    match request:
        case SetSlotMigrating() | SetSlotImporting() | SetSlotStable() | SetSlotNode():
            setslot.set_slot(context, request)
        case Meet():
            _meet(context, request)
        case Forget(node_id):
            _forget(context, node_id)
        case Leave(is_leaving):
            controller.set_leaving(context, is_leaving=is_leaving)
        case AddSlots(slots):
            _add_slots(context, slots)
        case DelSlots(slots):
            _delete_slots(context, slots)
        case FlushSlots():
            _flush_slots(context)
        case Replicate(node_id):
            _replicate(context, node_id)
        case Failover(mode):
            _failover(context, mode)
        case Reset(redirects=True):
            _decommission(context)
        case Reset(hard):
            _reset(context, hard=hard)
        case BumpEpoch():
            bumped = epochs.bump_without_consensus(context)
            return f"{'BUMPED' if bumped else 'STILL'} {context.myself.config_epoch}"
        case SetConfigEpoch(epoch):
            _set_config_epoch(context, epoch)
        case SaveConfig():
            context.persist(fsync=True)
    return "OK"


# Membership


def _meet(context: Context, request: Meet) -> None:
    bus_port = request.port + BUS_PORT_OFFSET if request.bus_port is None else request.bus_port
    try:
        ip = bus_address(str(ip_address(request.ip)))
    except ValueError:
        ip = ""
    if not links.start_handshake(context, ip, request.port, bus_port, meet=True):
        raise AdminError(f"Invalid node address specified: {request.ip}:{request.port}")


def _forget(context: MachineContext, node_id: str) -> None:
    """Forget a node. This succeeds for a recently forgotten node, since FORGET also spreads by gossip."""
    node = context.view.nodes.get(node_id)
    if node is None:
        if node_id in context.view.voters.ids:  # it was lost before we joined
            context.view.forgotten_voters |= {node_id}
            context.persist(fsync=True)
        elif not (
            forgetting.is_forgotten(context, node_id) or node_id in context.view.fencing_table.acceptors.ids
        ):
            raise AdminError(f"Unknown node {node_id}")
        return
    if node.is_myself:
        raise AdminError("I tried hard but I can't forget myself...")
    if node is context.myself.primary:
        raise AdminError("Can't forget my master!")
    if node is context.manual.replica:  # we would not follow it if it won
        raise AdminError("Can't forget a replica that is taking over from me")
    forgetting.forget_node(context, node, context.settings.blacklist_ttl_s)


def _replicate(context: MachineContext, node_id: str) -> None:
    me = context.myself
    node = _known_node(context, node_id)
    if node is me:
        raise AdminError("Can't replicate myself")
    if not node.is_primary:
        raise AdminError("I can only replicate a master, not a replica.")
    setslot.refuse_witness(me, node)
    if me.is_primary and (me.slot_count or not context.dataset.is_empty()):
        raise AdminError("To set a master the node must be empty and without assigned slots.")
    if me.is_primary:
        handoffs.refuse_if_migrating(context, ALL_SLOTS)
    if node is not me.primary:
        own_role.become_replica(context, node)


def _known_node(context: Context, node_id: str) -> Node:
    node = context.view.nodes.get(node_id)
    if node is None or node.handshake:
        raise AdminError(f"Unknown node {node_id}")
    return node


def _reset(context: MachineContext, *, hard: bool) -> None:
    """Leave the cluster and become a primary without slots.

    HARD also takes a new id and resets the epochs.
    """
    me = context.myself
    view = context.view
    if me.is_primary and not context.dataset.is_empty():
        raise AdminError("CLUSTER RESET can't be called with master nodes containing keys")
    if me.is_primary:
        handoffs.refuse_if_migrating(context, ALL_SLOTS)
    view.after_reset = _after_reset(context, hard=hard)
    own_role.leave_shard(context)
    if hard:
        me.shard_id = context.random_id()
    view.unassign(ALL_SLOTS)
    for node in view.others():
        links.forget(context, node)
    reconfiguration.reset(context)
    newcomer.reset(context)
    join.reset(context)
    view.former_cluster = None
    view.forgotten_nodes.clear()
    view.forgotten_until_ms.clear()
    context.forgotten_sent_to.clear()
    me.migrate_to = False
    feigning.reset(context)
    view.records.clear()
    view.drains = NO_DRAINS
    view.election_epochs.clear()
    leader.begin_new_shard(context)
    if hard:
        view.current_epoch = 0
        view.last_vote_epoch = 0
        me.config_epoch = 0
        view.rename(me, context.random_id())
        context.log(Level.NOTICE, f"Node hard reset, now I'm {me.id}")
    context.changed()
    context.persist(fsync=True)


def _after_reset(context: Context, *, hard: bool) -> AfterReset | None:
    """Decide whether this node may join a cluster by itself after its reset.

    In a single shard, it would look like a node that has lost its disk, and be invited back. With seeds, only
    HARD makes it like new, and not as the last step of CLUSTER LEAVE.
    """
    view = context.view
    settings = context.settings
    if settings.replaces_lost_nodes or (settings.seeds and (view.is_leaving or not hard)):
        return AfterReset.STAYS_OUT
    is_new = view.after_reset is None and not cluster_state.is_member(view)
    return None if is_new else AfterReset.MAY_JOIN


def _decommission(context: MachineContext) -> None:
    """Reset this node, but keep redirecting its clients, and join no cluster without an operator.

    The node takes a new ID. So the ban of CLUSTER FORGET does not stop an operator from adding it again, and
    a peer that has missed the removal cannot bring it back.
    """
    view = context.view
    if view.former_cluster is not None:
        return
    remaining = removal.remaining_cluster(view)
    former_self = removal.detached_copy(context.myself)
    _reset(context, hard=True)
    view.former_cluster = remaining
    view.forgotten_nodes.append(former_self)
    if context.settings.seeds:
        view.after_reset = AfterReset.STAYS_OUT


# Slots


def _add_slots(context: Context, slots: Iterable[int]) -> None:
    if context.myself.is_replica:
        raise AdminError("Please use ADDSLOTS only with masters.")
    setslot.refuse_witness(context.myself)
    bits = _distinct(slots)
    for slot in slots:
        if context.view.slot_owner[slot] is not None:
            raise AdminError(f"Slot {slot} is already busy")
    handoffs.refuse_if_migrating(context, bits)
    for slot in slots_of(bits & context.view.importing_bits):
        context.view.mark_importing(slot, None)
    context.view.assign(bits, context.myself)
    context.changed(announce=True)
    context.persist(fsync=True)


def _delete_slots(context: Context, slots: Iterable[int]) -> None:
    bits = _distinct(slots)
    for slot in slots:
        if context.view.slot_owner[slot] is None:
            raise AdminError(f"Slot {slot} is already unassigned")
    _release_slots(context, bits)


def _flush_slots(context: Context) -> None:
    if not context.dataset.is_empty():
        raise AdminError("DB must be empty to perform CLUSTER FLUSHSLOTS.")
    _release_slots(context, context.myself.slot_bits)


def _release_slots(context: Context, bits: int) -> None:
    """Leave slots without an owner. Raises AdminError if one is in an atomic migration."""
    handoffs.refuse_if_migrating(context, bits)
    context.view.unassign(bits)
    for slot in slots_of(bits & context.view.migrating_bits):
        context.view.mark_migrating(slot, None)
    context.changed(announce=True)
    context.persist(fsync=True)


def _distinct(slots: Iterable[int]) -> int:
    """Convert slots to a slot set. Raises AdminError for a duplicate."""
    listed = list(slots)
    bits = ranges_to_bits(slot_ranges(listed))  # much faster than `bits_of` for a long range
    if bits.bit_count() < len(listed):
        repeated = next(slot for slot, count in Counter(listed).items() if count > 1)
        raise AdminError(f"Slot {repeated} specified multiple times")
    return bits


# Epochs


def _set_config_epoch(context: Context, epoch: int) -> None:
    if epoch < 0:
        raise AdminError(f"Invalid config epoch specified: {epoch}")
    if len(context.view.nodes) > 1:
        raise AdminError(
            "The user can assign a config epoch only when the node does not know any other node."
        )
    if context.myself.config_epoch:
        raise AdminError("Node config epoch is already non-zero")
    epochs.observe(context, epoch)
    epochs.set_own(context, epoch)


# Failover


def _failover(context: LayoutContext, mode: FailoverMode) -> None:
    """Start CLUSTER FAILOVER on this replica, or raise AdminError."""
    primary = context.myself.primary
    if context.myself.is_primary:
        raise AdminError("You should send CLUSTER FAILOVER to a replica")
    if primary is None:
        raise AdminError("I'm a replica but my master is unknown to me")
    if context.lacks_durable_directive:
        raise AdminError(f"I can't take over: {missing_directive.LACKS_DIRECTIVE}")
    takeover = Takeover.WITHOUT_VOTES if mode is FailoverMode.TAKEOVER else Takeover.MANUAL
    if not copy_status.may_lead(context, takeover):
        raise AdminError("I don't have my master's data yet, please wait for the first synchronization")
    is_reachable = primary.connected and context.primary_link_up and not primary.fail
    if mode is FailoverMode.NORMAL and not is_reachable:
        raise AdminError("Master is down or failed, please use CLUSTER FAILOVER FORCE")
    if mode is FailoverMode.TAKEOVER:
        if rejoin.is_forgotten(context):  # with slots, it would stay out for ever
            raise AdminError("The cluster has forgotten me, please wait for cluster-blacklist-ttl")
        context.log(Level.WARNING, "Taking over the master (user request).")
        context.record_own(Kind.ELECTION, "received CLUSTER FAILOVER TAKEOVER")
        election.take_over(context, primary)
        return
    if mode is FailoverMode.FORCE:
        context.election = Election()  # the wait after a refused attempt would outlast this request
    manual_failover.request(context, force=mode is FailoverMode.FORCE)
