"""`cluster-allow-data-loss`: the cluster goes on without nodes that are evidently gone.

How it arises: a whole shard, a majority of the voters or every node of a cache is replaced by empty nodes.
Why it matters: no election can help, so the cluster would wait for ever. But a node that is only cut off may
still serve, and a timeout cannot tell the two apart.
The rule: the evidence is that of a founding. A node *consents* if
- a working member answers at every address behind the seeds, and there are enough of them for the layout;
- each other node has timed out. If it has announced a name, a working member has that name now. And another
  node answers at its address, unless the seeds list all working members, and so would list it too.
Once all working members consent, and name the same members, they do what an operator would. Replicas of
absent primaries take over, the absent nodes are forgotten, and spares take the slots that are left.
Why it ends: each step leaves fewer such replicas, absent nodes or free slots. The planner does the rest.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from hashlib import sha256
from itertools import islice

from shoal.cluster.effects import Level
from shoal.cluster.layout import discovery, inventory
from shoal.cluster.layout.planning import placement
from shoal.cluster.membership import gossip
from shoal.cluster.settings import Seed
from shoal.cluster.slot_owners import epochs
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, slots_of
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.layout_status import Action, NodeStatus, Step
from shoal.cluster.state.seeking import Phase
from shoal.cluster.state.spec import Spec
from shoal.cluster.state.view import Node
from shoal.cluster.voters import keepers

# The evidence


def is_wanted(context: Context) -> bool:
    """Whether this node has the directive, and the working nodes lack some slots or a majority."""
    view = context.view
    if not context.settings.allows_data_loss or view.spec is None:
        return False
    working = {node for node in view.nodes.values() if node.is_working}
    works = working.__contains__
    has_majority = view.is_majority_where(works) and keepers.is_majority_where(view, works)
    return not has_majority or sum(node.slot_bits for node in working) != ALL_SLOTS


def consent(context: Context, spec: Spec) -> str:
    """A digest of the members with which this node would go on, or an empty string."""
    if not is_wanted(context) or context.health is not Health.OK:
        return ""
    nodes = context.view.nodes.values()
    working = [node for node in nodes if node.is_working]
    ids, names = {node.id for node in working}, {"", *(node.hostname for node in working)}
    listed = _behind_seeds(context, working)
    if not listed or listed - ids or sum(not node.is_witness for node in working) < spec.layout.nodes:
        return ""
    for node in nodes:
        is_gone = node.has_timed_out and node.hostname in names and (node.noaddr or listed == ids)
        if not (node.is_working or is_gone):
            return ""
    return sha256(" ".join(sorted(ids)).encode()).hexdigest()


def is_join_orphaned(context: Context, spec: Spec) -> bool:
    """Whether the last member went before it could admit this node, which now holds up a founding."""
    if not context.settings.allows_data_loss or context.settings.layout_paused:
        return False
    standings = {peer.hello.phase for peer in discovery.peers(context).values()}
    is_enough = len(_behind_seeds(context, ())) >= spec.layout.nodes
    return is_enough and standings <= {Phase.EMPTY, Phase.JOINING}


def _behind_seeds(context: Context, working: Collection[Node]) -> set[str]:
    """The ids of the nodes that the seeds lead to. Empty unless all of them answer."""
    answers = {Seed(node.ip, node.bus_port): node.id for node in working}
    answers |= {address: peer.endpoint.id for address, peer in discovery.peers(context).items()}
    addresses = discovery.addresses(context)
    if discovery.unresolved(context) or addresses - answers.keys():
        return set()
    return {answers[address] for address in addresses}


# The next step


def next_step(context: Context, spec: Spec, known: Mapping[Node, NodeStatus]) -> Step | None:
    view, own = context.view, known[context.myself].consent
    working = [node for node in view.nodes.values() if node.is_working]
    if not own or any(node not in known or known[node].consent != own for node in working):
        return None
    if orphans := [node for node in known if node.primary is not None and node.primary not in known]:
        return _promote(context, [node for node in orphans if known[node].may_lead])
    if any(node.shard_primary.is_replica for node in known):
        return None  # it may have the keys of the free slots
    needs_force = keepers.why_no_majority(view) and not context.keeper_change.is_forced
    if needs_force or (view.nodes.keys() | view.voters.ids - view.forgotten_voters) - {n.id for n in known}:
        return Step(Action.FORGET_FAILED)
    free = ALL_SLOTS & ~view.assigned_bits
    if not free or any(status.is_busy or status.has_stray_keys for status in known.values()):
        return None
    return _place(context, inventory.of(context, spec, known), free)


def _promote(context: Context, orphans: Collection[Node]) -> Step | None:
    def rank(node: Node) -> tuple[int, str]:
        return context.reported_offset if node.is_myself else node.replication_offset, node.id

    best = max(orphans, key=rank, default=None)
    return Step(Action.TAKE_OVER, best.id, best.shard_primary.id) if best else None


def _place(context: Context, seen: inventory.Inventory, free: int) -> Step | None:
    """A spare need not be fit: it cannot catch up with the shared state while the old voters count."""
    if (missing := seen.layout.shards - len(seen.shards)) > 0:
        zones = [shard.primary.status.zone for shard in seen.shards]
        empty = (group.primary for group in seen.groups if not group.slots)
        if spares := [node for node in empty if not context.view.nodes[node.id].is_witness]:
            spare = min(spares, key=lambda node: (not node.is_active, zones.count(node.status.zone)))
            share = islice(slots_of(free), max(free.bit_count() // missing, 1))
            return Step(Action.CLAIM, spare.id, slots=bits_of(share))
        if extras := placement.extras(seen):
            return Step(Action.RELEASE, extras[0].id)
    smallest = min(seen.shards, key=lambda shard: shard.slots.bit_count(), default=None)
    return Step(Action.CLAIM, smallest.primary.id, slots=free) if smallest else None


# Taking it


def forget_failed_nodes(context: Context) -> None:
    """A node that has joined late knows some voters only by their ids."""
    view = context.view
    for node in view.others():
        if not node.is_working:
            gossip.forget_node(context, node, context.settings.blacklist_ttl_s)
    view.forgotten_voters |= view.voters.ids - view.nodes.keys()
    context.keeper_change.is_forced = True
    context.persist(fsync=True)


def claim(context: Context, slots: int) -> None:
    """The new epoch beats the former owner, should that return."""
    epochs.observe(context, context.view.record.epoch)
    epochs.set_own(context, epochs.next_epoch(context))
    context.view.assign(slots, context.myself)
    context.log(Level.WARNING, f"cluster-allow-data-loss: the keys of {slots.bit_count()} slots are lost.")
