"""Places replicas in under-replicated shards, and assembles the nodes of a new shard.

Only a spare, which is an empty primary without replicas, can become a replica. If there is none, a surplus
replica is first released from its shard, which makes it a spare.

Failed, stalled and leaving nodes are not active: they do not count towards the size of their shard.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.planning.inventory import Group, Inventory, Member, count_by_zone
from shoal.cluster.layout.planning.steps import Action, Obstacle, Step


def steps(inventory: Inventory, draining: Sequence[Group]) -> Iterator[Step | Obstacle]:
    """Plan the missing replicas of the existing shards, and then those of a new shard."""
    for shard in _under_replicated(inventory, draining):
        yield _add_replica(inventory, shard)
    if not _needs_new_shard(inventory):
        return
    group = next_shard(inventory)
    missing = inventory.shard_size - _count_free_nodes(inventory)
    if missing > 0:
        yield f"a new shard needs {missing} more {'node' if missing == 1 else 'nodes'}"
    elif group is None:
        yield Step(Action.RELEASE, surplus_replicas(inventory)[0].id)
    elif len(group.active_members) < inventory.shard_size:
        yield _add_replica(inventory, group)


def _under_replicated(inventory: Inventory, draining: Sequence[Group]) -> Iterator[Group]:
    """Yield the groups with data that need another replica: those below the minimum, then the smallest.

    So a last copy on a failing disk comes before all others.
    A draining shard replaces its lost and stalled nodes, but not its leaving ones.
    """
    sizes = {group: len(group.active_members) for group in inventory.groups if group.has_data}
    sizes |= {shard: len(shard.replicas) + (not shard.primary.is_stalled) for shard in draining}

    def rank(group: Group) -> tuple[bool, int, bool]:
        return not _is_below_minimum(inventory, group), sizes[group], group in draining

    for group in sorted(sizes, key=rank):
        if sizes[group] < inventory.shard_size:
            yield group


def _minimum_replicas(inventory: Inventory) -> int:
    """Return how many replicas a shard needs to receive slots and, in durable mode, to take writes."""
    return min(max(inventory.durable_replicas, 1), inventory.layout.replicas)


def _is_below_minimum(inventory: Inventory, group: Group) -> bool:
    return group.has_data and len(group.replicas) < _minimum_replicas(inventory)


def next_shard(inventory: Inventory) -> Group | None:
    """Choose the group that becomes the next shard, if the layout needs one.

    Prefer a group that is importing already, then the largest, then a zone with few primaries.
    """
    if not _needs_new_shard(inventory):
        return None
    primaries = count_by_zone(shard.primary for shard in inventory.shards)

    def rank(group: Group) -> tuple[bool, int, int]:
        return not group.primary.status.is_busy, -len(group.active_members), primaries[group.primary.zone]

    return min(_free_groups(inventory), key=rank, default=None)


def _needs_new_shard(inventory: Inventory) -> bool:
    return inventory.is_resharding and len(inventory.shards) < inventory.layout.shards


def _add_replica(inventory: Inventory, group: Group) -> Step | Obstacle:
    """Plan one more replica for the group: attach a spare, or else release a surplus replica elsewhere."""
    primary = group.primary
    asks_for_replica = bool(primary.status.stalled)
    if not (primary.is_eligible or asks_for_replica):
        return f"{primary.id} {primary.status.why_ineligible}"
    if _is_primary_at_fault(inventory, group):
        return f"no replica of {primary.id} makes progress, so check its client port and masterauth"
    if primary.status.working_replicas > len(group.others):
        return f"{primary.id} has a replica that this node has yet to hear from"
    if spare := _best_candidate(inventory, group, spares(inventory)):
        return Step(Action.REPLICATE, spare.id, primary.id)
    replica = _best_candidate(inventory, group, surplus_replicas(inventory)) or _borrow(inventory, group)
    if replica is not None:
        return Step(Action.RELEASE, replica.id, primary.id)
    return f"the shard of {primary.id} needs another node"


def _borrow(inventory: Inventory, group: Group) -> Member | None:
    """Choose a replica that its own shard should have, for a group that is below the minimum.

    How it arises: no node is free, and a shard loses its last replica while another has several.
    Why it matters: a durable shard then takes no write. It also blocks the drain that would free nodes.
    The rule: such a group may take any replica whose shard keeps the minimum in sync.
    Why it is safe: the replica is detached first, like a surplus one (see detach.py).
    Why it ends: the freed node goes to a group below the minimum, and no shard falls below it.
    """
    if not _is_below_minimum(inventory, group):
        return None
    return _best_candidate(inventory, group, surplus_replicas(inventory, keep=_minimum_replicas(inventory)))


def _is_primary_at_fault(inventory: Inventory, group: Group) -> bool:
    """Whether more replicas have stalled, with no fault of their own, than the layout has per shard.

    So a replacement has stalled too, and the group would use up all spares.
    """
    unexplained = [node for node in group.others if node.is_stalled and node.is_eligible]
    return len(unexplained) > inventory.layout.replicas


def _best_candidate(inventory: Inventory, group: Group, nodes: Sequence[Member]) -> Member | None:
    """Choose a node from outside the group, in the zone where the group has the fewest members.

    A tie goes to the zone that is hardest to place elsewhere: the one with the most nodes among the
    candidates and in the under-replicated shards. A node that cannot reach the primary would never act.
    """
    outsiders = (node for node in nodes if node not in group.members)
    candidates = [node for node in outsiders if group.primary.id not in node.status.unreachable]
    in_group = count_by_zone(group.active_members)
    contention = count_by_zone(candidates)
    for shard in inventory.shards:
        if len(shard.active_members) < inventory.shard_size:
            contention.update(member.zone for member in shard.active_members)
    return min(candidates, key=lambda node: (in_group[node.zone], -contention[node.zone]), default=None)


# Free nodes


def _free_groups(inventory: Inventory) -> list[Group]:
    """Return the usable groups that have no data, or only that of their first import."""
    return [
        group
        for group in inventory.groups
        if not group.slots and group.primary.is_active and group.primary.is_eligible
        if group.primary.status.is_busy or not group.primary.status.has_stray_keys
    ]


def spares(inventory: Inventory) -> list[Member]:
    """Return the idle primaries that have no slots, keys or replicas."""
    return [
        group.primary for group in _free_groups(inventory) if group.primary.is_idle and not group.replicas
    ]


def surplus_replicas(inventory: Inventory, keep: int | None = None) -> list[Member]:
    """Return the replicas that may be released: those of empty primaries, and those beyond the layout.

    With `keep`, each shard keeps only that many instead.

    With different inventories, two replicas may each take themselves for the surplus one. Their primary
    decides between them (see detach.py).

    A busy shard keeps its replicas, unless some durable shard lacks a write quorum. The migration that keeps
    it busy may be waiting for exactly that quorum.
    """
    lacks_write_quorum = any(
        group.has_data and len(group.replicas) < inventory.durable_replicas for group in inventory.groups
    )

    def is_available(node: Member) -> bool:
        return node.is_eligible if lacks_write_quorum else node.is_idle

    surplus: list[Member] = []
    for group in _free_groups(inventory):
        if group.primary.is_idle:
            surplus += group.active_members[1:]
    for group in inventory.groups:
        if group.primary.is_stalled and not group.has_data and not inventory.why_unsettled:
            surplus += group.active_members  # a new shard whose primary's disk has failed
    for shard in inventory.shards:
        if is_available(shard.primary) and shard.primary.is_active:
            extra = _copies_by_diversity(shard)[inventory.layout.replicas if keep is None else keep :]
            surplus += [node for node in extra if node.status.may_move and not shard.relies_on(node)]
    return [node for node in surplus if is_available(node)]


def _copies_by_diversity(shard: Group) -> list[Member]:
    """Sort the shard's in-sync replicas so that each zone's first node comes before any zone's second."""
    seen = count_by_zone([shard.primary])
    rank_in_zone = {}
    for node in shard.staying_in_sync:
        rank_in_zone[node] = seen[node.zone]
        seen[node.zone] += 1
    return sorted(rank_in_zone, key=lambda node: rank_in_zone[node])


def _count_free_nodes(inventory: Inventory) -> int:
    """Count the nodes that a new shard could use."""
    count = len(surplus_replicas(inventory))
    for group in _free_groups(inventory):
        # The replicas of an idle group are counted as surplus already.
        count += 1 if group.primary.is_idle else len(group.active_members)
    return count
