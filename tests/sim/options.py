"""The parameters of a run, drawn from its seed: cluster shape, timing and faults."""

from __future__ import annotations

from dataclasses import dataclass, fields
from random import Random

from tests.sim.data import Persistence


@dataclass(frozen=True, slots=True)
class Options:
    """Times are in virtual milliseconds.

    `faults` lists the enabled kinds of fault (see faults.py), and `admin` enables the operator. A replica
    applies the replication stream every `replication_ms`. A full sync takes at most `full_sync_ms`.

    `strict` expects more than Redis Cluster promises: that a key moved by MIGRATE survives a target that dies
    before its replicas have it.
    """

    primaries: int
    replicas: int
    spare: bool
    small_shard: bool
    node_timeout_ms: int
    manual_timeout_ms: int
    latency_ms: tuple[int, int]
    clock_skew_ms: int
    chaos_ms: int
    fault_every_ms: int
    faults: tuple[str, ...]
    admin: bool
    moves_replicas: bool
    persistence: Persistence
    replication_ms: int
    full_sync_ms: int
    validity_factor: int
    replica_migration: bool
    full_coverage: bool
    strict: bool = False

    def describe(self) -> str:
        return " ".join(f"{field.name}={getattr(self, field.name)!r}" for field in fields(self))


ALL_FAULTS = ("crash", "torn_step", "pause", "partition", "one_way", "heal", "reset", "slow")


def draw_options(seed: int) -> Options:
    """Three to nine nodes, any subset of the faults."""
    rng = Random(f"options {seed}")
    data = Random(f"data options {seed}")
    primaries = rng.choice([3, 3, 3, 4, 5])
    spare = rng.random() < 0.4
    faults = [fault for fault in ALL_FAULTS if rng.random() < 0.7]
    if not {"partition", "one_way"}.isdisjoint(faults) and "heal" not in faults:
        faults.append("heal")
    if data.random() < 0.3:
        faults.append("full_disk")
    node_timeout_ms = rng.choice([500, 800, 1000, 1500])
    return Options(
        primaries=primaries,
        replicas=rng.randint(0 if rng.random() < 0.1 else 2, min(9 - primaries - spare, 2 * primaries)),
        spare=spare,
        small_shard=data.random() < 0.3,
        node_timeout_ms=node_timeout_ms,
        manual_timeout_ms=node_timeout_ms * rng.choice([1, 2, 4]),
        latency_ms=rng.choice([(1, 3), (1, 30), (5, 120)]),
        clock_skew_ms=rng.choice([0, 0, 300]),
        chaos_ms=rng.randint(6_000, 14_000),
        fault_every_ms=rng.choice([300, 600, 1200]),
        faults=tuple(faults) or ("crash",),
        admin=rng.random() < 0.6,
        persistence=data.choice(list(Persistence)[1:]) if rng.random() < 0.75 else Persistence.NONE,
        replication_ms=data.choice([10, 40, 150]),
        full_sync_ms=data.choice([100, 1000, 5000]),
        validity_factor=rng.choice([0, 10]),
        replica_migration=rng.random() < 0.8,
        full_coverage=rng.random() < 0.8,
        moves_replicas=data.random() < 0.5,
    )
