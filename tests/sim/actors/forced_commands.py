"""An operator who forces the cluster: it takes slots without their keys, takes over, and forgets nodes.

Such commands give up data, and the checkers of the clients' history could not tell exactly which. So an
*episode* begins when that history is checked, and `checkers/unserved_keys.py` then follows every value.
The seed chooses the shards, the moments, and which nodes are away meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from random import Random
from typing import TYPE_CHECKING, Any

from shoal.cluster.slot_sets import ranges_to_bits
from tests.sim.actors import reshard
from tests.sim.actors.clients import BUSY_SLOTS, TAG_OF
from tests.sim.checkers.convergence import check_structures
from tests.sim.checkers.datasets import (
    LARGE_MEMBERS,
    LARGE_SUFFIX,
    MARKER,
    WHOLE,
    database_of,
    is_in_sync,
    is_partial,
    owns,
)
from tests.sim.checkers.replicas import check_replicas
from tests.sim.checkers.restarts import has_current_aof
from tests.sim.nodes.client import Command
from tests.sim.nodes.node import Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

FEW_SLOTS = 2
"""A shard with no more loses them all."""
PATIENCE_TIMEOUTS = 4


class ForcedCommands:
    """Each public method that takes a source and a target is an episode."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng, self._checker = world, rng, world.unserved_keys
        self._timeout_ms = world.options.node_timeout_ms
        self._slots: list[int] = []
        self._versions = count()
        self._repairs: dict[Node, Callable[[], None]] = {}
        """For each node that is away."""

    def run(self, episode: str) -> None:
        world = self._world
        owners = [node for node in world.operator.primaries() if node.view.myself.slot_count]
        sources = [node for node in owners if any(owns(node, slot) for slot in BUSY_SLOTS)]
        if len(owners) < 2:
            return
        source = max(sources, key=self._weigh)
        target = max((node for node in owners if node is not source), key=self._weigh)
        slots = [slot for slot in BUSY_SLOTS if owns(source, slot)]
        self._slots = slots if source.view.myself.slot_count <= FEW_SLOTS else [self._rng.choice(slots)]
        world.note(f"forced: {episode} of {self._slots} from {source} to {target}")
        world.counts[f"forced: {episode.replace('_', ' ')}"] += 1
        world.stop_checkers(world.lineages, world.loss_budget, self._checker)
        world.operator.has_forced = True
        self._checker.require_served_values()
        self._write(source, {"unchanged": True, "overwritten": True, "deleted": True})
        self._save(world.alive)
        getattr(self, episode)(source, target)
        self._recover()
        if self._rng.random() < 0.5:
            self._move_back(source)
        check_replicas(world)
        check_structures(world.nodes)

    # --- the episodes ------------------------------------------------------------------------------

    def slot_without_keys(self, source: Node, target: Node) -> None:
        """The target claims the slots. The source may be away, have a full disk, or crash just then."""
        world, rng = self._world, self._rng
        trouble = rng.choice(["", "absence", "absent shard", "full disk", "crash"])
        shard = [source, *self._replicas_of(source)]
        if trouble.startswith("abs"):
            self._take_away(*(shard if trouble == "absent shard" else [rng.choice(shard)]))
        elif trouble == "full disk":
            self._fill_disk(source)
        self._checker.forcing_slots(target, ranges_to_bits([(slot, slot) for slot in self._slots]))
        commands: list[Command] = [("CLUSTER", "SETSLOT", slot, "NODE", target.id) for slot in self._slots]
        if rng.random() < 0.3:
            commands = [("CLUSTER", verb, *self._slots) for verb in ("DELSLOTS", "ADDSLOTS")]
        self._ask(target, [*commands, ("CLUSTER", "BUMPEPOCH")])
        if trouble == "crash":
            self._run_until(lambda: not owns(source, self._slots[0]))
            world.run(rng.randint(0, rng.choice([5, world.options.tick_ms])))
            self._take_away(source)
        self._supersede()
        if trouble == "full disk" or (not self._repairs and rng.random() < 0.5):
            reshard.fix(world)

    def takeover_in_migration(self, source: Node, target: Node) -> None:
        primary = self._rng.choice([source, target, target])
        self._interrupt_migration(source, target)
        replicas = self._replicas_of(primary)
        if self._rng.random() < 0.8:
            self._take_away(primary, has_unsaved_keys=primary is target)
        if replicas:
            self._take_over(self._rng.choice(replicas), primary)
        self._supersede()

    def takeover_after_migration(self, source: Node, target: Node) -> None:
        """A replica misses all or the end of a migration, and takes over before it has synced."""
        world, rng = self._world, self._rng
        primary = max([source, target], key=self._weigh)
        absent = rng.sample(replicas := self._replicas_of(primary), min(len(replicas), 1))
        if rng.random() < 0.5:
            self._interrupt_migration(source, target)
        self._take_away(*absent)
        self._run_until(lambda: all(_is_failed(node, primary) for node in absent))
        self._migrate(source, target)
        self._supersede()
        for replica in absent:
            self._take_away(primary, has_unsaved_keys=primary is target)
            self._repairs.pop(replica)()
            world.run(rng.choice([0, rng.randint(0, self._timeout_ms)]))
            self._take_over(replica, primary)
            world.run(rng.randint(0, self._timeout_ms))

    def forgotten_node(self, source: Node, target: Node) -> None:
        """Either primary goes during a migration, and is forgotten. It returns all the same."""
        world = self._world
        lost = self._rng.choice([source, target])
        self._interrupt_migration(source, target)
        replicas = self._replicas_of(lost)
        self._take_away(lost, has_unsaved_keys=lost is target)
        self._run_until(lambda: not replicas or any(node.server.is_primary for node in replicas))
        if replicas and not any(node.server.is_primary for node in replicas):
            return  # a replica cannot forget its primary
        self._checker.forcing_view(lost)
        world.operator.count_membership_change()
        for node in self._present():
            world.operator.scripts.send(node, "CLUSTER", "FORGET", lost.id)
        self._supersede()
        world.run(self._rng.randint(0, 2 * self._timeout_ms))

    # --- the operator ------------------------------------------------------------------------------

    def _take_over(self, replica: Node, primary: Node) -> None:
        self._checker.taking_over(replica, primary)
        self._ask(replica, [("CLUSTER", "FAILOVER", "TAKEOVER")])

    def _interrupt_migration(self, source: Node, target: Node) -> None:
        """Start one, and return in the middle of a large value or at any other moment."""
        world, rng = self._world, self._rng
        key = b"{%s}%s" % (TAG_OF[self._slots[0]], LARGE_SUFFIX)
        is_large = not world.options.is_full and rng.random() < 0.5
        if is_large:
            self._checker.watch_large(key)
            members = [b"%030d" % number for number in range(LARGE_MEMBERS)]
            additions = [("SADD", key, *members[at : at + 200]) for at in range(0, LARGE_MEMBERS, 200)]
            if self._write_safely(source, [("MULTI",), *additions, ("EXEC",)]):
                self._checker.written(source, {(key, WHOLE)}, set())
        world.operator.scripts.start(reshard.move_atomically(world, source, target, self._slots))
        if is_large:
            self._run_until(lambda: is_partial(database_of(target).stored(key)))
            world.counts["partial values"] += is_partial(database_of(target).stored(key))
            return
        for _ in range(rng.randint(1, 7)):
            self._run_until_change(lambda: [list(node.view.handoffs.values()) for node in (source, target)])

    def _migrate(self, source: Node, target: Node) -> None:
        """Finish a migration, or make one."""
        world = self._world

        def is_over() -> bool:
            is_busy = source.server.slot_migrations.running or target.server.slot_migrations.running
            return not (is_busy or world.operator.scripts.running)

        self._run_until(is_over)
        if owns(source, self._slots[0]):
            world.operator.scripts.start(reshard.move_atomically(world, source, target, self._slots))
            self._run_until(is_over)

    def _move_back(self, source: Node) -> None:
        """Old keys would be readable again on the shard that had them. This move needs no kept copy."""
        world = self._world
        owner = world.owner_of(self._slots[0])
        home = world.source_of(source) or source
        if home is not owner and home in world.operator.primaries() and home.view.myself.slot_count:
            self._checker.begin_calm_period()
            self._migrate(owner, home)
            self._recover()
            if not world.options.layout:  # its planner may still be moving replicas after the episode
                self._checker.check_calm_period()

    def _recover(self) -> None:
        world = self._world
        world.note("the absent nodes return")
        for node in self._rng.sample(list(self._repairs), len(self._repairs)):
            self._repairs.pop(node)()
            world.run(self._rng.randint(0, self._timeout_ms // 2))
        world.settle()
        self._checker.check_served_values()

    # --- its client --------------------------------------------------------------------------------

    def _supersede(self) -> None:
        """Overwrite one key and delete another, if the nodes that are present agree on an owner."""
        self._run_until(lambda: self._agreed_owner() is not None)
        if (owner := self._agreed_owner()) is not None:
            self._write(owner, {"overwritten": True, "deleted": False, "new": True})

    def _agreed_owner(self) -> Node | None:
        """Return the slots' owner, unless it waits, or a rival in its own shard may still win."""
        world, slot = self._world, self._slots[0]
        owners = [node for node in self._present() if owns(node, slot)]
        if len(owners) != 1 or not owners[0].view.state_ok or owners[0].server.gates.paused_slots:
            return None
        owner = owners[0]
        if any(getattr(node.view.slot_owner[slot], "id", "") != owner.id for node in self._present()):
            return None
        epoch = owner.view.myself.config_epoch
        rivals = world.lineages.rivals_of(owner)
        return None if any(rival.view.myself.config_epoch >= epoch for rival in rivals) else owner

    def _write(self, node: Node, stays: dict[str, bool]) -> None:
        """Set a key for each name, and delete those that do not stay."""
        content = b"version %d" % next(self._versions)
        keys = {b"{%s}%s%s" % (TAG_OF[self._slots[0]], MARKER, name.encode()): name for name in stays}
        new = {(key, content) for key, name in keys.items() if stays[name]}
        commands: list[Command] = [("SET", key, content) for key in keys]
        commands += [("DEL", key) for key, name in keys.items() if not stays[name]]
        old = self._checker.writing(keys)
        if self._write_safely(node, commands):
            self._world.counts["superseded values"] += len(old)
            self._checker.written(node, new, old)

    def _write_safely(self, node: Node, commands: list[Command]) -> bool:
        """Return whether the writes have succeeded, and are on all present replicas and in their files."""
        replicas = [each for each in self._replicas_of(node) if each in self._present()]
        replies = self._ask(node, commands)
        if len(replies) < len(commands) or any(isinstance(reply, Exception) for reply in replies):
            return False
        is_copied = self._run_until(lambda: all(is_in_sync(replica, node) for replica in replicas))
        return is_copied and self._save([node, *replicas]) and owns(node, self._slots[0])

    def _save(self, nodes: Sequence[Node]) -> bool:
        savers = [node for node in nodes if node.server.config.save]
        self._run_until(lambda: not any(node.server.keyspace.snapshots for node in savers))
        return all(self._ask(node, [("SAVE",)]) == ["OK"] for node in savers)

    def _ask(self, node: Node, commands: list[Command]) -> list[Any]:
        results: list[list[Any]] = []
        client = self._world.connect(node)
        client.exchange(commands, results.append, timeout_ms=self._timeout_ms)
        self._run_until(lambda: bool(results))
        client.socket.close()
        self._world.note(f"to {node}: {[command[:4] for command in commands]} -> {results[0]}")
        return results[0]

    # --- the faults --------------------------------------------------------------------------------

    def _take_away(self, *nodes: Node, has_unsaved_keys: bool = False) -> None:
        """Kill nodes or cut them off. No kill loses data, so that only the forced command can."""
        world = self._world
        for node in nodes:
            has_snapshot = bool(node.server.config.save) and not has_unsaved_keys
            is_saved = has_snapshot or has_current_aof(node, loses_power=False)
            if (
                is_saved
                and world.loss_budget.allows_kill(node, loses_power=False)
                and self._rng.random() < 0.7
            ):
                world.faults.kept_down.add(node)
                node.kill()
                self._repairs[node] = lambda node=node: self._restart(node)
            else:
                world.note(f"{node} is cut off")
                cut = world.network.cut([node.host], [each.host for each in world.nodes if each is not node])
                self._repairs[node] = lambda cut=cut: world.network.heal(cut)

    def _fill_disk(self, node: Node) -> None:
        def make_room() -> None:
            node.storage.free_bytes = None
            self._restart(node)

        self._world.note(f"the disk of {node} is full")
        self._world.faults.kept_down.add(node)  # with `appendfsync always`, it exits
        node.storage.free_bytes = 0
        self._repairs[node] = make_room

    def _restart(self, node: Node) -> None:
        self._world.faults.kept_down.discard(node)
        if not node.is_alive and node in self._world.nodes:
            node.start()

    # --- looking and waiting -----------------------------------------------------------------------

    def _present(self) -> list[Node]:
        return [node for node in self._world.operator.members if node.is_alive and node not in self._repairs]

    def _replicas_of(self, primary: Node) -> list[Node]:
        members = [node for node in self._world.operator.members if node is not primary]
        return [node for node in members if node.view.myself.shard_primary.id == primary.id]

    def _weigh(self, primary: Node) -> float:
        """Prefer shards that have a replica."""
        return bool(self._replicas_of(primary)) + 1.3 * self._rng.random()

    def _run_until(self, condition: Callable[[], bool]) -> bool:
        """Stop at the very event after which the condition holds. The episode goes on if none comes."""
        scheduler = self._world.scheduler
        if not condition():
            scheduler.run_until(scheduler.now + PATIENCE_TIMEOUTS * self._timeout_ms, stop=condition)
        return condition()

    def _run_until_change(self, look: Callable[[], object]) -> None:
        before, scheduler = look(), self._world.scheduler
        scheduler.run_until(scheduler.now + self._timeout_ms // 2, stop=lambda: look() != before)


def _is_failed(node: Node, observer: Node) -> bool:
    known = observer.view.nodes.get(node.id)
    return known is None or known.fail
