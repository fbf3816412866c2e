"""The settings of a run, and the faults that a seed selects. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from math import ceil
from random import Random

from shoal.cli.torture.options import PLANNED_OPERATIONS, FaultKind
from shoal.cli.torture.workload import spread_tags
from shoal.cluster.settings import Layout
from shoal.cluster.slots import key_slot


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The options of `shoal torture` that shape a round."""

    program: Sequence[str]
    directives: Sequence[str]
    primaries: int
    replicas: int
    node_timeout_ms: int
    self_managing: bool
    plain: bool
    durable: bool
    linearizable_reads: bool
    seconds: int
    interval: int
    faults: Sequence[FaultKind]
    clients: int
    rate: int
    wait: bool
    maxmemory: int
    """In bytes. 0 means that the nodes are not full."""

    @property
    def is_single_shard(self) -> bool:
        return self.primaries == 1

    @property
    def is_planned(self) -> bool:
        """Whether the round has planned operations, with their own schedule and workload."""
        return any(kind in PLANNED_OPERATIONS for kind in self.faults)

    @property
    def spares(self) -> int:
        """The number of nodes that wait outside the cluster until they are added."""
        return 2 if FaultKind.ADD_NODE in self.faults else 0

    @property
    def data_nodes(self) -> int:
        return self.primaries * (self.replicas + 1)

    @property
    def witnesses(self) -> int:
        """The number of witnesses that brings the cluster to the three voters that a failover needs."""
        return max(3 - self.data_nodes, 0)

    @property
    def layouts(self) -> list[Layout]:
        """The first layout, and those with one shard fewer. Its nodes become spares, or more replicas."""
        fewer = max(self.primaries - 1, 1)
        smaller = (Layout(fewer, replicas) for replicas in range(self.replicas, self.data_nodes // fewer))
        return [Layout(self.primaries, self.replicas), *smaller]

    @property
    def tags(self) -> list[bytes]:
        """The hash tags in use. Two clients compete for each."""
        return spread_tags(ceil(self.clients / 2))

    @property
    def pace(self) -> float:
        """The seconds between two requests of one client."""
        return self.clients / self.rate if self.rate else 0.0


@dataclass(frozen=True, slots=True)
class Fault:
    """A planned fault. It names a slot instead of a node, because the nodes change roles during a round."""

    kind: FaultKind
    slot: int
    seconds: float
    hits_replica: bool
    is_within_shard: bool
    """Whether a cut spares the node's links to other shards."""
    is_outbound: bool
    """The direction of a one-way cut."""
    choice: int
    """Selects one of several replicas, the target of a reshard, or a layout."""


def plan_faults(settings: Settings, seed: int) -> list[Fault]:
    """Return one fault per interval. Every kind occurs once before any kind repeats."""
    random = Random(f"faults {seed}")
    count = ceil(settings.seconds / settings.interval)
    slots = [key_slot(tag) for tag in settings.tags]
    kinds = (kind for _ in range(count) for kind in random.sample(settings.faults, len(settings.faults)))
    # Most faults are long enough for a failover. The short ones end before it or race with it.
    durations = [(0.6, 0.8), (0.6, 0.8), (0.6, 0.8), (0.0, 0.5)]
    return [
        Fault(
            kind,
            slot=random.choice(slots),
            seconds=settings.interval * random.uniform(*random.choice(durations)),
            hits_replica=random.random() < 0.2,
            is_within_shard=random.random() < 0.2,
            is_outbound=random.random() < 0.5,
            choice=random.getrandbits(16),
        )
        for kind in islice(kinds, count)
    ]
