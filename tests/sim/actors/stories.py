"""Faults that last: nodes that stay down while the others must serve, and rare sequences of faults.

A run may leave nodes down when its random faults end. It may also tell one story once it has converged. The
seed chooses the shard, the times and the kinds of failure, and clients write all along.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from copy import deepcopy
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.settings import Layout
from shoal.cluster.slots import key_slot
from shoal.cluster.state.handoff_state import Stage
from tests.sim.actors import reshard
from tests.sim.actors.clients import BUSY_SLOTS, TAG_OF
from tests.sim.checkers.availability import RETIRE_TIMEOUTS
from tests.sim.checkers.convergence import disagreements
from tests.sim.checkers.datasets import database_of, owns
from tests.sim.checkers.restarts import has_current_aof
from tests.sim.nodes.node import PORT, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

IDLE_TAGS = [b"idle%d" % number for number in range(12)]
"""For slots that no client uses."""


class Stories:
    """Each public method that takes a primary and its replicas is a story."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng, self._timeout_ms = world, rng, world.options.node_timeout_ms
        self._broken: list[Node] = []

    def choose_losses(self) -> None:
        """Just before the faults end: choose a minority that does not come back with the others."""
        world, rng = self._world, self._rng
        owners = [node for node in world.nodes if node.view.myself.slot_count]
        dead = [node for node in world.nodes if not node.is_alive]
        world.copies.review()
        for _ in range(rng.choice([1, 1, 2]) if len(world.nodes) > 4 else 1):
            node = rng.choice(rng.choice([owners, owners, dead, world.nodes]) or world.nodes)
            if node.is_alive:
                self._stop(node)
            else:
                world.faults.kept_down.add(node)

    def tell(self, name: str) -> None:
        world = self._world
        shards = {
            node: [other for other in world.nodes if world.source_of(other) is node]
            for node in world.operator.primaries()
            if any(owns(node, slot) for slot in BUSY_SLOTS)
        }
        primary = max(shards, key=lambda node: len(shards[node]) + 1.5 * self._rng.random())
        if shards[primary]:
            world.note(f"story: {name} of {primary}")
            world.counts[f"story: {name.replace('_', ' ')}"] += 1
            world.clients.is_active = True
            self._wait(0.5)
            getattr(self, name)(primary, shards[primary])
            self.judge()

    def judge(self) -> None:
        """Require service without the lost nodes, and then bring them back. A layout can do without."""
        world = self._world
        world.clients.stop()
        world.availability.require()
        if world.options.layout and world.availability.needs_no_lost_node():
            for node in [node for node in world.nodes if not node.is_alive and self._rng.random() < 0.6]:
                world.counts["nodes lost for good"] += 1
                world.scrap(node)
        world.note("the lost nodes return")
        while self._broken:
            node = self._broken.pop()
            node.storage.free_bytes = node.nodes_conf.error = None
        self._start(world.nodes)
        world.clients.stop()

    # --- the stories -------------------------------------------------------------------------------

    def blackout(self, primary: Node, replicas: list[Node]) -> None:
        """All machines lose power, and the primary's stays off."""
        for node in self._world.nodes:
            self._stop(node, loses_power=True)
        self._wait(self._rng.choice([1, 15]))
        self._start([node for node in self._world.nodes if node is not primary])

    def late_majority(self, primary: Node, replicas: list[Node]) -> None:
        """The primary dies while its replicas or other voters are away, for more than the validity limit."""
        others = [node for node in self._world.nodes if node is not primary]
        away = self._rng.choice([replicas, others, [node for node in others if node is not replicas[0]]])
        is_paused = self._rng.random() < 0.3 or not self._world.options.has_files
        for node in away:
            node.pause() if is_paused else self._stop(node)
        self._wait(1)
        self._stop(primary)
        self._world.run(13 * self._timeout_ms + 1000)
        for node in away:
            node.resume()
        self._start(away)

    def crash_with_a_node_down(self, primary: Node, replicas: list[Node]) -> None:
        """A replica is lost. Sooner or later, the primary or the whole shard crashes and restarts."""
        lost, *others = self._rng.sample(replicas, len(replicas))
        self._stop(lost)
        timeouts = self._rng.choice([1, 5, 5])
        self._wait(timeouts, at_least=min(timeouts, RETIRE_TIMEOUTS))
        is_whole_shard, loses_power = self._rng.choice(
            [(False, False), (True, False), (False, True), (True, True), (True, True)]
        )
        crashed = [primary, *others * is_whole_shard]
        for node in crashed:
            self._stop(node, loses_power=loses_power)
        self._wait(1)
        self._start(crashed)

    def late_news(self, primary: Node, replicas: list[Node]) -> None:
        """A third node tells a primary of its successor. That one dies, and its old packets arrive."""
        world, network = self._world, self._world.network
        cuts = {node: network.cut([primary.host], [node.host]) for node in world.nodes if node is not primary}
        self._wait_for(lambda: any(node.server.is_primary for node in replicas))
        successor = max(replicas, key=lambda node: node.server.is_primary)
        for node, cut in cuts.items():
            if node is not successor:
                network.heal(cut)
        self._wait_for(lambda: not primary.server.is_primary)
        self._wait(0.5)
        self._stop(successor, loses_power=False)
        world.run(self._rng.choice([0, self._rng.randrange(self._timeout_ms)]))
        network.heal(cuts[successor])

    def broken_disk(self, primary: Node, replicas: list[Node]) -> None:
        """The primary can no longer write its AOF, and perhaps not nodes.conf either."""
        world = self._world
        world.faults.kept_down.add(primary)  # with `appendfsync always`, it exits
        world.faults.troubled_disks.add(primary)
        world.copies.failed_ms[primary] = world.scheduler.now
        self._broken.append(primary)
        primary.storage.free_bytes = 0
        if self._rng.random() < 0.3:
            primary.nodes_conf.error = OSError(errno.EIO, "Input/output error")
        self._wait(1)

    def absent_replicas(self, primary: Node, replicas: list[Node]) -> None:
        """The primary restarts without its data, while the replicas with the last copies are off for long."""
        if key := self._save_a_key(primary, replicas):
            self._lose_data(primary, replicas)
            self._world.last_copies.expect(key, may_be_kept_aside=True)
            self._start([primary])
            self._wait(4)
            self._world.run(5 * self._timeout_ms + 3000)
            self._wait(2)
            self._start(replicas)

    def old_snapshots(self, primary: Node, replicas: list[Node]) -> None:
        """The same, but the replicas return at once. Most keys in their snapshots have since moved away."""
        world = self._world
        tags = [tag for tag in IDLE_TAGS if owns(primary, key_slot(tag))]
        targets = [node for node in world.operator.primaries() if node.view.myself.slot_count]
        targets.remove(primary)
        if tags:
            keys = [b"{%s}%d" % (tags[0], at) for at in range(len(database_of(primary)) + 20)]
            world.ask_all(primary, [("MSET", *(part for key in keys for part in (key, "")))])
        if key := self._save_a_key(primary, replicas):
            if tags and targets:
                move = reshard.move_by_key(
                    world, primary, targets[0], [key_slot(tags[0])], lambda *ends: 0, 500
                )
                world.operator.scripts.start(move)
                world.operator.outdated_slots.append(key_slot(tags[0]))
                self._wait_for(lambda: not world.operator.scripts.running)
                self._wait(0.5, at_least=0.5)
            self._lose_data(primary, replicas)
            world.last_copies.expect(key, may_be_kept_aside=False)
            self._start([*replicas, primary])

    def lost_folder(self, primary: Node, replicas: list[Node]) -> None:
        """A node of a single shard returns with an empty folder, and must take its place again by itself."""
        world, members = self._world, self._world.operator.members
        lost = self._rng.choice([primary, primary, *replicas, *world.witnesses])
        do_all_vote = all(node.server.config.cluster_replicas_vote for node in members)
        if not (do_all_vote and primary.server.gates.serves_any_slot) or lost is world.spare:
            return
        self._stop(lost)
        if lost.is_alive:
            return
        self._wait(3)
        world.erase(lost, keeps_identity=False)
        self._start([lost])
        self._wait(3)
        world.clients.stop()
        world.converge(lambda: [f"{lost} has not rejoined: {problem}" for problem in disagreements(members)])

    def slow_replica(self, primary: Node, replicas: list[Node]) -> None:
        """The layout needs replicas elsewhere while all but one lag. Then the primary crashes."""
        world = self._world
        slow = self._rng.sample(replicas, len(replicas) - 1)
        cut = world.network.cut([primary.host], [node.host for node in slow], PORT)
        world.clients.burst()
        world.operator.change_layout(Layout(min(primary.view.size + 1, 3), 1))
        for _ in range(4):
            self._wait(1)
        self._stop(primary)
        world.network.heal(cut)
        self._wait(1)
        self._start([primary])

    def old_nodes_first(self, primary: Node, replicas: list[Node]) -> None:
        """Two nodes go, and one is replaced. After the ban, its shard crashes, and the two start first."""
        world, rng = self._world, self._rng
        old = [rng.choice([primary, *replicas * 3])]
        old += [
            rng.choice(
                [node for node in world.nodes if node not in old and not node.server.is_primary] or old
            )
        ]
        for node in old:
            self._stop(node)
            if not node.is_alive and (node is old[0] or rng.random() < 0.3):
                world.faults.replace(node)
        self._wait_for(lambda: not any(old[0].id in node.view.nodes for node in world.alive))
        for _ in range(2):
            self._wait(2, at_least=1.6)
        shard = world.lineages.shard_of(primary)
        for node in shard:
            self._stop(node)
        for node in reversed(old):
            self._start([node])
            self._wait(3, at_least=1)
        self._start(shard)

    def old_volume(self, primary: Node, replicas: list[Node]) -> None:
        """A folder is copied, and the roles may change. Then the shard restarts, one node from that copy."""
        world, shard = self._world, [primary, *replicas]
        node = self._rng.choice(shard)
        files, voters = deepcopy(node.storage.files), (node.view.ballot, node.view.voters)
        if self._rng.random() < 0.5:
            world.ask_all(self._rng.choice(replicas), [("CLUSTER", "FAILOVER")])
        self._wait(2, at_least=1)
        for each in shard:
            self._stop(each, loses_power=False)
        may_go_back = world.loss_budget.allows_loss(node) and voters == (node.view.ballot, node.view.voters)
        if may_go_back and not node.is_alive:
            world.restore(node, files)
        self._start(shard)

    def old_migration(self, primary: Node, replicas: list[Node]) -> None:
        """A node goes during an import. It returns when the slot has moved again, and its owner is down."""
        world, rng, scripts = self._world, self._rng, self._world.operator.scripts
        if not (slots := [slot for slot in BUSY_SLOTS if not owns(primary, slot)]):
            return
        slot, absent, source = slots[0], rng.choice([primary, *replicas]), world.owner_of(slots[0])
        scripts.start(reshard.move_atomically(world, source, primary, [slot]))
        world.scheduler.run_until(
            world.scheduler.now + self._timeout_ms,
            stop=lambda: any(each.stage is Stage.ACCEPTED for each in absent.view.handoffs.values()),
        )
        self._stop(absent)
        self._wait_for(lambda: not any(node.view.handoffs for node in world.alive))
        for owner in [node for node in world.alive if owns(node, slot) and node is not source]:
            scripts.start(reshard.move_atomically(world, owner, source, [slot]))
        self._wait(1, at_least=1)
        world.clients.probe(source, slot)
        self._wait(0.5)
        for node in rng.sample([source, primary], rng.randint(1, 2)):
            self._stop(node)
        self._start([absent])

    def missed_changes(self, primary: Node, replicas: list[Node]) -> None:
        """Only the bus reaches a replica while the shared state changes. Then it gets changes too."""
        world = self._world
        cut = world.network.cut([replicas[0].host], [node.host for node in world.nodes], PORT)
        for node in (primary, replicas[0]):
            world.run(2 * self._timeout_ms)
            for _ in range(6):
                world.shared.change(node)
        world.run(2 * world.network.max_delay_ms)
        world.network.heal(cut)

    # --- their parts -------------------------------------------------------------------------------

    def _save_a_key(self, primary: Node, replicas: list[Node]) -> bytes | None:
        """Write a key that only this story uses, and see it into the replicas' files."""
        world = self._world
        key = b"{%s}last copy" % next(tag for slot, tag in TAG_OF.items() if owns(primary, slot))
        world.ask_all(primary, [("SET", key, "")])
        self._wait_for(lambda: all(database_of(node).stored(key) is not None for node in replicas))
        for node in replicas:
            if database_of(node).stored(key) is None:
                return None
            if not node.server.config.appendonly and world.ask_all(node, [("SAVE",)]) != ["OK"]:
                return None
        return key if all(node.server.aof.is_whole or node.server.config.save for node in replicas) else None

    def _lose_data(self, primary: Node, replicas: list[Node]) -> None:
        for node in [*replicas, primary]:
            self._stop(node, loses_power=False)
        self._world.erase(primary, keeps_identity=True)

    def _stop(self, node: Node, *, loses_power: bool | None = None) -> None:
        """If durable mode allows no further loss, a machine writes its cache back before it loses power."""
        world = self._world
        loses_power = self._rng.random() < 0.5 if loses_power is None else loses_power
        if not node.is_alive:
            return
        if not world.loss_budget.allows_kill(node, loses_power=loses_power):
            if not has_current_aof(node, loses_power=False):
                return
            node.storage.write_back()
        world.faults.kept_down.add(node)
        node.kill(loses_power=loses_power)

    def _start(self, nodes: Sequence[Node]) -> None:
        for node in self._rng.sample(nodes, len(nodes)):
            if node in self._world.faults.kept_down and node in self._world.nodes:
                self._world.faults.kept_down.remove(node)
                if not node.is_alive:
                    self._world.faults.restart(node)
                    self._world.run(self._rng.randint(1, self._timeout_ms // 10))

    def _wait(self, timeouts: float, *, at_least: float = 0) -> None:
        """Run for up to so many node timeouts, and end with requests in flight."""
        world = self._world
        world.run(int(self._rng.uniform(at_least, timeouts) * self._timeout_ms))
        world.copies.review()
        world.clients.burst()
        world.run(self._rng.randint(0, 2 * world.network.max_delay_ms))

    def _wait_for(self, condition: Callable[[], object]) -> None:
        """Not every cluster can do what a story waits for. It goes on all the same."""
        world = self._world
        deadline_ms = world.scheduler.now + 5 * self._timeout_ms
        while not condition() and world.scheduler.now < deadline_ms:
            world.run(self._timeout_ms // 20)
