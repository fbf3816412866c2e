"""Generates planned operations in which some nodes miss a reshard, and return while its target is down.

Such a node sees only that the source has stopped claiming a slot, often under an epoch that beats the
target's. No node crashes and no command is forced, so nothing excuses a lost write or an undone deletion.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, NamedTuple

from hiredis import ReplyError

from tests.sim.checkers import Violation
from tests.sim.checkers.convergence import check_structures, disagreements
from tests.sim.checkers.datasets import database_of, owns
from tests.sim.nodes.client import Command
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node
from tests.sim.planned.ledger import Register

EPISODES = 3
SLOTS_PER_SHARD = 3
"""Only these slots move. Each shard keeps its others, and so its members."""
KEYS_PER_SLOT = 2
NODE_TIMEOUT_MS = 3000
REPLY_TIMEOUT_MS = 2 * NODE_TIMEOUT_MS
TICK_MS = 500
PAUSES_MS = (0, 0, 20, 200, 200, 200, 1000, 2500, 2 * NODE_TIMEOUT_MS)

Shard = list[Node]


class RefusedError(Exception):
    """A move ends early: a command gets an error or no reply, or the operator interrupts it."""


class Move(NamedTuple):
    slot: int
    source: Shard
    target: Shard


class Trial:
    """One seed. `run` raises a `Violation` that ends with the schedule."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        others = [self.rng.choice((0, 0, 1, 2)) for _ in range(self.rng.randint(2, 4))]
        replicas = [self.rng.randint(1, 2), *others]
        self.cluster = Cluster(
            seed,
            replicas,
            appendonly=True,
            cluster_node_timeout=NODE_TIMEOUT_MS,
            cluster_require_full_coverage=False,
            cluster_allow_replica_migration=False,
        )
        self.schedule: list[str] = []
        self._open_moves: dict[int, Move] = {}
        """The key-by-key moves that the operator or a refusal has interrupted."""
        self._registers: dict[int, list[Register]] = {}
        for primary, *_ in self.cluster.shards:
            first, _ = primary.view.myself.slot_ranges()[0]
            for slot in range(first, first + SLOTS_PER_SHARD):
                self._registers[slot] = [Register(f"{tag_of(slot)}{at}") for at in range(KEYS_PER_SLOT)]

    def run(self) -> None:
        try:
            self._write(sorted(self._registers))
            for _ in range(EPISODES):
                self._run_episode()
            self._check_keys()
        except (Violation, RefusedError) as violation:
            raise Violation("\n".join([str(violation), *self.schedule])) from violation

    def _run_episode(self) -> None:
        """Run the steps that lead to an outdated view. Some are left out, and others come in between."""
        rng = self.rng
        shards = self.cluster.shards
        source = rng.choice([shard for shard in shards if len(shard) > 1])
        target, third = rng.sample([shard for shard in shards if shard is not source], 2)
        absentees = [node for node in self.cluster.nodes if self._is_absentee(node, source)]
        steps: list[Callable[[], None]] = [
            lambda: self._move(source, target),
            lambda: self._stop(absentees),
            lambda: self._move(source, target),
            lambda: self._move(rng.choice((target, third)), source),
            lambda: self._stop(target[::-1]),
            lambda: self._start(absentees),
            lambda: self.cluster.run(NODE_TIMEOUT_MS),
            lambda: self._disturb(source, absentees),
            lambda: self._disturb(rng.choice(shards), absentees),
            lambda: self._start(target),
        ]
        for step in steps:
            if rng.random() < 0.9:
                step()
            if rng.random() < 0.15:
                self._take_random_step()
            self.cluster.run(rng.choice(PAUSES_MS))
            self._write([rng.choice(sorted(self._registers))])
        self._start(self.cluster.nodes)
        self._await_agreement()
        for move in list(self._open_moves.values()):
            self._move_by_key(move)

    def _is_absentee(self, node: Node, source: Shard) -> bool:
        if node.view.myself.is_primary:
            return node not in source and self.rng.random() < 0.1
        return self.rng.random() < (0.8 if node in source else 0.4)

    def _disturb(self, shard: Shard, absentees: list[Node]) -> None:
        """Make the cluster rely on what the absentees know: promote or restart them, or stop a primary."""
        match self.rng.randrange(4):
            case 0 | 1:
                self._fail_over(shard)
            case 2:
                self._stop([node for node in shard if node.view.myself.is_primary])
            case 3:
                self._stop(absentees)
                self._start(absentees)

    def _take_random_step(self) -> None:
        shards = self.cluster.shards
        match self.rng.randrange(4):
            case 0:
                self._move(*self.rng.sample(shards, 2))
            case 1:
                self._fail_over(self.rng.choice(shards))
            case 2:
                self._stop([self.rng.choice(self.cluster.nodes)])
            case 3:
                self._start([self.rng.choice(self.cluster.nodes)])

    # --- nodes -------------------------------------------------------------------------------------

    def _record(self, text: str) -> None:
        line = f"{self.cluster.scheduler.now} === {text}"
        self.schedule.append(line)
        self.cluster.log.append(line)

    def _stop(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            if node.is_alive:
                self._record(f"stop {node}")
                node.terminate()
                self.cluster.run_until(lambda node=node: not node.is_alive, f"{node} has stopped")

    def _start(self, nodes: Sequence[Node]) -> None:
        for node in self.rng.sample(nodes, len(nodes)):
            if not node.is_alive:
                self._record(f"start {node}")
                node.start()
                self.cluster.run(self.rng.choice((1, 20, 300)))

    def _fail_over(self, shard: Shard) -> None:
        if replicas := [node for node in shard if node.is_alive and node.view.myself.is_replica]:
            replica = self.rng.choice(replicas)
            self._record(f"{replica}: CLUSTER FAILOVER")
            self._exchange(replica, ("CLUSTER", "FAILOVER"))
            self.cluster.run(self.rng.choice((0, 1000)))

    def _exchange(self, node: Node, *commands: Command) -> list[Any]:
        """Return the replies that arrive in time."""
        results: list[list[Any]] = []
        self.cluster.connect(node).exchange(commands, results.append, REPLY_TIMEOUT_MS)
        self.cluster.run_until(lambda: results, f"{node} replies or times out", every_ms=2)
        return results[0]

    def _ask(self, node: Node, *command: str | int) -> Any:
        replies = self._exchange(node, command)
        if not replies or isinstance(replies[0], ReplyError):
            raise RefusedError(f"{node} answers {command[:4]} with {replies}")
        return replies[0]

    # --- slots -------------------------------------------------------------------------------------

    def _move(self, source: Shard, target: Shard) -> None:
        """Move one slot with either protocol, and write to it on its new owner."""
        try:
            owner = _serving_primary(source)
            receiver = _serving_primary(target)
            slots = [slot for slot in self._registers if owns(owner, slot) and not self._is_moving(slot)]
            if not slots:
                return
            slot = self.rng.choice(slots)
            if self.rng.random() < 0.75:
                self._move_by_key(Move(slot, source, target), is_interrupted=self.rng.random() < 0.15)
            else:
                self._record(f"move slot {slot} atomically from {owner} to {receiver}")
                self._ask(owner, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", receiver.id)
                self.cluster.run(self.rng.choice((10, 500, 500)))
            self._write([slot])
        except RefusedError as refusal:
            self._record(f"the move ends early: {refusal}")

    def _is_moving(self, slot: int) -> bool:
        handoffs = [handoff for node in self.cluster.nodes for handoff in node.view.handoffs.values()]
        return slot in self._open_moves or any(handoff.slots >> slot & 1 for handoff in handoffs)

    def _move_by_key(self, move: Move, *, is_interrupted: bool = False) -> None:
        """Send the commands of redis-cli's reshard. They also finish a move that was interrupted."""
        slot = move.slot
        source = _serving_primary(move.source)
        target = _serving_primary(move.target)
        self._record(f"move slot {slot} key by key from {source} to {target}")
        self._open_moves[slot] = move
        if not owns(target, slot):
            self._ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
            self._ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
            while keys := self._ask(source, "CLUSTER", "GETKEYSINSLOT", slot, 1):
                self._ask(source, "MIGRATE", *target.address, "", 0, NODE_TIMEOUT_MS, "KEYS", *keys)
                self._write([slot])
                if is_interrupted:
                    raise RefusedError("the operator interrupts it")
        for node in (target, source):
            self._ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
        del self._open_moves[slot]
        for node in self.cluster.alive:
            if node.view.myself.is_primary and node not in (source, target):
                self._exchange(node, ("CLUSTER", "SETSLOT", slot, "NODE", target.id))

    # --- data --------------------------------------------------------------------------------------

    def _write(self, slots: Sequence[int]) -> None:
        """Set or delete a key of each slot, on every node that takes itself for the owner."""
        for slot in slots:
            for node in self.cluster.alive:
                if owns(node, slot):
                    value = str(self.cluster.scheduler.now) if self.rng.random() < 0.75 else None
                    self._replace(node, self.rng.choice(self._registers[slot]), value)

    def _replace(self, node: Node, register: Register, value: str | None) -> None:
        command = ("GETDEL", register.key) if value is None else ("SET", register.key, value, "GET")
        replies = self._exchange(node, command)
        if replies and str(replies[0]).startswith("ASK "):
            (node,) = [each for each in self.cluster.nodes if f" {each.host}:" in str(replies[0])]
            replies = self._exchange(node, ("ASKING",), command)[1:]
        if not replies:
            register.record_unanswered_write(value)
        elif not isinstance(replies[0], ReplyError):
            register.record_write(value, replies[0])

    def _check_keys(self) -> None:
        """Check every key on its owner, and that no other shard has a copy."""
        cluster = self.cluster
        self._await_agreement()
        for slot, registers in self._registers.items():
            for register in registers:
                register.record_write(None, cluster.ask(cluster.owner_of(slot), "GETDEL", register.key))
        for shard in cluster.shards:
            if keys := list(database_of(_serving_primary(shard)).keys()):
                raise Violation(f"the shard of {shard[0]} has the stray keys {keys}")
        check_structures(cluster.nodes)

    def _await_agreement(self) -> None:
        cluster = self.cluster
        cluster.run_until(
            lambda: cluster.is_settled() and not disagreements(cluster.nodes), "all nodes agree", every_ms=200
        )


def _serving_primary(shard: Shard) -> Node:
    for node in shard:
        if node.is_alive and node.view.myself.owns_slots and node.view.state_ok:
            return node
    raise RefusedError(f"the shard of {shard[0]} does not serve")
