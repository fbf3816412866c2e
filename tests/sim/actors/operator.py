"""An operator who runs failovers and reshards, moves replicas, and adds or removes a node during faults.

An unresponsive node leaves an operation half done. After the faults, the operator finishes those.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from itertools import pairwise
from random import Random
from typing import TYPE_CHECKING

from tests.sim.actors import reshard
from tests.sim.actors.clients import BUSY_SLOTS
from tests.sim.actors.scripts import Script, Scripts, StepFailed
from tests.sim.checkers.datasets import HOME_SLOT, is_in_sync, owns
from tests.sim.nodes.node import Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

MAX_SLOTS = 2
FIX_SHARE = 0.15
SABOTAGE_SHARE = 0.3
"""The share of operations that get a fault of their own. Random faults would rarely hit a short one."""


class Operator:
    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng, self._options = world, rng, world.options
        self.scripts = Scripts(world)
        self.outdated_slots: list[int] = []
        """Those that have left a shard after the files to which it has gone back."""
        self._moving: set[int] = set()
        self._resetting: set[Node] = set()
        self.moved: set[Node] = set()
        """The replicas that it has ever sent to another shard."""
        self._has_fixed = False
        self._is_spare_wanted = self._has_changed_members = False
        self._tidied_at = self._may_meet_spare_at = 0

    @property
    def members(self) -> list[Node]:
        return [node for node in self._world.nodes if self._is_spare_wanted or node is not self._world.spare]

    def primaries(self) -> list[Node]:
        nodes = [node for node in self._responsive() if node not in self._world.witnesses]
        return [node for node in nodes if node.view.myself.is_primary and len(node.view.nodes) > 1]

    def _responsive(self) -> list[Node]:
        return [node for node in self.members if node.is_responsive]

    def _replicas_of(self, primary: Node) -> list[Node]:
        known = [(node, node.view.myself.primary) for node in self.members]
        return [node for node, followed in known if followed is not None and followed.id == primary.id]

    def begin(self) -> None:
        if names := self._options.operations:
            self._world.repeat(
                self._rng, self._options.operation_every_ms, lambda: getattr(self, self._rng.choice(names))()
            )

    def _sabotage(self, nodes: list[Node], *, round_trips: int) -> None:
        if self._rng.random() < SABOTAGE_SHARE:
            kind = self._rng.choice(["", "kill"])
            strike = partial(self._world.faults.strike_soon, self._rng.choice(nodes), kind)
            self._world.scheduler.after(
                self._rng.randint(0, round_trips * self._options.max_delay_ms), strike
            )

    def save(self, node: Node | None = None) -> None:
        node = node or self._rng.choice(self.members)
        config = node.server.config
        if config.appendonly or config.save:
            self.scripts.send(node, "BGREWRITEAOF" if config.appendonly else "BGSAVE")

    def switch_voting(self) -> None:
        """Turn `cluster-replicas-vote` on or off, mostly on all nodes. A restart undoes it."""
        value = self._rng.choice(["yes", "no"])
        for node in self._responsive():
            if self._rng.random() < 0.9:
                self.scripts.send(node, "CONFIG", "SET", "cluster-replicas-vote", value)
        self._sabotage(self.members, round_trips=4)

    # --- replicas ----------------------------------------------------------------------------------

    def fail_over(self) -> None:
        """Ask one replica or two. TAKEOVER in a partition could give each side its own majority."""
        modes = [(), (), ("FORCE",)]
        if not (self._options.durable_replicas or self._options.layout or self._world.network.is_partitioned):
            modes.append(("TAKEOVER",))
        mode = self._rng.choice(modes)
        links = {node: node.server.replication.primary_link for node in self._responsive()}
        replicas = [node for node, link in links.items() if link and (link.last_seen_ms or not mode)]
        for replica in self._rng.sample(replicas, min(len(replicas), self._rng.choice([1, 1, 1, 2]))):
            self.scripts.send(replica, "CLUSTER", "FAILOVER", *mode)
            self._world.clients.bursts(2)
            self._sabotage([replica, self._world.by_host[links[replica].host]], round_trips=2)

    def move_replica(self) -> None:
        """Give a replica to another shard. It keeps its former shard's keys until its full sync ends."""
        if replicas := self._dispensable_replicas():
            self._attach(self._rng.choice(replicas))

    def reset_replica(self) -> None:
        """Reset a replica, add it again and make it the replica of any primary."""

        def run(replica: Node) -> Script:
            yield from self._reset(replica)
            yield self._rng.randint(1, self._options.node_timeout_ms)
            self._rejoin(replica)
            yield self._rng.randint(1, self._options.node_timeout_ms)
            if replica.view.myself.is_primary and not self._moving:
                self._attach(replica)

        if not self._options.durable_replicas and (replicas := self._dispensable_replicas()):
            self.scripts.start(run(self._rng.choice(replicas)))

    def _reset(self, node: Node) -> Script:
        if not node.is_responsive or node in self._resetting:
            raise StepFailed
        self._count_membership_change()
        self._resetting.add(node)
        if self._world.has_faults and self._rng.random() < SABOTAGE_SHARE:
            self._world.faults.torn_save(node)
        try:
            yield node, ("CLUSTER", "RESET")
            yield 10
        finally:
            self._resetting.remove(node)

    def _dispensable_replicas(self) -> list[Node]:
        """The replicas whose primary is up, has all their data and can do without them."""
        world = self._world
        return [
            node
            for node in self._responsive()
            if node is not world.spare
            and (primary := world.source_of(node))
            and is_in_sync(node, primary)
            and len(self._replicas_of(primary)) > self._options.durable_replicas
            and world.loss_budget.allows_loss(node)
        ]

    def _attach(self, node: Node) -> None:
        if owners := [owner for owner in self.primaries() if owner.view.myself.slot_count]:
            owner = self._rng.choice(owners)
            self._count_membership_change()
            self.moved.add(node)
            self._world.loss_budget.record_departure(node)
            self.scripts.send(node, "CLUSTER", "REPLICATE", owner.id)
            self._sabotage([node, node, owner], round_trips=1)

    def _rejoin(self, node: Node) -> None:
        other = self._rng.choice([member for member in self.members if member is not node])
        self.scripts.send(node, "CLUSTER", "MEET", *other.address)

    def _count_membership_change(self) -> None:
        self._world.counts["membership changes"] += 1
        self._has_changed_members = True

    # --- slots -------------------------------------------------------------------------------------

    def reshard_by_key(self) -> None:
        def between_batches(source: Node, target: Node) -> int:
            """Often, one side fails over or is killed while the keys of a slot are on both."""
            if self._world.has_faults and self._rng.random() < SABOTAGE_SHARE / 2:
                node = self._rng.choice([source, target, target])
                if self._rng.random() < 0.5 and (replicas := self._replicas_of(node)):
                    self.scripts.send(replicas[0], "CLUSTER", "FAILOVER")
                else:
                    self._world.faults.strike_soon(node, "kill")
                return 4 * self._options.max_delay_ms
            return self._rng.randint(0, pace_ms)

        pace_ms = self._rng.choice([2, 20, self._options.node_timeout_ms // 2])
        self._reshard(partial(reshard.move_by_key, pause=between_batches))

    def reshard_atomically(self) -> None:
        self._reshard(reshard.move_atomically, *[HOME_SLOT] * self._options.has_plain_port)

    def grow(self) -> None:
        """Give a primary its first slot."""
        primaries = self._movable_primaries()
        if empty := [node for node in primaries if not node.view.myself.slot_count]:
            slots = [(node, slot) for node in primaries for slot in BUSY_SLOTS if owns(node, slot)]
            if slots := [each for each in slots if not self._is_moving(each[1])]:
                source, slot = self._rng.choice(slots)
                self._resize(source, self._rng.choice(empty), [slot])

    def shrink(self) -> None:
        """Take the last few slots from a primary."""
        owners = sorted(self._movable_primaries(), key=lambda node: node.view.myself.slot_count)
        owners = [node for node in owners if node.view.myself.slot_count]
        if len(owners) > 1 and owners[0].view.myself.slot_count <= len(BUSY_SLOTS):
            slots = list(owners[0].view.myself.slots())
            if not any(map(self._is_moving, slots)):
                self._resize(owners[0], owners[-1], slots)

    def _resize(self, source: Node, target: Node, slots: list[int]) -> None:
        move = self._rng.choice(
            [reshard.move_atomically, partial(reshard.move_by_key, pause=lambda *ends: 1)]
        )
        self._move(move, source, target, slots)

    def _move(self, move: Callable[..., Script], source: Node, target: Node, slots: list[int]) -> None:
        def run() -> Script:
            self._moving.update(slots)
            try:
                yield from move(self._world, source, target, slots)
            finally:
                self._moving.difference_update(slots)

        self.scripts.start(run())
        self._world.clients.bursts(3)
        self._sabotage([source, target], round_trips=10)

    def _movable_primaries(self) -> list[Node]:
        """The primaries that can give or take slots now."""
        if not self._agree_on_owners():
            return []
        needed = self._options.durable_replicas
        primaries = [node for node in self.primaries() if len(self._replicas_of(node)) >= needed]
        return [node for node in primaries if node not in self._resetting]

    def _reshard(self, move: Callable[..., Script], *home_slots: int) -> None:
        """Move a few slots. Sometimes a second tool moves others on from the first one's target meanwhile."""
        if not self._agree_on_owners():
            return
        primaries = self._movable_primaries()
        route = self._rng.sample(primaries, min(len(primaries), self._rng.choice([2, 2, 3])))
        for source, target in pairwise(route):
            free = [
                slot
                for slot in (*BUSY_SLOTS, *home_slots)
                if owns(source, slot) and not self._is_moving(slot)
            ]
            if slots := self._rng.sample(free, min(len(free), self._rng.randint(1, MAX_SLOTS))):
                self._move(move, source, target, slots)

    def _agree_on_owners(self) -> bool:
        slot_maps = [
            {known.id: known.slot_bits for known in node.view.nodes.values() if known.slot_bits}
            for node in self._responsive()
            if len(node.view.nodes) > 1
        ]
        return all(slot_map == slot_maps[0] for slot_map in slot_maps)

    def _is_moving(self, slot: int) -> bool:
        """Two tools do not move the same slot: no order of commands would be right."""
        views = [node.view for node in self.members]
        return slot in self._moving or any(slot in view.migrating or slot in view.importing for view in views)

    def sometimes_fix(self) -> None:
        """Run `shoal fix` during the faults, at most once because its polling is expensive."""
        is_due = not self._has_fixed and self._rng.random() < FIX_SHARE
        if is_due and self._can_fix() and reshard.needs_fix(self.primaries()):
            self._has_fixed = True
            reshard.fix(self._world)

    def _can_fix(self) -> bool:
        members = self.members
        return all(
            node.is_responsive and len(node.view.nodes) == len(members) and not node.view.handoffs
            for node in members
        )

    # --- the spare node ----------------------------------------------------------------------------

    def change_spare(self) -> None:
        """Add the spare node, or remove it if it has neither slots nor keys, as `shoal del-node` does."""
        spare = self._world.spare
        if not self._is_spare_wanted:
            if self._world.scheduler.now >= self._may_meet_spare_at:
                self._is_spare_wanted = True
                self._count_membership_change()
                self._rejoin(spare)
        elif self._options.durable_replicas:
            if spare.view.myself.is_primary:
                self._attach(spare)
        elif spare.is_responsive and not self._moving and not self._is_spare_needed():
            self._is_spare_wanted = False
            self._count_membership_change()
            self._forget_spare()

    def _is_spare_needed(self) -> bool:
        spare = self._world.spare
        if self._replicas_of(spare) or any(node.view.handoffs for node in self._world.nodes):
            return True
        return spare.view.myself.is_primary and bool(
            spare.view.myself.slot_count or len(spare.server.keyspace)
        )

    def _forget_spare(self) -> None:
        spare = self._world.spare
        self._may_meet_spare_at = self._world.scheduler.now + 2000 * spare.server.config.cluster_blacklist_ttl
        for node in self._responsive():
            if spare.id in node.view.nodes:
                self.scripts.send(node, "CLUSTER", "FORGET", spare.id)
        if len(spare.view.nodes) > 1:
            self.scripts.start(self._reset(spare))

    # --- afterwards --------------------------------------------------------------------------------

    def supply(self, stopped_shards: Collection[list[Node]] = ()) -> None:
        """Only a cluster with a layout gets more machines."""

    def tidy_up(self) -> None:
        """Finish interrupted operations. Called repeatedly; gives each attempt time to take effect."""
        world = self._world
        if self.scripts.running or world.scheduler.now < self._tidied_at + self._options.node_timeout_ms:
            return
        self._tidied_at = world.scheduler.now
        if self._has_changed_members:
            self._complete_membership()
        # A replaced primary must step down by itself, unless its successor has given all slots away.
        owners = [node for node in self.members if node.view.myself.slot_count]
        if not self._can_fix() or any(map(world.lineages.rivals_of, owners)):
            return
        if self._agree_on_owners():
            self._share_replicas()
            reshard.mark_stray_keys(world, self.primaries())
        if (self._options.operations or self._options.story) and reshard.needs_fix(self.primaries()):
            reshard.fix(world)

    def _complete_membership(self) -> None:
        spare = self._world.spare
        if spare is not None and not self._is_spare_wanted:
            if spare.view.myself.slot_count or self._replicas_of(spare):
                self._is_spare_wanted = True  # it took over before it could be removed
            else:
                self._forget_spare()
        for node in self._responsive():
            if strangers := [other for other in self.members if other.id not in node.view.nodes]:
                self.scripts.send(node, "CLUSTER", "MEET", *self._rng.choice(strangers).address)

    def _share_replicas(self) -> None:
        """Two concurrent moves can leave a durable shard with too few replicas to accept writes."""
        for primary in self.primaries():
            lacks_replicas = len(self._replicas_of(primary)) < self._options.durable_replicas
            if lacks_replicas and primary.view.myself.slot_count and (spares := self._dispensable_replicas()):
                self.moved.add(spares[0])
                self.scripts.send(spares[0], "CLUSTER", "REPLICATE", primary.id)
                return
