"""Restores the spread over the zones: that of each shard's nodes, and that of the primaries.

How it arises: failovers move the primaries, and an empty seat goes to whichever spare comes first.
Why it matters: the loss of one zone could take all nodes of a shard, or half of the primaries.
The rule:
- A spare joins a shard that has two more nodes in another zone than in the spare's. One of those is then an
  extra replica. If no spare is in the right zone, one first relieves a replica that is.
- The last spare does so before it takes the last empty seat, because afterwards no copy is to spare.
- Without a spare, a shard lets a replica go first, but only if it can do without that copy.
- While a zone has half of the primaries, they hand over towards a zone that has at least two fewer.
Why it ends: no exchange makes a shard less even. Each step follows a shortest path to one that makes a shard,
or the primaries, more even.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from shoal.cluster.layout.inventory import Group, Inventory, Member
from shoal.cluster.layout.planning import placement
from shoal.cluster.state.layout_status import Action, Step
from shoal.cluster.voters.selection import MIN_VOTERS

Targets = dict[str, Group]
"""For each zone, the shard that a spare from there should join. The shortest paths come first."""


def _zones(members: Iterable[Member]) -> Counter[str]:
    return Counter(member.status.zone for member in members)


def _is_at_rest(inventory: Inventory) -> bool:
    return inventory.former_shards is None and not inventory.why_unsettled


# Replicas


def replica_steps(inventory: Inventory) -> Iterator[Step]:
    size = 1 + inventory.layout.replicas
    if size == 1 or not _is_at_rest(inventory):
        return
    short = [shard for shard in inventory.shards if len(shard.active_members) < size]
    full = [shard for shard in inventory.shards if len(shard.active_members) >= size and _is_steady(shard)]
    spares = placement.spares(inventory)
    free_count = len(spares) + sum(max(len(shard.active_members) - size, 0) for shard in inventory.shards)
    if short and not (free_count == len(short) == 1 and _can_wait(inventory, short[0])):
        return
    free = spares + [
        node for shard in full if len(shard.active_members) > size for node in _releasable(shard)
    ]
    zones = sorted(_zones([*spares, *(node for shard in full for node in shard.active_members)]))
    cores = {shard: _core(shard, size) for shard in full}
    goals = [{zone: shard for shard, core in cores.items() for zone in _better_zones(core, zones)}]
    for shard in short:
        counts = _zones(shard.active_members)
        goals += [{zone: shard for zone in zones if counts[zone] == count} for count in range(size)]
    for goal in goals:
        for zone, shard in _with_detours(goal, cores, zones).items():
            for node in (node for node in free if node.status.zone == zone):
                yield Step(Action.REPLICATE if node in spares else Action.RELEASE, node.id, shard.primary.id)
                return
    for shard in full:
        if not free_count:
            yield from _begin_exchange(inventory, shard, cores, zones)
        elif len(shard.active_members) > size:
            yield from _thin_out(inventory, shard)


def _is_steady(shard: Group) -> bool:
    """A replica that loads its first copy is unfit, but we know its zone."""
    primary = shard.primary
    knows_all = primary.status.working_replicas <= len(shard.others) and "" not in _zones(
        shard.active_members
    )
    return primary.is_idle and primary.is_active and knows_all


def _can_wait(inventory: Inventory, shard: Group) -> bool:
    """Whether it lacks only one node, and takes writes without that."""
    lacks_one = len(shard.active_members) == inventory.layout.replicas
    return lacks_one and _is_steady(shard) and len(shard.replicas) >= inventory.durable_replicas


def _most_crowded(members: Sequence[Member]) -> list[Member]:
    """Of the replicas that may move, those whose zone has the most members. The primary is the first."""
    counts, movable = _zones(members), [node for node in members[1:] if node.status.may_move]
    most = max((counts[node.status.zone] for node in movable), default=0)
    return [node for node in movable if counts[node.status.zone] == most]


def _releasable(shard: Group) -> list[Member]:
    if shard.copies != shard.active_members[1:] or not all(node.is_idle for node in shard.copies):
        return []
    return [node for node in _most_crowded(shard.active_members) if not shard.relies_on(node)]


def _core(shard: Group, size: int) -> list[Member]:
    """The shard without its extra replicas."""
    members = shard.active_members
    while len(members) > size and (crowded := _most_crowded(members)):
        members.remove(crowded[-1])
    return members


def _better_zones(members: Sequence[Member], zones: Sequence[str]) -> list[str]:
    counts = _zones(members)
    most = max((counts[node.status.zone] for node in _most_crowded(members)), default=0)
    return [zone for zone in zones if counts[zone] + 1 < most] if most > 1 else []


def _with_detours(goal: Targets, cores: dict[Group, list[Member]], zones: Sequence[str]) -> Targets:
    """Adds the zones whose spare could relieve a replica from a wanted zone."""
    targets, queue = dict(goal), list(goal)
    for wanted in queue:
        for shard, core in cores.items() if len(targets) < len(zones) else ():
            if wanted in _zones(_most_crowded(core)):
                counts = _zones(core)
                found = [zone for zone in zones if zone not in targets and counts[zone] < counts[wanted]]
                targets |= dict.fromkeys(found, shard)
                queue.extend(found)
    return targets


def _begin_exchange(
    inventory: Inventory, shard: Group, cores: dict[Group, list[Member]], zones: Sequence[str]
) -> Iterator[Step]:
    """The replica's zone must have more of the shard than any other, so that no successor is worse."""
    needed = max(inventory.durable_replicas, 0 if inventory.allows_data_loss else 1)
    goal = dict.fromkeys(_better_zones(shard.active_members, zones), shard)
    if goal and len(shard.copies) > needed:
        others = {other: core for other, core in cores.items() if other is not shard}
        (zone, most), *rest = _zones(shard.active_members).most_common()
        if all(count < most for _, count in rest) and zone in _with_detours(goal, others, zones):
            yield from (Step(Action.RELEASE, n.id) for n in _releasable(shard) if n.status.zone == zone)


def _thin_out(inventory: Inventory, shard: Group) -> Iterator[Step]:
    """A zone that can confirm writes alone leaves no takeover quorum behind."""
    counts = _zones(shard.active_members)
    if len(counts) * inventory.durable_replicas > inventory.layout.replicas:
        for node in _releasable(shard):
            if counts[node.status.zone] > inventory.durable_replicas:
                yield Step(Action.RELEASE, node.id)


# Primaries


def primary_steps(inventory: Inventory) -> Iterator[Step]:
    """A path may lead through several zones. Its last handover comes first, and makes room for the next."""
    shards = inventory.shards
    nodes = [node for shard in shards for node in (shard.primary, *shard.replicas)]
    if min(len(shards), len(_zones(nodes))) < MIN_VOTERS or not _is_at_rest(inventory):
        return
    if not all(node.is_idle and node.is_active for node in nodes) or any(
        s.copies != s.replicas for s in shards
    ):
        return
    counts = _zones(shard.primary for shard in shards)
    queue = [zone for zone, count in counts.items() if 2 * count >= len(shards)]
    for zone in queue:
        for shard in (shard for shard in shards if shard.primary.status.zone == zone):
            for replica in sorted(shard.copies, key=lambda node: counts[node.status.zone]):
                if replica.status.may_lead and replica.status.zone not in queue:
                    if counts[replica.status.zone] + 1 < counts[queue[0]]:
                        yield Step(Action.SPREAD, shard.primary.id, replica.id)
                    queue.append(replica.status.zone)
