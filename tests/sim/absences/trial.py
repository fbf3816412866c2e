"""A primary goes away with a record of a migration, and returns after the slots have moved again."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from shoal.cluster.membership.gossip import FRESH_MS
from shoal.cluster.slot_owners.handoffs import awaits_failed_source
from shoal.cluster.slots import SLOT_COUNT
from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of

KEY = tag_of(0)
OF_SOURCE = "leaving", "given", "trimming"
OF_TARGET = "arriving", "accepted", "claimed"


@dataclass
class Absence:
    """Slots 0 and 1 move from the first shard to the second, and then again."""

    seed: int = 1
    stage: str = "accepted"
    fault: str = "kill"
    own_slots: int = 0
    """Those of the absent node's shard that do not move."""
    replicas: int = 2
    next_owner: str = "third"
    """Or "peer" for the other side of the first migration, or "new" for a node that joins meanwhile."""
    is_owner_down: bool = False
    """Whether the next owner's shard is down when the absent node returns."""
    durable: int = 0
    replicas_migrate: bool = True
    bumps: bool = False
    """Whether other shards take epochs meanwhile: one as the node goes away, and the peer at the end."""

    @classmethod
    def at_random(cls, seed):
        choose = Random(seed).choice
        stage = choose([*OF_SOURCE, *OF_TARGET, "given", "accepted", "claimed"])
        replicas = choose([0, 1, 2] if stage in ("given", "trimming") else [1, 2])
        fault, own_slots = choose(["kill", "pause", "cut"]), choose([0, 5])
        next_owner, is_owner_down = choose(["peer", "third", "new"]), choose([False, True])
        durable = choose([0, 1]) if replicas == 2 else 0
        switches = choose([False, True]), choose([False, True])
        return cls(seed, stage, fault, own_slots, replicas, next_owner, is_owner_down, durable, *switches)

    def __post_init__(self):
        is_source = self.stage in OF_SOURCE
        own = self.own_slots + 2 * is_source
        sides = [(self.replicas, own), (1, SLOT_COUNT - own - 3)][:: 1 if is_source else -1]
        self.cluster = cluster = Cluster(
            self.seed,
            *zip(*sides, (self.durable, 1), (0, 1), (0, 1), strict=True),
            appendonly=True,
            cluster_migration_barrier=9,
            cluster_blacklist_ttl=1,
            cluster_require_full_coverage=False,
            cluster_durable_replicas=self.durable,
            cluster_allow_replica_migration=self.replicas_migrate,
        )
        source, target = cluster.shards[:2]
        self.absent, self._peers = (source[0], target) if is_source else (target[0], source)
        self.left_at = ""
        """The stage in which the fault struck, or "ended" if a drained source has skipped that."""
        self._is_forgotten = False
        self.knew_next_owner = False
        """Whether the absent node knew the slots' next owner when it returned."""

    def run(self):
        self.interrupt()
        cluster = self.cluster
        shard = self._next_shard()
        self._move_to(shard[0])
        cluster.ask(shard[0], "SET", KEY, "new")
        if self.bumps:
            cluster.ask(self._peers[0], "CLUSTER", "BUMPEPOCH")
        cluster.run(200)
        down = [node for node in self._others if self.is_owner_down and _follows(node, shard[0])]
        for node in down:
            node.kill()
        cluster.run(cluster.rng.choice([0, 2 * NODE_TIMEOUT_MS]))
        self.knew_next_owner = shard[0].id in self.absent.view.nodes
        self._bring_back()
        for node in down:
            node.start()
        cluster.run(2 * NODE_TIMEOUT_MS)
        cluster.run_until(cluster.is_settled, "the record is gone", patience_ms=15_000)
        if (value := cluster.ask(cluster.owner_of(0), "GET", KEY)) != "new":
            raise Violation(f"lost write: {cluster.owner_of(0)} has {value!r}")

    def interrupt(self):
        """Run the first migration, which ends without the absent node."""
        source, target = self.cluster.shards[:2]
        self.cluster.ask(source[0], "SET", KEY, "old")
        self.cluster.run(self.durable * NODE_TIMEOUT_MS)  # until both replicas are members
        self.absent.after_turn = self._leave_in_time
        self._move_to(target[0])
        assert self.left_at, "the migration has ended without the fault"

    @property
    def _others(self):
        return [node for node in self.cluster.nodes if node is not self.absent]

    def _leave_in_time(self, node):
        stages = [record.stage.value for record in node.view.handoffs.values()]
        if stages == ["accepted"] and node.view.myself.slot_bits & 1:
            stages = ["claimed"]
        has_skipped_stage = any(job.ended_ms > 0 for job in node.server.slot_migrations.jobs.values())
        if stages == [self.stage] or has_skipped_stage:
            self.left_at = self.stage if stages == [self.stage] else "ended"
            node.after_turn = lambda node: None
            faults = {"kill": node.kill, "pause": node.pause, "cut": self._isolate}
            self.cluster.scheduler.after(0, faults[self.fault])
            if self.bumps:
                self.cluster.connect(self.cluster.shards[-1][0]).send(("CLUSTER", "BUMPEPOCH"))

    def _isolate(self):
        newcomers = ["10.0.9.0", "10.0.9.1"]
        self.cluster.network.cut([self.absent.host], [*(node.host for node in self._others), *newcomers])

    def _bring_back(self):
        cures = {"kill": self.absent.start, "pause": self.absent.resume, "cut": self.cluster.network.heal}
        cures[self.fault]()
        if self._is_forgotten:
            for node in (node for node in self._others if node.is_alive):
                self.cluster.ask(node, "CLUSTER", "MEET", *self.absent.address)
        self.cluster.run(4 * NODE_TIMEOUT_MS)

    def _next_shard(self):
        cluster = self.cluster
        if self.next_owner != "new":
            return self._peers if self.next_owner == "peer" else cluster.shards[2]
        members = self._others
        shard = [cluster.add_node(f"10.0.9.{member}") for member in range(1 + self.durable)]
        for node in shard:
            cluster.ask_all(node, [("CLUSTER", "MEET", *member.address) for member in members])
            members.append(node)
        cluster.run(FRESH_MS)  # after that, gossip names them only by chance
        for replica in shard[1:]:
            cluster.ask(replica, "CLUSTER", "REPLICATE", shard[0].id)
            cluster.run(2 * NODE_TIMEOUT_MS)
        return shard

    def _move_to(self, target):
        cluster = self.cluster
        owner = max(cluster.alive, key=lambda node: (node.view.myself.slot_bits & 1, node is not self.absent))
        if owner is not target:
            cluster.ask(owner, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 1, "NODE", target.id)
            cluster.run(200)
            self._forget_if_awaited()
            cluster.run_until(self._is_over, "the migration ends")
            cluster.run(NODE_TIMEOUT_MS)

    def _forget_if_awaited(self):
        """A migration waits for an absent source that has no replica, until an operator forgets it."""
        if self.replicas or self._is_forgotten:
            return
        self.cluster.run(4 * NODE_TIMEOUT_MS)
        if any(map(self._awaits_absent_source, self._others)):
            self._is_forgotten = True
            for node in self._others:
                assert self.cluster.ask(node, "CLUSTER", "FORGET", self.absent.id) == "OK"

    def _awaits_absent_source(self, node):
        handoffs = node.view.handoffs.values()
        return any(each.peer == self.absent.id and awaits_failed_source(node.view, each) for each in handoffs)

    def _is_over(self):
        is_owned = any(node.view.myself.slot_bits & 1 for node in self._others)
        return is_owned and not any(
            node.view.handoffs or node.server.slot_migrations.running for node in self._others
        )


def _follows(node, primary):
    return node.view.myself.shard_primary.id == primary.id
