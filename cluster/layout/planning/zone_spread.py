"""Plans the steps that spread each shard's nodes, and the primaries, over the availability zones.

How it arises: failovers move the primaries, and a lost replica is replaced by whichever spare comes first.
Why it matters: the loss of one zone could take all nodes of a shard, or half of the primaries.
The rule:
- A spare joins a shard that has two more nodes in another zone than in the spare's. One of those is then a
  surplus replica. If no spare is in the right zone, one first *swaps* with a replica that is: it joins that
  replica's shard, which releases the replica as the next spare.
- The last spare does so before it fills the last vacancy, because afterwards no node is free to swap.
- Without a spare, a shard first releases a replica to become one, but only if it can do without that copy.
- While a zone has half of the primaries, they fail over towards a zone that has at least two fewer.
Why it ends: no swap makes a shard less even. Each step follows a shortest path to one that makes a shard,
or the primaries, more even.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeAlias

from shoal.cluster.layout.planning import placement
from shoal.cluster.layout.planning.inventory import Group, Inventory, Member, count_by_zone
from shoal.cluster.layout.planning.steps import Action, Step
from shoal.cluster.quorum import MIN_VOTERS, majority

Targets: TypeAlias = dict[str, Group]
"""For each zone, the shard that a spare from there should join. The shortest paths come first."""
Retained: TypeAlias = dict[Group, list[Member]]
"""For each shard that can swap, the members that it has without its surplus replicas."""


def _slots_are_stable(inventory: Inventory) -> bool:
    return not inventory.is_resharding and not inventory.why_unsettled


# Replicas


def replica_steps(inventory: Inventory) -> Iterator[Step]:
    """Plan the moves of replicas that spread each shard more evenly over the zones."""
    size = inventory.shard_size
    if size == 1 or not _slots_are_stable(inventory):
        return
    shards = inventory.shards
    spares = placement.spares(inventory)
    free_count = len(spares) + sum(max(len(shard.active_members) - size, 0) for shard in shards)
    undersized = [shard for shard in shards if len(shard.active_members) < size]
    if undersized and not _can_delay_repair(inventory, undersized, free_count):
        return

    complete = [shard for shard in shards if len(shard.active_members) >= size and _is_steady(shard)]
    oversized = [shard for shard in complete if len(shard.active_members) > size]
    free = spares + [node for shard in oversized for node in _releasable(shard)]
    placed = [node for shard in complete for node in shard.active_members]
    zones = sorted({node.zone for node in spares + placed})
    retained = {shard: _without_surplus(shard, size) for shard in complete}

    for goal in _goals(retained, undersized, zones, size):
        if step := _move_free_node(_extend_by_swaps(goal, retained, zones), free, spares):
            yield step
            return
    if free_count:
        for shard in oversized:
            yield from _break_up_single_zone_quorum(inventory, shard)
    else:
        for shard in complete:
            yield from _release_for_swap(inventory, shard, retained, zones)


def _can_delay_repair(inventory: Inventory, undersized: Sequence[Group], free_count: int) -> bool:
    """Whether one free node is left for one vacancy, in a shard that accepts writes while it waits."""
    if free_count != 1 or len(undersized) != 1:
        return False
    shard = undersized[0]
    lacks_one = len(shard.active_members) == inventory.shard_size - 1
    return lacks_one and _is_steady(shard) and len(shard.replicas) >= inventory.durable_replicas


def _is_steady(shard: Group) -> bool:
    """Whether the primary is idle and stays, and we know all members' zones. Replicas may be syncing."""
    primary = shard.primary
    knows_all_replicas = primary.status.working_replicas <= len(shard.others)
    knows_all_zones = all(node.zone for node in shard.active_members)
    return primary.is_idle and primary.is_active and knows_all_replicas and knows_all_zones


def _goals(
    retained: Retained, undersized: Sequence[Group], zones: Sequence[str], size: int
) -> Iterator[Targets]:
    """Yield the placements, best first: even out a shard, then fill a vacancy from its rarest zones."""
    yield {zone: shard for shard, members in retained.items() for zone in _better_zones(members, zones)}
    for shard in undersized:
        counts = count_by_zone(shard.active_members)
        for count in range(size):
            yield {zone: shard for zone in zones if counts[zone] == count}


def _move_free_node(targets: Targets, free: Sequence[Member], spares: Sequence[Member]) -> Step | None:
    """Send a free node to the first target that wants its zone. A replica has to be released first."""
    for zone, shard in targets.items():
        for node in free:
            if node.zone == zone:
                action = Action.REPLICATE if node in spares else Action.RELEASE
                return Step(action, node.id, shard.primary.id)
    return None


def _most_crowded(members: Sequence[Member]) -> list[Member]:
    """Return the movable replicas whose zone has the most members. `members[0]` is the primary."""
    counts = count_by_zone(members)
    movable = [node for node in members[1:] if node.status.may_move]
    most = max((counts[node.zone] for node in movable), default=0)
    return [node for node in movable if counts[node.zone] == most]


def _releasable(shard: Group) -> list[Member]:
    """Return the replicas in crowded zones that the shard could release. All must be in sync and idle."""
    all_in_sync = shard.staying_in_sync == shard.active_members[1:]
    if not all_in_sync or not all(node.is_idle for node in shard.staying_in_sync):
        return []
    return [node for node in _most_crowded(shard.active_members) if not shard.relies_on(node)]


def _without_surplus(shard: Group, size: int) -> list[Member]:
    """Return the members that remain if the shard shrinks to `size`, starting in its most crowded zones."""
    members = shard.active_members
    while len(members) > size and (crowded := _most_crowded(members)):
        members.remove(crowded[-1])
    return members


def _better_zones(members: Sequence[Member], zones: Sequence[str]) -> list[str]:
    """Return the zones with at least two members fewer than the most crowded one. A move there evens out."""
    counts = count_by_zone(members)
    most = max((counts[node.zone] for node in _most_crowded(members)), default=0)
    return [zone for zone in zones if counts[zone] + 1 < most] if most > 1 else []


def _extend_by_swaps(goal: Targets, retained: Retained, zones: Sequence[str]) -> Targets:
    """Add the zones whose spare could free a replica in a wanted zone, through one swap or several.

    This is a breadth-first search from the goal's zones. Its edges are the swaps that make no shard worse.
    """
    targets = dict(goal)
    queue = list(goal)
    for wanted in queue:
        if len(targets) >= len(zones):
            break
        for shard, members in retained.items():
            if any(node.zone == wanted for node in _most_crowded(members)):
                counts = count_by_zone(members)
                found = [zone for zone in zones if zone not in targets and counts[zone] < counts[wanted]]
                targets |= dict.fromkeys(found, shard)
                queue.extend(found)
    return targets


def _release_for_swap(
    inventory: Inventory, shard: Group, retained: Retained, zones: Sequence[str]
) -> Iterator[Step]:
    """Without a free node, release a replica of an uneven shard if swaps can bring back a better one."""
    min_copies = max(inventory.durable_replicas, 0 if inventory.allows_data_loss else 1)
    goal = dict.fromkeys(_better_zones(shard.active_members, zones), shard)
    if not goal or len(shard.staying_in_sync) <= min_copies:
        return
    (crowded_zone, most), *other_zones = count_by_zone(shard.active_members).most_common()
    if any(count == most for _, count in other_zones):
        return  # a replacement from that other zone would make the shard less even
    other_shards = {other: members for other, members in retained.items() if other is not shard}
    if crowded_zone in _extend_by_swaps(goal, other_shards, zones):
        yield from (Step(Action.RELEASE, node.id) for node in _releasable(shard) if node.zone == crowded_zone)


def _break_up_single_zone_quorum(inventory: Inventory, shard: Group) -> Iterator[Step]:
    """Release surplus replicas from a zone that holds a whole durable write quorum.

    If that zone failed, the other members could not be sure to have all writes, and none could take over.
    """
    counts = count_by_zone(shard.active_members)
    is_avoidable = len(counts) * inventory.durable_replicas >= inventory.shard_size
    if is_avoidable:
        for node in _releasable(shard):
            if counts[node.zone] > inventory.durable_replicas:
                yield Step(Action.RELEASE, node.id)


# Primaries


def primary_steps(inventory: Inventory) -> Iterator[Step]:
    """Plan manual failovers out of a zone whose loss would leave no majority of the primaries.

    A breadth-first search finds a chain of failovers to a zone with at least two primaries fewer. The last
    failover of the chain is planned first, and makes room for the one before it.
    """
    if not _can_move_primaries(inventory):
        return
    shards = inventory.shards
    counts = count_by_zone(shard.primary for shard in shards)
    queue = [zone for zone, count in counts.items() if len(shards) - count < majority(len(shards))]
    if not queue:
        return
    most = counts[queue[0]]
    for zone in queue:
        for shard in (shard for shard in shards if shard.primary.zone == zone):
            for replica in sorted(shard.staying_in_sync, key=lambda node: counts[node.zone]):
                if not replica.status.may_lead or replica.zone in queue:
                    continue
                if counts[replica.zone] + 1 < most:
                    yield Step(Action.SPREAD, shard.primary.id, replica.id)
                queue.append(replica.zone)


def _can_move_primaries(inventory: Inventory) -> bool:
    """Whether there are enough shards and zones to survive a zone's loss, and nothing else is changing."""
    shards = inventory.shards
    nodes = [node for shard in shards for node in (shard.primary, *shard.replicas)]
    return (
        len(shards) >= MIN_VOTERS
        and len(count_by_zone(nodes)) >= MIN_VOTERS
        and _slots_are_stable(inventory)
        and all(node.is_idle and node.is_active for node in nodes)
        and all(shard.staying_in_sync == shard.replicas for shard in shards)
    )
