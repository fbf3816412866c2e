"""The shape and the directives of a cluster, drawn from the seed. Most keep their defaults."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import accumulate
from random import Random
from typing import Any

from shoal.cluster.slots import SLOT_COUNT

DEFAULT_SAVE_RULES = ((3600, 1), (300, 100), (60, 10000))
DEFAULT_SYNC_DELAY_SECONDS = 5
BUSY_SLOTS_PER_SHARD = 2


@dataclass(frozen=True)
class Options:
    replicas: tuple[int, ...]
    """For each shard."""
    slot_counts: tuple[int, ...]
    """The last shard has nearly all slots, so that a short reshard can drain any other."""
    node_timeout_ms: int
    tick_ms: int
    max_delay_ms: int
    disk_latency_ms: int
    is_durable: bool
    directives: dict[str, Any]

    @property
    def busy_slots(self) -> list[int]:
        """The slots that clients use."""
        firsts = accumulate(self.slot_counts[:-1], initial=0)
        return [first + at for first in firsts for at in range(BUSY_SLOTS_PER_SHARD)]


def draw_options(seed: int, *, is_durable: bool, may_have_aof: bool) -> Options:
    rng = Random(f"{seed} options")
    shards = rng.choice([3, 3, 3, 4])
    small_shards = [BUSY_SLOTS_PER_SHARD + rng.randint(0, 1) for _ in range(shards - 1)]
    replicas = [rng.choice([1, 1, 2] if is_durable else [0, 1, 1, 1, 2]) for _ in range(shards)]
    node_timeout_ms, tick_ms = rng.choice([(3000, 500), (8000, 1000), (15_000, 1000)])
    return Options(
        replicas=tuple(replicas),
        slot_counts=(*small_shards, SLOT_COUNT - sum(small_shards)),
        node_timeout_ms=node_timeout_ms,
        tick_ms=tick_ms,
        max_delay_ms=rng.choice([3, 3, 20]),
        disk_latency_ms=rng.choice([2, 20, 200]),
        is_durable=is_durable,
        directives={
            "cluster_node_timeout": node_timeout_ms,
            "cluster_durable_replicas": int(is_durable),
            "cluster_require_full_coverage": rng.random() < 0.6,
            "cluster_allow_replica_migration": rng.random() < 0.8,
            "repl_diskless_sync_delay": DEFAULT_SYNC_DELAY_SECONDS if rng.random() < 0.8 else 0,
            "shutdown_timeout": rng.choice([10, 10, 10, 1, 0]),
            **_draw_persistence(rng, may_have_aof=may_have_aof),
        },
    )


def _draw_persistence(rng: Random, *, may_have_aof: bool) -> dict[str, Any]:
    if may_have_aof and rng.random() < 0.6:
        return {"appendonly": True, "save": rng.choice([DEFAULT_SAVE_RULES, ()])}
    return {"appendonly": False, "save": DEFAULT_SAVE_RULES}
