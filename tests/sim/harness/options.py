"""The parameters of a run, drawn from its seed: cluster shape, directives, timing and faults."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from shoal.cluster.settings import Layout
from shoal.cluster.ticks import CRON_MS
from tests.sim.actors.filler import FULL_DIRECTIVES
from tests.sim.nodes.node import PORT

DEFAULT_SECONDS = 10
DURABLE_SHARE = 0.3
FULL_SHARE = 0.25
SMALL_SHARE = 0.25
EXTRA_SHARE = 0.1
LIVENESS_SHARE = 0.3
SINGLE_SHARE = 0.7
"""Of the clusters with one shard."""
LOSS_SHARE, STORY_SHARE = 0.5, 0.4
MIN_TIMEOUT_MS, MAX_TIMEOUT_MS = 500, 60_000
TICKS_PER_TIMEOUT = 4
FRESH_TICKS_PER_TIMEOUT = 10

FAULTS = (
    "kill",
    "power_failure",
    "torn_turn",
    "torn_save",
    "shard_outage",
    "shutdown",
    "pause",
    "partition",
    "isolation",
    "one_way_cut",
    "stalled_replication",
    "late_packets",
    "connection_reset",
    "proxy_restart",
    "slow_network",
    "full_disk",
    "slow_disk",
    "broken_nodes_conf",
)
"""Methods of `Faults`."""
OPERATIONS = ("fail_over", "reshard_by_key", "reshard_atomically", "move_replica", "reset_replica", "save")
"""Methods of `Operator`."""
STORIES: dict[str, Callable[[Options], int]] = {
    "blackout": lambda options: options.can_restart_whole,
    "late_majority": lambda options: 1,
    "crash_with_a_node_down": lambda options: (
        options.can_restart_whole * (4 if options.durable_replicas else 1)
    ),
    "late_news": lambda options: max(options.replicas) > 1,
    "broken_disk": lambda options: options.directives["appendonly"],
    "absent_replicas": lambda options: options.can_restart_whole,
    "old_snapshots": lambda options: 4 * (options.can_restart_whole and not options.directives["appendonly"]),
    "lost_folder": lambda options: 3 * (options.is_single_shard and not options.layout),
    "slow_replica": lambda options: (
        4 * ({Layout(2, 1), Layout(3, 1)} <= {*options.layouts} and options.replicas[0] > 1)
    ),
    "missed_changes": lambda options: "cluster_shared_state" in options.directives,
    "old_migration": lambda options: 3 * bool(options.layout and len(options.replicas) > 1),
    "old_volume": lambda options: (
        3 * bool(options.layout and options.durable_replicas and options.can_restart_whole)
    ),
    "old_nodes_first": lambda options: 4 * bool(options.layout and options.can_restart_whole),
}
"""Methods of `Stories`, each with its weight in a run. It is 0 if the story does not suit the run."""
GRAY_FAILURES: dict[str, Callable[[Options], int]] = {
    "broken_link": lambda options: 3,
    "broken_replication": lambda options: 3,
    "broken_bus": lambda options: 2,
    "full_disk": lambda options: 3 if options.has_files else 1,
    "hung_disk": lambda options: 3 if options.has_files else 1,
    "crash_loop": lambda options: 2,
}
"""Methods of `GrayFailure`, with weights like those of the stories."""
DISASTERS: dict[str, Callable[[Options], int]] = {
    "lost_shard": lambda options: len(options.replicas) > 1,
    "lost_volume": lambda options: 2 * options.directives["appendonly"],
}
"""Methods of `Disaster`."""
LASTING_FAULTS = GRAY_FAILURES | DISASTERS
LAYOUTS = tuple(Layout(*each) for each in [*[(1, 2), (2, 1), (3, 1)] * 3, (2, 2), (1, 3)])
ALL = frozenset(["durable", "layout", "shared", "plain", "migrations", "volumes", "impatient"])
SMALL_SHAPES = (
    *[(1, 0, False)] * 6,
    (2, 0, False),
    (2, 1, False),
    (2, 0, True),
    *[(3, 1, False)] * 2,
    (3, 1, True),
    *[(3, 0, True)] * 2,
)
"""The number of shards, how many of them start without slots, and whether one has only a few."""


@dataclass(frozen=True, slots=True)
class Options:
    """Times are in virtual milliseconds."""

    replicas: tuple[int, ...]
    """For each shard."""
    durable_replicas: int
    has_spare: bool
    has_small_shard: bool
    duration_ms: int
    node_timeout_ms: int
    max_delay_ms: int
    clock_skew_ms: int
    encodes_bus: bool
    fault_every_ms: int
    operation_every_ms: int
    faults: tuple[str, ...]
    operations: tuple[str, ...]
    directives: dict[str, Any]
    empty_shards: int = 0
    """How many of the last shards start without slots."""
    witnesses: int = 0
    spare_has_directive: bool = True
    """Whether the spare node has `cluster-replicas-vote` if the others do."""
    script_share: float = 0
    """The share of single writes that a script makes, without declaring the key."""
    workers: int = 0
    leaves_nodes_down: bool = False
    """Whether a minority stays down for a while after the faults."""
    story: str = ""
    lasting_fault: str = ""
    """That of the liveness phase, if the run has one."""
    ticks_per_timeout: int = TICKS_PER_TIMEOUT
    layouts: tuple[Layout, ...] = ()
    """Those that the operator chooses from."""
    spares: int = 0
    is_impatient: bool = False
    compacts_eagerly: bool = False
    """Whether the fencing table is compacted in each epoch. Few runs have enough migrations otherwise."""
    gossips_pong_times: bool = False
    """Whether the nodes ping and gossip as in a large cluster. No run has enough nodes for that otherwise."""
    counts_copies: bool = True
    """A planted bug may turn that off, to test a checker that would otherwise come too late."""
    changes_per_burst: float = 0.25
    """Of the shared state, if there is one."""

    @property
    def has_plain_port(self) -> bool:
        return "cluster_whole_databases" in self.directives

    @property
    def layout(self) -> Layout | None:
        """The first one. With it, the nodes start empty and found the cluster."""
        return self.directives.get("cluster_layout")

    @property
    def is_single_shard(self) -> bool:
        return self.directives["cluster_single_shard"]

    @property
    def has_files(self) -> bool:
        return bool(self.directives["appendonly"] or self.directives["save"])

    @property
    def can_restart_whole(self) -> bool:
        """Whether a whole shard may crash. With only snapshots, durable mode would lose writes."""
        return self.directives["appendonly"] if self.durable_replicas else self.has_files

    @property
    def is_small(self) -> bool:
        """Whether the cluster has one or two shards at times, and all nodes then vote."""
        return self.directives["cluster_replicas_vote"]

    @property
    def is_full(self) -> bool:
        """Whether the nodes are at `maxmemory`, and their send buffers can fill."""
        return "maxmemory" in self.directives

    @property
    def tick_ms(self) -> int:
        """The interval of the nodes' periodic work. At ten ticks a second, a long run would mostly idle."""
        return max(CRON_MS, self.node_timeout_ms // self.ticks_per_timeout)


def draw_options(
    seed: int, seconds: int = DEFAULT_SECONDS, features: Collection[str] = (), extra_share: float = 0
) -> Options:
    """`extra_share` is the chance of each feature from the layout on, unless `features` asks for it."""
    drawn = [name for name in ALL - {"durable"} if Random(f"has {name} {seed}").random() < extra_share]
    features = {*features, *drawn}
    options = _draw_large(seed, seconds, features)
    if (rng := Random(f"small {seed}")).random() < SMALL_SHARE or "small" in features:
        options = _make_small(options, rng)
    if "layout" in features:
        options = _add_layout(options, Random(f"layout {seed}"), most_shards=2 if "small" in features else 3)
    options = _add_extras(options, features, Random(f"extras {seed}"))
    options = replace(options, gossips_pong_times=Random(f"pong times {seed}").random() < extra_share)
    return _add_clients_and_ending(options, Random(f"ending {seed}"))


def _add_extras(options: Options, features: Collection[str], rng: Random) -> Options:
    faults, operations, directives = options.faults, options.operations, dict(options.directives)
    if "shared" in features:
        directives["cluster_shared_state"] = True
        if options.layout and rng.random() < 0.3:
            directives |= {"requirepass": "secret", "masterauth": "secret"}
    if "plain" in features:
        directives |= {"cluster_whole_databases": True, "cluster_databases": 2}
    if "migrations" in features and "reshard_atomically" not in operations:
        operations += ("reshard_atomically",)
    if "volumes" in features and options.has_files:
        faults += ("lost_files", "old_files") if options.durable_replicas else ("lost_files",)
    return replace(
        options,
        faults=faults,
        operations=operations,
        directives=directives,
        is_impatient="impatient" in features,
        compacts_eagerly="migrations" in features and rng.random() < 0.5,
    )


def _add_layout(options: Options, rng: Random, *, most_shards: int) -> Options:
    """The operator does nothing that `shoal fix` may have to finish."""
    layouts = [each for each in LAYOUTS if each.replicas >= options.durable_replicas]
    layout = rng.choice([each for each in layouts if each.shards <= most_shards])
    if options.is_full:  # the keys of a drained shard would not fit
        layouts = [each for each in layouts if each.shards == layout.shards]
    kept = [name for name in options.operations if name in ("fail_over", "reshard_atomically", "save")]
    wishes = [name for name in ("change_layout", "retire", "pause_planner") if rng.random() < 0.5]
    directives = {
        "cluster_layout": layout,
        "cluster_seeds": (f"shoal:{PORT}",),
        "cluster_secret": ("0123456789abcdef",),
        "cluster_ping_interval": options.node_timeout_ms,
        "cluster_replicas_vote": True,
        "cluster_allow_replica_migration": True,
    }
    return replace(
        options,
        replicas=(layout.replicas,) * layout.shards,
        layouts=tuple(layouts),
        spares=rng.choice([0, 0, 1, 1, 4 - layout.shards]),
        fault_every_ms=options.fault_every_ms * 4 // 3,  # the wishes bring faults of their own
        witnesses=0,
        has_spare=False,
        faults=(*options.faults, *["absence"] * rng.randint(0, 2), *["clone"] * rng.randint(0, 1)),
        operations=(*kept, *wishes),
        directives=options.directives | directives | {"cluster_allow_data_loss": rng.random() < 0.3},
    )


def with_story(options: Options, story: str) -> Options:
    return replace(options, story=story) if STORIES[story](options) else options


def with_lasting_fault(options: Options, seed: int, share: float, kind: str = "") -> Options:
    """Give a share of the seeds a liveness phase. With `kind`, each seed that it suits gets that fault."""
    if kind and LASTING_FAULTS[kind](options):
        return replace(options, lasting_fault=kind)
    rng = Random(f"lasting fault {seed}")
    (drawn,) = rng.choices(list(LASTING_FAULTS), [weigh(options) for weigh in LASTING_FAULTS.values()])
    return replace(options, lasting_fault=drawn) if rng.random() < share else options


def without_other_faults(options: Options) -> Options:
    """Leave only the liveness phase. Such a run can afford more ticks, which tightens its time limit."""
    return replace(
        options,
        duration_ms=0,
        operations=(),
        workers=0,
        leaves_nodes_down=False,
        story="",
        ticks_per_timeout=FRESH_TICKS_PER_TIMEOUT,
    )


def _add_clients_and_ending(options: Options, rng: Random) -> Options:
    directives = {
        "cluster_single_shard": len(options.replicas) == 1
        and rng.random() < SINGLE_SHARE
        and "change_layout" not in options.operations,
        "at_least_once_pops": rng.random() < 0.4,
    }
    options = replace(options, directives=options.directives | directives)
    if options.is_single_shard:
        options = replace(options, layouts=tuple(each for each in options.layouts if each.shards == 1))
    (story,) = rng.choices(list(STORIES), [weigh(options) for weigh in STORIES.values()])
    return replace(
        options,
        script_share=rng.choice([0, 0.1]),
        workers=2 if options.durable_replicas else int(rng.random() < 0.25),
        leaves_nodes_down=rng.random() < LOSS_SHARE,
        story=story if rng.random() < STORY_SHARE else "",
    )


def _make_small(options: Options, rng: Random) -> Options:
    """One or two shards. Some clusters can grow to three, and some start with a third that they lose."""
    copies = options.durable_replicas
    shards, empty, has_small_shard = rng.choice(SMALL_SHAPES)
    if shards == 1:
        replicas = [max(copies, 1) + rng.choice([0, 1, 1, 1, 2, 3 - copies])]
    else:
        replicas = [max(copies, 1) + (rng.random() < 0.3), max(copies, rng.random() < 0.7), copies][:shards]
    witnesses = int(shards + sum(replicas) < 3 or rng.random() < 0.25)
    resizes = ("grow", "shrink") * 3 if empty or has_small_shard else ()
    has_spare = options.has_spare or (shards == 1 and rng.random() < 0.3)
    switches = ("switch_voting",) * 2 * (rng.random() < 0.2)
    return replace(
        options,
        replicas=tuple(map(int, replicas)),
        empty_shards=empty,
        has_small_shard=has_small_shard,
        witnesses=witnesses,
        has_spare=has_spare,
        spare_has_directive=rng.random() < 0.5,
        operation_every_ms=options.operation_every_ms // (2 if resizes else 1),
        operations=(*options.operations, *resizes, *switches, *["change_spare"] * has_spare),
        directives=options.directives
        | {"cluster_replicas_vote": True, "cluster_allow_replica_migration": rng.random() < 0.4},
    )


def _draw_large(seed: int, seconds: int, features: Collection[str]) -> Options:
    """Each run has only some kinds of fault, so that rare combinations occur often in some runs."""
    rng = Random(f"options {seed}")
    copies = rng.choice([1, 1, 1, 1, 1, 2]) * (rng.random() < DURABLE_SHARE or "durable" in features)
    weights = (
        [3, 1, 0, 0] if "layout" in features else [4, 3, 2, 1]
    )  # its larger clusters cost more per timeout
    timeout_ms = min(
        max(seconds * 1000 // rng.choices([5, 8, 10, 20], weights)[0], MIN_TIMEOUT_MS), MAX_TIMEOUT_MS
    )
    if copies:
        replicas = [copies + rng.choice([0, 1, 1, 2]), copies + (rng.random() < 0.2), copies]
    else:
        replicas = [rng.choice([0, 1, 1, 1, 2]) for _ in range(3)]
        replicas += [rng.randint(0, 1) for _ in range(rng.choices([0, 1, 2], [8, 1, 1])[0])]
    has_operator, has_spare = rng.random() < 0.75, rng.random() < 0.3
    operations = [name for name in OPERATIONS if rng.random() < 0.6] + ["change_spare"] * has_spare
    return Options(
        replicas=tuple(replicas),
        durable_replicas=copies,
        has_spare=has_operator and has_spare,
        has_small_shard=rng.random() < 0.3,
        duration_ms=seconds * 1000,
        node_timeout_ms=timeout_ms,
        max_delay_ms=rng.choice([3, 3, 30, 100]),
        clock_skew_ms=rng.choice([0, 0, 300]),
        encodes_bus=rng.random() < 0.1,
        fault_every_ms=min(seconds * 1000 // rng.choice([6, 9, 12]), 2 * timeout_ms),
        operation_every_ms=min(seconds * 1000 // rng.choice([4, 8]), 4 * timeout_ms),
        faults=tuple(rng.sample(FAULTS, rng.randint(3, 10))),
        operations=tuple(operations) * has_operator,
        directives=_draw_directives(rng, timeout_ms, copies)
        | _draw_persistence(rng, timeout_ms)
        | {"cluster_durable_linearizable_reads": bool(copies) and rng.random() < 0.4}
        | (FULL_DIRECTIVES if rng.random() < FULL_SHARE or "full" in features else {}),
    )


def _draw_directives(rng: Random, timeout_ms: int, durable_replicas: int) -> dict[str, Any]:
    timeout_s = max(timeout_ms // 1000, 1)
    return {
        "cluster_durable_replicas": durable_replicas,
        "cluster_replicas_vote": False,
        "cluster_fast_failover": rng.choices(["auto", "yes", "no"], [5, 2, 3])[0],
        "cluster_node_timeout": timeout_ms,
        "cluster_ping_interval": rng.choice(
            [0, timeout_ms, timeout_ms, timeout_ms]
        ),  # pings dominate the cost
        "cluster_manual_failover_timeout": timeout_ms * rng.choice([1, 2, 4]) // 2,
        "cluster_replica_validity_factor": rng.choice([0, 10, 10]),
        "cluster_allow_replica_migration": rng.random() < 0.8,
        "cluster_require_full_coverage": rng.random() < 0.4,
        "cluster_blacklist_ttl": 3 * timeout_s,
        "repl_timeout": 4 * timeout_s,
        "repl_ping_replica_period": timeout_s,
        "repl_backlog_size": rng.choice([2000, 1 << 20, 1 << 20]),
        "repl_diskless_sync": rng.random() < 0.7,
        "repl_diskless_sync_delay": rng.choice([0, 0, min(timeout_s, 5)]),
        "rdb_del_sync_files": True,
        "shutdown_timeout": timeout_s,
        "shutdown_on_sigterm": rng.choice([(), ("failover",)]),
    }


def _draw_persistence(rng: Random, timeout_ms: int) -> dict[str, Any]:
    kind = rng.choice(["none", "rdb", "always", "always", "everysec", "no"])
    if kind in ("none", "rdb"):
        return {"appendonly": False, "save": ((3 * timeout_ms // 1000, 1),) if kind == "rdb" else ()}
    return {
        "appendonly": True,
        "appendfsync": kind,
        "aof_use_rdb_preamble": rng.random() < 0.7,
        "auto_aof_rewrite_min_size": rng.choice([8000, 1 << 20]),
    }
