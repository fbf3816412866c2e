"""One run: a cluster that has formed gets faults, new layouts and CLUSTER LEAVE, and no other command.

When the faults end, it must reach its layout with all its data, and then rest. A volume is lost only while
its shard has another copy, and one at a time. No rule could save a shard otherwise.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random

from shoal.cluster.settings import Layout
from tests.sim.checkers import Violation
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.writers import Writers
from tests.sim.nodes.node import Node
from tests.sim.shared_state.sharing import APP, users_of

LAYOUTS = (Layout(3, 1), Layout(1, 2), Layout(2, 1), Layout(4, 1), Layout(2, 2))
FAULTS_MS = 12_000
QUIET_MS = 3000
PATIENCE_S = 15
NEWS_MS = 2500
"""A node may count on a copy for this long after it was lost: until the node timeout shows that."""


class UpkeepTrial:
    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.layout = LAYOUTS[seed % 3]
        self.is_durable, self.shares_state = rng.random() < 0.6, rng.random() < 0.5
        self.fleet = Fleet(
            seed,
            0,
            self.layout,
            appendonly=True,
            cluster_durable_replicas=int(self.is_durable),
            cluster_shared_state=self.shares_state,
            cluster_blacklist_ttl=3,
            repl_diskless_sync_delay=rng.choice((0, 1)),
        )
        self.fleet.network.max_delay_ms = rng.choice((4, 4, 30))
        self.fleet.after_turn = self._watch
        self.counts: Counter[str] = Counter()
        self._leaving: set[Node] = set()
        self._wiped: dict[str, int] = {}
        """The ids of lost volumes, and when each was lost."""
        self._in_place: set[Node] = set()
        """In durable mode, only a new node at its address shows that a volume is gone."""
        self._copies: dict[str, str] = {}
        """The shard whose data each id has had last."""
        self._known: dict[str, set[str]] = {}
        """The ids that each node has known since its start."""
        self._forgotten: set[str] = set()

    def run(self) -> None:
        fleet, rng = self.fleet, self.rng
        self._provide(self.layout.nodes + rng.choice((0, 0, 1, 2)))
        fleet.settle()
        if self.shares_state:
            fleet.ask(fleet.nodes[0], *APP)
        writers = Writers(fleet)
        events = (self._kill, self._kill, self._pause, self._cut, self._wipe, self._wipe, self._resize)
        ends_ms, every_ms = fleet.scheduler.now + FAULTS_MS, rng.choice((600, 1500, 4000))
        while fleet.scheduler.now < ends_ms:
            if (node := rng.choice(fleet.nodes)).is_responsive and node.view.state_ok:
                rng.choice((*events, self._resize, self._leave))(node)
            fleet.run(1 + rng.randrange(2 * every_ms))
        fleet.network.heal()
        for node in fleet.nodes:
            self._start(node)
        self._check_the_end()
        writers.check(is_durable=self.is_durable)
        self.counts.update({"steps": len(fleet.steps()), "acknowledged writes": len(writers.acknowledged)})

    # What an operator wants

    def _provide(self, count: int) -> None:
        while len(set(self.fleet.nodes) - self._leaving) < count:
            self.fleet.add(availability_zone=self.rng.choice("abc"))

    def _resize(self, node: Node) -> None:
        layout = self.rng.choice(LAYOUTS)
        self.fleet.ask_all(node, [("CONFIG", "SET", "cluster-layout", str(layout))])
        self._provide(layout.nodes)
        self.counts["layouts"] += 1

    def _leave(self, node: Node) -> None:
        size = len(set(self.fleet.nodes) - self._leaving)
        if self.fleet.ask_all(node, [("CLUSTER", "LEAVE")]) == ["OK"]:
            self._leaving.add(node)
            self._provide(size)
            self.counts["departures"] += 1

    # Faults

    def _later(self, action: Callable[[], None]) -> None:
        self.fleet.scheduler.after(self.rng.randrange(self.rng.choice((100, 2000, 6000))), action)
        self.counts["faults"] += 1

    def _start(self, node: Node) -> None:
        if node not in self.fleet.nodes:
            return
        if not node.is_alive:
            self.fleet.restart(node, moves=self.rng.random() < 0.3 and node not in self._in_place)
        elif not node.is_responsive:
            node.resume()

    def _kill(self, node: Node) -> None:
        self._known.pop(node.id, None)  # to lose unsaved gossip is not to forget a node
        node.kill()
        self._later(partial(self._start, node))

    def _pause(self, node: Node) -> None:
        node.pause()
        self._later(partial(self._start, node))

    def _cut(self, node: Node) -> None:
        network, hosts = self.fleet.network, [each.host for each in self.fleet.nodes]
        side = {node.host, *self.rng.sample(hosts, self.rng.choice((0, len(hosts) // 2 - 1)))}
        cut = network.cut(sorted(side), sorted(set(hosts) - side), one_way=self.rng.random() < 0.2)
        self._later(partial(network.heal, cut))

    def _wipe(self, node: Node) -> None:
        if node not in self._leaving and self._survives_loss_of(node):
            self._wiped[node.id] = self.fleet.scheduler.now
            self._kill(node)
            node.storage.erase()
            self._in_place |= {node} if self.is_durable else set()
            self.counts["lost volumes"] += 1

    def _survives_loss_of(self, node: Node) -> bool:
        fleet, me = self.fleet, node.view.myself
        if any(not self._wiped.keys().isdisjoint(each.view.nodes) for each in fleet.nodes):
            return False
        if not all(each.is_responsive and each.view.state_ok for each in fleet.nodes):
            return False
        shard = [each for each in fleet.nodes if each.view.myself.shard_id == me.shard_id]
        is_in_sync = all(
            each.cluster.machine.report_of(each.view.myself).has_link for each in shard if _follows(each)
        )
        has_voters = node.view.is_majority_where(lambda other: not other.is_myself)
        return (
            is_in_sync
            and has_voters
            and (len(shard) > 1 or not me.slot_count)
            and len(node.view.voters.groups) == 1
        )

    # Checks

    def _watch(self, node: Node) -> None:
        me, known = node.view.myself, set(node.view.nodes)
        is_copy = me.shard_primary.owns_slots and node.cluster.machine.data_shard == me.shard_id
        has_data = me.owns_slots or is_copy  # a primary without keys has no data shard
        self._copies[me.id] = me.shard_id if has_data else ""
        for gone in self._known.get(me.id, known) - known - self._forgotten:
            self._forgotten.add(gone)
            self._check_copies(node, gone)
        self._known[me.id] = known

    def _check_copies(self, node: Node, gone: str) -> None:
        """All layouts here have a replica."""
        shard, since_ms = self._copies.get(gone), self.fleet.scheduler.now - NEWS_MS
        if any(each.owns_slots and each.shard_id == shard for each in node.view.nodes.values()):
            holders = [each for each, has in self._copies.items() if has == shard and each != gone]
            if sum(self._wiped.get(each, since_ms) >= since_ms for each in holders) < 2:
                self.fleet.violation = f"{node} forgot {gone} before another node had its data"

    def _forget_as_asked(self) -> None:
        """The one case for an operator: in durable mode, no node has seen that a volume is gone."""
        fleet = self.fleet
        for _ in range(PATIENCE_S if self.is_durable else 0):
            if not any(self._wiped.keys() & node.view.nodes.keys() for node in fleet.nodes):
                return
            fleet.run(1000)
        for node in fleet.nodes:
            obstacle = node.cluster.machine.plan.obstacle
            for gone in [gone for gone in self._wiped if f"no write without {gone}" in obstacle]:
                self.counts["forgotten by an operator"] += gone not in self._forgotten
                self._forgotten.add(gone)
                fleet.ask(node, "CLUSTER", "FORGET", gone)

    def _check_the_end(self) -> None:
        fleet = self.fleet
        self._forget_as_asked()
        fleet.run_until(
            lambda: all(node.view.was_reset for node in self._leaving), "the nodes leave", patience_ms=120_000
        )
        for node in self._leaving:
            node.kill()
            fleet.nodes.remove(node)
        layout = fleet.settle().nodes[0].view.spec.layout
        if len(fleet.shape()) != layout.shards or min(fleet.shape()) <= layout.replicas:
            raise Violation(f"the shards have {fleet.shape()} nodes with cluster-layout {layout}")
        steps = fleet.steps()
        fleet.run(QUIET_MS)
        if fleet.steps() != steps:
            raise Violation(f"a step in a quiet cluster: {fleet.steps()[-1]}")
        fleet.run_until(lambda: all(node.cluster.machine.is_calm for node in fleet.nodes), "the nodes rest")
        if self.shares_state and any(users_of(node) != {"app"} for node in fleet.nodes):
            raise Violation("a node lacks the shared user")


def _follows(node: Node) -> bool:
    return node.view.myself.is_replica
