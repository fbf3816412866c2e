"""What the planner is asked, and how each command puts its question. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction

from shoal.cli.errors import CliError
from shoal.cli.topology.views import Topology
from shoal.cluster.plans import Move, apportion


@dataclass(frozen=True, slots=True)
class Request:
    """The shards that take part in a plan, by the IDs of their primaries, and what is known of the slots."""

    slots: Mapping[str, Sequence[int]]
    weights: Mapping[str, Fraction | int]
    """Each shard's share of the cost is in proportion to its weight. With 0, it gives away its slots."""
    threshold: float = 0
    """Nothing moves while every shard is within this many percent of its share."""
    fixed: Collection[int] = ()
    """The slots that stay where they are."""
    closed: Collection[str] = ()
    """The shards that take no slots."""
    is_exact: bool = False
    """Whether the weights are numbers of slots that must be met. The lowest slots then move first."""
    costs: Mapping[int, float] | None = None
    """What to even out, such as each slot's keys. None evens out the number of slots."""
    expected_cost: float = 0
    """The total that the costs may grow to. The greater it is, the more an empty slot counts."""
    sizes: Mapping[int, int] = field(default_factory=dict)
    """The bytes of each slot, if they were measured."""
    free: Mapping[str, float] = field(default_factory=dict)
    """The bytes that each shard with a memory limit can still take."""

    @property
    def is_drain(self) -> bool:
        """Whether a shard must give away all its slots."""
        return any(own and not self.weights[shard] for shard, own in self.slots.items())


def for_shares(
    view: Topology,
    weights: Mapping[str, Fraction | int],
    threshold: float,
    *,
    started: Sequence[Move] = (),
    only_drain: bool = False,
    closed: Collection[str] = (),
) -> Request:
    """Ask for weighted shares, as of the end of the moves that have `started`.

    With `only_drain`, slots leave only the shards of weight 0.
    """
    fixed = {slot: move.target for move in started for slot in move.slots}
    owners = {slot: node.id for node in view.primaries for slot in node.slots} | fixed
    slots: dict[str, list[int]] = {shard: [] for shard in weights}
    for slot, shard in owners.items():
        if shard in slots:
            slots[shard].append(slot)
            if only_drain and weights[shard]:
                fixed[slot] = shard
    return Request(slots, weights, threshold, fixed.keys(), closed)


def for_count(sources: Mapping[str, Sequence[int]], target: str, count: int) -> Request:
    """Ask for `count` slots, from the sources in proportion to their numbers of slots, as redis-cli does."""
    available = sum(map(len, sources.values()))
    if count > available:
        raise CliError(f"the sources have {available} slots, fewer than the {count} asked for; ask for less")
    if count <= 0:
        return for_slots({}, target, ())
    given = apportion(count, [len(own) for own in sources.values()])
    kept = {source: len(own) - share for (source, own), share in zip(sources.items(), given, strict=True)}
    return Request({**sources, target: ()}, {**kept, target: count}, closed=sources.keys(), is_exact=True)


def for_slots(owned: Mapping[str, Sequence[int]], target: str, wanted: Sequence[int]) -> Request:
    """Ask for exactly these slots to end on the target."""
    chosen = set(wanted)
    if missing := chosen.difference(*owned.values()):
        raise CliError(f"slot {min(missing)} has no owner among the sources; see shoal check")
    slots = {shard: sorted(chosen.intersection(own)) for shard, own in {target: (), **owned}.items()}
    return Request(slots, {shard: int(shard == target) for shard in slots})
