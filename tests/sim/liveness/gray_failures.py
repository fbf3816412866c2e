"""One gray failure strikes a healthy cluster, and stays until the cluster has coped with it.

What the cluster must do follows from its shape before the fault:

- With a layout and a spare, each outage ends within three node timeouts plus the sync. The shard gets its
  working replicas back.
- Otherwise, it must serve if it has its quorums without the faulty node.
- Otherwise it may stop, but the tools must say so. A layout then gets a spare, and must recover.

A cluster that has recovered must be stable: no write fails, and no node changes its role.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import TYPE_CHECKING

from tests.sim.checkers import Violation
from tests.sim.checkers.availability import SERVE_BASE_MS, SERVE_TIMEOUTS
from tests.sim.checkers.diagnosis import check_named
from tests.sim.liveness.probes import Probe, start_probes, stop_probes, unserved
from tests.sim.liveness.reports import choose_entry, require_reported
from tests.sim.nodes import gray_faults
from tests.sim.nodes.node import BUS_PORT, PORT, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

RECOVERY_TIMEOUTS = 3
SYNC_TICKS = 4
SYNC_DELAYS = 20
"""A full sync and the change of members take about this many ticks, and packets in sequence."""
STABLE_TIMEOUTS = (3, 3, 3, 3, 3, 10)
"""Mostly short, to save CPU time. The long one outlasts every ban and backoff."""
NOTICE_MS = 2000
"""With a node timeout, the time after which the tools must know of a fault."""
SPARE_SHARE = 0.8
START_DELAYS = 6
"""A process takes longer to start than a few round trips, so its peers find its port closed."""


class GrayFailure:
    """Each public method that takes a node is a kind of fault."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world = world
        self._rng = rng
        self._timeout_ms = world.options.node_timeout_ms
        self._repairs: list[gray_faults.Repair] = []
        self._probes: list[Probe] = []
        self._fault = ""
        self._link: set[Node] = set()
        """The ends of a broken link. A replica behind it does not work, even if it seems connected."""
        self._is_survivable = False
        """Whether the cluster must serve even without a spare."""
        self._keeps_its_role = False
        """A primary that allows no fast failover, and restarts in time, is not replaced, as in Redis."""

    def run(self, kind: str) -> None:
        world = self._world
        if world.options.layout and not self._spares() and self._rng.random() < SPARE_SHARE:
            world.add_machine().start()
            world.settle()
        has_spare = bool(world.options.layout and self._spares())
        self._probes = start_probes(world, self._rng)
        victim = self._strike(kind)
        if self._keeps_its_role:
            self._require_outage_reported()
        elif has_spare:
            self._require_recovery(limit_ms=RECOVERY_TIMEOUTS * self._timeout_ms + self._sync_ms())
        elif self._is_survivable:
            self._require_stability(needs_replicas=False)
        else:
            self._require_outage_reported()
            self._provide_spare()
        self._require_disk_reported(victim)
        world.note("the gray failure ends")
        world.clients.stop()
        for repair in self._repairs:
            repair()
        world.faults.kept_down.discard(victim)
        stop_probes(world, self._probes)

    def _strike(self, kind: str) -> Node:
        world = self._world
        members = world.operator.members
        owners = [world.owner_of(probe.slot) for probe in self._probes]
        replicas = [node for node in members if world.source_of(node) in owners]
        victim = self._rng.choice(self._rng.choice([owners, replicas, members]) or members)
        world.run(self._rng.randrange(self._timeout_ms // 2))
        world.clients.is_active = True
        world.clients.burst()
        world.run(self._rng.randint(0, 2 * world.options.max_delay_ms))
        self._fault = f"{kind} of {_describe(victim)}"
        getattr(self, kind)(victim)
        world.note(f"gray failure: {self._fault}")
        world.counts[f"lasting: {kind.replace('_', ' ')}"] += 1
        return victim

    # --- the faults --------------------------------------------------------------------------------

    def broken_link(self, node: Node, port: int | None = None) -> None:
        """Mostly between a primary and its replica. Both still reach all other nodes."""
        world = self._world
        others = [each for each in world.operator.members if each is not node]
        linked = [each for each in others if world.source_of(each) is node or world.source_of(node) is each]
        other = self._rng.choice(linked if linked and self._rng.random() < 0.8 else others)
        one_way = self._rng.random() < 0.4
        refuses = self._rng.random() < 0.4
        self._fault += f" to {_describe(other)} ({one_way=}, {refuses=})"
        self._is_survivable = (
            self._has_votes_without(node)
            and self._has_votes_without(other)
            and (other not in linked or self._has_copies_without(node))
        )
        if port != BUS_PORT and not (one_way and refuses):
            self._link = {node, other}
        self._repairs.append(gray_faults.break_link(node, other, port, one_way=one_way, refuses=refuses))

    def broken_replication(self, node: Node) -> None:
        self.broken_link(node, PORT)

    def broken_bus(self, node: Node) -> None:
        self.broken_link(node, BUS_PORT)

    def full_disk(self, node: Node) -> None:
        """With `appendfsync always`, the node exits at each write, and its supervisor restarts it."""
        self._disable(node, crashes=node.server.aof.syncs_always)
        self._world.faults.troubled_disks.add(node)
        node.storage.has_hard_links = self._rng.random() < 0.5
        self._repairs.append(gray_faults.fill_disk(node))
        self._repairs.append(gray_faults.supervise(node, down_ms=self._draw_downtime_ms()))

    def hung_disk(self, node: Node) -> None:
        """Often, the node has to save nodes.conf soon afterwards."""
        world = self._world
        self._disable(node, crashes=False)
        world.faults.troubled_disks.add(node)
        self._repairs.append(gray_faults.hang_disk(node))
        if self._rng.random() < 0.5:
            delay_ms = self._part_of_a_timeout(0, 1.5)
            world.scheduler.after(
                delay_ms, lambda: world.operator.scripts.send(node, "CLUSTER", "SAVECONFIG")
            )

    def crash_loop(self, node: Node) -> None:
        """The node is back before the node timeout, unless the network is very slow."""
        self._disable(node, crashes=True)
        up_ms = self._part_of_a_timeout(0.05, 0.6)
        down_ms = self._draw_downtime_ms()
        self._fault += f" ({up_ms=}, {down_ms=})"
        self._repairs.append(gray_faults.crash_in_a_loop(node, up_ms=up_ms, down_ms=down_ms))

    def _disable(self, node: Node, *, crashes: bool) -> None:
        self._world.faults.kept_down.add(node)
        is_awaited = node.view.myself.owns_slots and not node.cluster.settings.allows_early_replacement
        self._keeps_its_role = crashes and is_awaited
        self._is_survivable = self._has_votes_without(node) and self._has_copies_without(node)

    def _draw_downtime_ms(self) -> int:
        return max(self._part_of_a_timeout(0.1, 0.7), START_DELAYS * self._world.options.max_delay_ms)

    def _part_of_a_timeout(self, least: float, most: float) -> int:
        return int(self._rng.uniform(least, most) * self._timeout_ms)

    # --- what the cluster has ----------------------------------------------------------------------

    def _spares(self) -> list[Node]:
        selves = {node: node.view.myself for node in self._world.nodes}
        return [node for node, me in selves.items() if me.is_primary and not (me.owns_slots or me.replicas)]

    def _has_votes_without(self, node: Node) -> bool:
        return all(2 * len(group - {node.id}) > len(group) for group in node.view.voter_groups)

    def _has_copies_without(self, node: Node) -> bool:
        primary = node.view.myself.shard_primary
        return not primary.owns_slots or len(primary.replicas) > self._world.options.durable_replicas

    def _sync_ms(self) -> int:
        options = self._world.options
        delay_ms = (
            1000 * options.directives["repl_diskless_sync_delay"] * options.directives["repl_diskless_sync"]
        )
        return delay_ms + SYNC_TICKS * options.tick_ms + SYNC_DELAYS * options.max_delay_ms

    # --- what it must do ---------------------------------------------------------------------------

    def _require_recovery(self, limit_ms: int) -> None:
        self._require_stability(needs_replicas=True)
        worst = max(self._probes, key=lambda probe: probe.outage_ms)
        if worst.outage_ms > limit_ms:
            raise Violation(
                f"after the {self._fault}, slot {worst.slot} was not served for {worst.outage_ms} ms"
                f" despite a spare; the limit is {limit_ms} ms"
            )
        timeouts = worst.outage_ms // self._timeout_ms + 1
        self._world.counts[f"with a spare: under {timeouts} timeouts"] += 1

    def _require_stability(self, *, needs_replicas: bool) -> None:
        """Run until all writes have succeeded, and no role has changed, for several node timeouts."""
        world = self._world
        stable_ms = max(self._rng.choice(STABLE_TIMEOUTS) * self._timeout_ms, NOTICE_MS)
        since_ms = world.scheduler.now
        deadline_ms = since_ms + SERVE_BASE_MS + SERVE_TIMEOUTS * self._timeout_ms
        roles = self._roles()
        while unserved(self._probes, since_ms + stable_ms):
            world.run(self._timeout_ms // 4)
            former = roles
            roles = self._roles()
            problems = [
                *(f"writes fail: {each.failures[-1]}" for each in self._probes if each.failed_ms > since_ms),
                *(f"{node} keeps changing its role" for node in roles if roles[node] != former[node]),
                *(self._missing_replicas() if needs_replicas else ()),
            ]
            if problems and world.scheduler.now > deadline_ms:
                raise Violation(f"no recovery from the {self._fault}: {problems[0]}")
            if problems:
                since_ms = world.scheduler.now

    def _roles(self) -> dict[Node, str]:
        return {node: node.view.myself.shard_primary.id for node in self._world.nodes}

    def _missing_replicas(self) -> Iterator[str]:
        """Report each shard that has fewer working nodes than its layout."""
        world = self._world
        for primary in world.operator.primaries():
            if primary.view.myself.owns_slots and _has_disk_trouble(primary):
                yield f"{primary} stays a primary on a faulty disk"
            if not primary.view.myself.owns_slots or primary in world.faults.kept_down:
                continue
            linked = [node for node in world.nodes if world.source_of(node) is primary]
            working = [
                node for node in linked if {node, primary} != self._link and not _has_disk_trouble(node)
            ]
            if len(working) < primary.server.config.cluster_layout.replicas:
                yield f"{primary} has {len(working)} working replicas despite a spare"

    def _require_outage_reported(self) -> None:
        world = self._world
        world.run(RECOVERY_TIMEOUTS * self._timeout_ms + NOTICE_MS)
        if down := unserved(self._probes, world.scheduler.now - self._timeout_ms - NOTICE_MS):
            require_reported(world, choose_entry(world, self._rng), down)

    def _provide_spare(self) -> None:
        world = self._world
        if world.options.layout:
            world.note("the operator starts a spare")
            world.add_machine().start()
            self._require_stability(needs_replicas=True)

    def _require_disk_reported(self, node: Node) -> None:
        """A disk that has failed needs an operator, even if no client notices."""
        if _has_disk_trouble(node):
            self._world.run(self._timeout_ms + NOTICE_MS)
            if _has_disk_trouble(node):
                check_named(self._world.operator.members, node, self._fault)


def _has_disk_trouble(node: Node) -> bool:
    """Whether the node has run into the fault of its disk."""
    return node.is_alive and bool(node.storage.after_hang or node.server.aof.error)


def _describe(node: Node) -> str:
    me = node.view.myself
    if me.is_replica:
        return f"replica {node}"
    return f"primary {node}" if me.owns_slots else f"spare {node}"
