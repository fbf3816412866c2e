"""Fills the empty seats of the shards, and gathers the nodes for a new one.

Only a spare takes a seat. If there is none, a replica that no shard needs becomes one first.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from shoal.cluster.layout.inventory import Group, Inventory, Member
from shoal.cluster.state.layout_status import Action, Step


def steps(inventory: Inventory, draining: Sequence[Group]) -> Iterator[Step | str]:
    """The shard with the fewest nodes comes first. One that is drained replaces only lost nodes."""
    size = 1 + inventory.layout.replicas
    counts = {shard: len(shard.active_members) for shard in inventory.groups if shard.has_data}
    counts |= {shard: 1 + len(shard.replicas) for shard in draining}
    for shard in sorted(counts, key=counts.__getitem__):
        able = sum(node.id not in inventory.unsaved for node in shard.replicas)
        if counts[shard] < size or able < inventory.durable_replicas:
            yield _fill_seat(inventory, shard) or f"the shard of {shard.primary.id} needs another node"
    if _wants_shard(inventory):
        group = next_shard(inventory)
        if (missing := size - _count_free_nodes(inventory)) > 0:
            yield f"a new shard needs {missing} more {'node' if missing == 1 else 'nodes'}"
        elif group is None:
            yield Step(Action.RELEASE, extras(inventory)[0].id)
        elif len(group.active_members) < size:
            yield _fill_seat(inventory, group) or f"the shard of {group.primary.id} needs another node"


def next_shard(inventory: Inventory) -> Group | None:
    """The group that gets slots next. One that has begun comes first, then a zone with few primaries."""
    zones = Counter(shard.primary.status.zone for shard in inventory.shards)

    def rank(group: Group) -> tuple[bool, int, int]:
        return not group.primary.status.is_busy, -len(group.active_members), zones[group.primary.status.zone]

    return min(_free_groups(inventory), key=rank, default=None) if _wants_shard(inventory) else None


def _wants_shard(inventory: Inventory) -> bool:
    return inventory.former_shards is not None and len(inventory.shards) < inventory.layout.shards


def _fill_seat(inventory: Inventory, group: Group) -> Step | str | None:
    """Returns None if there is no node for it."""
    if not group.primary.is_eligible:
        return f"{group.primary.id} {group.primary.status.why_ineligible}"
    if group.primary.status.working_replicas > len(group.others):
        return f"{group.primary.id} has a replica that this node has yet to hear from"
    for action, nodes in ((Action.REPLICATE, spares(inventory)), (Action.RELEASE, extras(inventory))):
        if candidates := [node for node in nodes if node not in group.members]:
            return Step(action, _choose(inventory, group, candidates).id, group.primary.id)
    return None


def _choose(inventory: Inventory, group: Group, candidates: Sequence[Member]) -> Member:
    """The zone that the group has least comes first, then the one that is hardest to place elsewhere.

    That is the zone with the most nodes among the candidates and in the shards that have an empty seat.
    """
    own = Counter(member.status.zone for member in group.active_members)
    crowd = Counter(node.status.zone for node in candidates)
    for shard in inventory.shards:
        if len(shard.active_members) <= inventory.layout.replicas:
            crowd.update(member.status.zone for member in shard.active_members)
    return min(candidates, key=lambda node: (own[node.status.zone], -crowd[node.status.zone]))


def _free_groups(inventory: Inventory) -> list[Group]:
    """The groups that have no data, or only that of their first import."""
    return [
        group
        for group in inventory.groups
        if not group.slots and group.primary.is_active and group.primary.is_eligible
        if group.primary.status.is_busy or not group.primary.status.has_stray_keys
    ]


def spares(inventory: Inventory) -> list[Member]:
    return [
        group.primary for group in _free_groups(inventory) if group.primary.is_idle and not group.replicas
    ]


def extras(inventory: Inventory) -> list[Member]:
    """The replicas of empty primaries, and those beyond the layout.

    Replicas with different inventories may each take themselves for the extra one. Their primary decides.

    A busy shard keeps its replicas, unless a durable one confirms nothing: a migration may wait for that.
    """
    nodes = [
        node
        for group in _free_groups(inventory)
        if group.primary.is_idle
        for node in group.active_members[1:]
    ]
    groups = (group for group in inventory.groups if group.has_data)
    is_urgent = any(len(group.replicas) < inventory.durable_replicas for group in groups)

    def is_free(node: Member) -> bool:
        return node.is_eligible if is_urgent else node.is_idle

    for shard in inventory.shards:
        if is_free(shard.primary) and shard.primary.is_active:
            beyond = _zone_by_zone(shard)[inventory.layout.replicas :]
            nodes += [node for node in beyond if node.status.may_move and not shard.relies_on(node)]
    return list(filter(is_free, nodes))


def _zone_by_zone(shard: Group) -> list[Member]:
    """The copies, with each zone's first node before any zone's second."""
    seen, turns = Counter([shard.primary.status.zone]), {}
    for node in shard.copies:
        turns[node] = seen[node.status.zone]
        seen[node.status.zone] += 1
    return sorted(turns, key=turns.__getitem__)


def _count_free_nodes(inventory: Inventory) -> int:
    """The replicas of an idle group are among the extras."""
    sizes = [1 if group.primary.is_idle else len(group.active_members) for group in _free_groups(inventory)]
    return sum(sizes) + len(extras(inventory))
