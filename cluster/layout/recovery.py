"""Disaster recovery with `cluster-allow-data-loss`: the cluster abandons nodes that are evidently gone.

How it arises: a whole shard, a quorum of the voters or every node of a cache is replaced by empty nodes.
Or a durable shard has lost power, and waits for a replaced member that may have had newer writes.
Why it matters: no election can help, so the cluster would wait for ever. But a partitioned node may still
serve, and a timeout cannot tell it from a dead one. Acting on a timeout alone would cause a split brain.
The rule: recovery needs the same evidence as a bootstrap. A node *consents* if
- a working member answers at every address behind the seeds, and there are enough of them for the layout;
- each other node has timed out. If it has announced a hostname, a working member has that now. And another
  node answers at its address, unless the seeds list all working members, and so would list it too.
Once all working members consent, and name the same members, they do what an operator would. Replicas of
absent primaries take over, the absent nodes are forgotten, and spares claim the unassigned slots.
Why it ends: each step leaves fewer such replicas, absent nodes or such slots. The planner does the rest.
"""

from __future__ import annotations

from collections.abc import Collection
from hashlib import sha256
from itertools import islice

from shoal.cluster.effects import Level
from shoal.cluster.failover import successors
from shoal.cluster.layout import discovery, health, observer, statuses
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.hello import Phase
from shoal.cluster.layout.planning import placement
from shoal.cluster.layout.planning.inventory import Inventory
from shoal.cluster.layout.planning.steps import Action, Step
from shoal.cluster.layout.statuses import Statuses
from shoal.cluster.membership import forgetting
from shoal.cluster.settings import Seed
from shoal.cluster.slot_owners import epochs
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, slots_of
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.health import Health
from shoal.cluster.state.node import Node
from shoal.cluster.voters import fencing

# Observe


def is_wanted(context: LayoutContext) -> bool:
    """Whether this node allows data loss, and the working nodes lack a quorum or cannot serve all slots."""
    view = context.view
    if not context.settings.allows_data_loss or not view.is_self_managing:
        return False
    has_voters = view.is_majority_where(lambda node: node.is_working)
    has_acceptors = fencing.is_majority_where(view, lambda node: node.is_working)
    has_all_slots = sum(node.slot_bits for node in health.working_nodes(view)) == ALL_SLOTS
    return not (has_voters and has_acceptors and has_all_slots) or _has_blocked_shard(context)


def _has_blocked_shard(context: LayoutContext) -> bool:
    """Whether a durable shard has running nodes, but serves nothing until a lost one is forgotten."""
    peers = (statuses.current(context, node) for node in context.view.others())
    return statuses.awaits_lost_node(context) or any(peer and peer.awaits_lost_node for peer in peers)


def consent(context: LayoutContext, desired: DesiredState) -> str:
    """Return a digest of the working members if this node would abandon all others, else an empty string."""
    if not is_wanted(context) or context.health is not Health.OK:
        return ""
    working = health.working_nodes(context.view)
    working_ids = {node.id for node in working}
    listed_ids = _ids_behind_seeds(context, working)
    seeds_list_only_members = bool(listed_ids) and listed_ids <= working_ids
    has_enough_nodes = sum(not node.is_witness for node in working) >= desired.layout.nodes
    if not (seeds_list_only_members and has_enough_nodes):
        return ""
    working_names = {node.hostname for node in working}
    for node in context.view.nodes.values():
        has_lost_name = not node.hostname or node.hostname in working_names
        has_lost_address = node.noaddr or listed_ids == working_ids
        is_gone = node.has_timed_out and has_lost_name and has_lost_address
        if not (node.is_working or is_gone):
            return ""
    return sha256(" ".join(sorted(working_ids)).encode()).hexdigest()


def is_join_orphaned(context: LayoutContext, desired: DesiredState) -> bool:
    """Whether this node should stop joining a cluster, because no member is left to admit it.

    As long as it waits, the node is not empty, and so keeps the others from bootstrapping a new cluster.
    """
    if not context.settings.allows_data_loss or context.settings.layout_paused:
        return False
    phases = {peer.hello.phase for peer in discovery.peers(context).values()}
    has_enough_nodes = len(_ids_behind_seeds(context, ())) >= desired.layout.nodes
    return has_enough_nodes and phases <= {Phase.EMPTY, Phase.JOINING}


def _ids_behind_seeds(context: LayoutContext, working: Collection[Node]) -> set[str]:
    """Return the IDs of the nodes that the seeds resolve to. Empty unless all of them answer."""
    id_at = {Seed(node.ip, node.bus_port): node.id for node in working}
    id_at |= {address: peer.endpoint.id for address, peer in discovery.peers(context).items()}
    addresses = discovery.addresses(context)
    if discovery.unresolved(context) or addresses - id_at.keys():
        return set()
    return {id_at[address] for address in addresses}


# Plan


def next_step(context: LayoutContext, desired: DesiredState, known: Statuses) -> Step | None:
    """Return the next step of a recovery, if all working nodes consent: promote, then forget, then claim."""
    if not _is_unanimous(context, known):
        return None
    orphans = [node for node in known if node.primary is not None and node.primary not in known]
    if orphans:  # `may_lead` is false with `cluster-replica-no-failover`
        best = successors.best_without_election(context, [node for node in orphans if known[node].may_lead])
        return Step(Action.TAKE_OVER, best.id, best.shard_primary.id) if best else None
    if any(node.shard_primary.is_replica for node in known):
        return None  # a replica without a real primary may have the keys of the unassigned slots
    if _counts_on_absent_nodes(context, known):
        return Step(Action.FORGET_FAILED)
    unassigned = ALL_SLOTS & ~context.view.assigned_bits
    keys_may_exist = any(status.is_busy or status.has_stray_keys for status in known.values())
    if not unassigned or keys_may_exist:
        return None
    return _plan_claim(context, observer.observe(context, desired, known), unassigned)


def _is_unanimous(context: LayoutContext, known: Statuses) -> bool:
    """Whether all working nodes consent to go on with the same members."""
    own = known[context.myself].consent
    if not own:
        return False
    return all(node in known and known[node].consent == own for node in health.working_nodes(context.view))


def _counts_on_absent_nodes(context: LayoutContext, known: Statuses) -> bool:
    """Whether the view, the voters or the fencing table's acceptors wait for a node without a status."""
    view = context.view
    if fencing.why_no_majority(view) and not context.acceptor_change.is_forced:
        return True
    expected_ids = view.nodes.keys() | (view.voters.ids - view.forgotten_voters)
    return not expected_ids <= {node.id for node in known}


def _plan_claim(context: LayoutContext, inventory: Inventory, unassigned: int) -> Step | None:
    """Give unassigned slots to a spare for each missing shard, or else to the smallest shard.

    The spare need not be eligible: it cannot catch up with the shared state while the old voters count.
    """
    missing_shards = inventory.layout.shards - len(inventory.shards)
    if missing_shards > 0:
        zones = [shard.primary.zone for shard in inventory.shards]
        empty = [group.primary for group in inventory.groups if not group.slots]
        spares = [node for node in empty if not context.view.nodes[node.id].is_witness]
        if spares:
            spare = min(spares, key=lambda node: (not node.is_active, zones.count(node.zone)))
            share = max(unassigned.bit_count() // missing_shards, 1)
            return Step(Action.CLAIM, spare.id, slots=bits_of(islice(slots_of(unassigned), share)))
        if surplus := placement.surplus_replicas(inventory):
            return Step(Action.RELEASE, surplus[0].id)
    smallest = min(inventory.shards, key=lambda shard: shard.slot_count, default=None)
    return Step(Action.CLAIM, smallest.primary.id, slots=unassigned) if smallest else None


# Apply


def forget_failed_nodes(context: LayoutContext) -> None:
    """Remove all failed nodes from the cluster, accepting the loss of their data.

    This includes voters that are known only by ID, because they failed before this node joined.
    """
    view = context.view
    for node in view.others():
        if not node.is_working:
            forgetting.forget_node(context, node, context.settings.blacklist_ttl_s)
    view.forgotten_voters |= view.voters.ids - view.nodes.keys()
    context.acceptor_change.is_forced = True
    context.persist(fsync=True)


def claim(context: LayoutContext, slots: int) -> None:
    """Take slots whose keys are lost, under a new epoch that beats their former owner if it returns."""
    assert not slots & context.view.assigned_bits, "recovery takes no slot from a known owner"
    epochs.observe(context, context.view.fencing_table.epoch)
    epochs.set_own(context, epochs.next_epoch(context))
    context.view.assign(slots, context.myself)
    context.log(Level.WARNING, f"cluster-allow-data-loss: the keys of {slots.bit_count()} slots are lost.")
