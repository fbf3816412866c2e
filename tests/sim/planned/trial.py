"""One seeded run of planned operations.

Operations in a uniformly random order rarely overlap, so the run consists of episodes that aim. Each takes a
pair of an operation and a pending state, brings that state about, and begins the operation at once or a few
packets later. Random operations on the same nodes follow, half of them at the next step of pending work.
Often, nodes stay stopped for the next episode. Many runs end with a long absence after idle stops.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from random import Random
from typing import Any
from unittest.mock import patch

from shoal.node.server.state.context import NodeStopped
from tests.sim.actors.reshard import needs_fix
from tests.sim.checkers import Violation
from tests.sim.costs.meter import CostMeter
from tests.sim.harness.shortcuts import shortcuts
from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster
from tests.sim.planned.coverage import PAIRS, Pair, assigned_pairs
from tests.sim.planned.ending import Ending
from tests.sim.planned.liveness import Liveness
from tests.sim.planned.operations import ELECTION_MS, OPERATIONS, NotApplicable, Operator
from tests.sim.planned.options import draw_options
from tests.sim.planned.pending import PENDING, Pending
from tests.sim.planned.terminal import Terminal
from tests.sim.planned.workload import Workload

EPISODES = 6
ASSIGNED_PAIRS = 3
ATTEMPTS = 4
"""For an assigned pair. Some states last only a round trip, and some need a certain shape of the cluster."""
STOPS = ("stop_primary", "stop_replica", "restart_primary", "restart_replica", "restart_cluster")
RISKY_PAIRS = [pair for pair in PAIRS if pair[0] in (*STOPS, "fail_over") and pair[0] != "stop_replica"]
"""The operations that change which copy leads. The episodes without an assigned pair draw from these."""
FOLLOW_UPS = (*OPERATIONS, *STOPS[:4], *STOPS[:4], *["start"] * 6, "fail_over", "empty_shard")
OPERATION_PATIENCE_MS = 120_000
ABSENCE_SHARE = 0.25
"""Of the runs with an AOF. All others end with an absence."""
ABSENCE_TIMEOUTS = 3


@dataclass(frozen=True)
class _Wait:
    """Yielded to wait for a node in a pending state. The answer is that node, or None after the limit."""

    state: Pending
    limit_ms: int


Steps = Generator[int | _Wait, Any, Any]
"""Yields pauses in milliseconds, and waits."""


class Trial:
    """`only` names an operation, a pending state, or one of each. All episodes then aim at those."""

    def __init__(self, seed: int, only: Sequence[str] = (), *, is_durable: bool = False) -> None:
        self._rng = Random(f"{seed} schedule")
        self._pairs = assigned_pairs(seed, ASSIGNED_PAIRS)
        self._risky_pairs = RISKY_PAIRS
        if only:
            self._pairs = self._rng.choices([pair for pair in PAIRS if set(only) <= set(pair)], k=EPISODES)
        turns_aof_on = any(
            operation == "turn_aof_on" or name == "first_aof" for operation, name in self._pairs
        )
        self._options = draw_options(seed, is_durable=is_durable, may_have_aof=not turns_aof_on)
        self.cluster = cluster = PlannedCluster(seed, self._options)
        self._workload = Workload(cluster, Random(f"{seed} clients"))
        self._terminal = Terminal(cluster)
        self._operator = Operator(cluster, Random(f"{seed} operator"), self._terminal, self._workload)
        self._liveness = Liveness(cluster, self._workload)
        self._steps = self._run_episodes()
        self._wait: _Wait | None = None
        self._is_over = False
        meter = CostMeter(cluster, self._options.tick_ms)
        cluster.after_change += [self._end_wait_if_reached, meter.turned]

    def __str__(self) -> str:
        return str(self._options)

    def run(self) -> None:
        """Raises Violation, with the schedule in lines that a shell takes for comments."""
        cluster = self.cluster
        began_ms = cluster.scheduler.now
        try:
            with ExitStack() as patches:
                for owner, name, value in shortcuts(self._options.tick_ms):
                    patches.enter_context(patch.object(owner, name, value))
                self._simulate()
        except (Exception, NodeStopped) as error:
            if not isinstance(error, Violation):
                cluster.log.append(traceback.format_exc())
            problem = str(error) if isinstance(error, Violation) else repr(error)
            cluster.record("the check fails")
            raise Violation("\n#   ".join([problem, *cluster.schedule])) from error
        finally:
            cluster.counts["simulated seconds"] += (cluster.scheduler.now - began_ms) // 1000

    # --- running the steps -------------------------------------------------------------------------

    def _simulate(self) -> None:
        cluster = self.cluster
        cluster.form()
        self._resume()
        while not self._is_over:
            if self._terminal.has_waiting_tool:
                self._terminal.run_waiting_tool()
            else:
                cluster.scheduler.run_until(cluster.scheduler.now + 1000, stop=self._needs_main_loop)
            if cluster.violation is not None:
                raise cluster.violation

    def _needs_main_loop(self) -> bool:
        return self._is_over or self._terminal.has_waiting_tool

    def _resume(self, answer: Node | None = None) -> None:
        try:
            step = self._steps.send(answer)
        except StopIteration:
            self._is_over = True
            return
        except Exception as error:
            self.cluster.violation = self.cluster.violation or error
            raise
        if isinstance(step, _Wait):
            self._wait = step
            self.cluster.scheduler.after(step.limit_ms, lambda: self._wait is step and self._end_wait(None))
        else:
            self.cluster.scheduler.after(step, self._resume)

    def _end_wait_if_reached(self, node: Node) -> None:
        if self._wait is None:
            return
        for each in [node] if node.is_alive else self.cluster.shard_of(node):
            if self._wait.state.holds(self.cluster, each):
                self._end_wait(each)
                return

    def _end_wait(self, node: Node | None) -> None:
        self._wait = None
        self.cluster.scheduler.after(0, lambda: self._resume(node))

    def _wait_until(self, condition: Callable[[], object], limit_ms: int) -> Steps:
        """Poll, ever more slowly. Returns whether the condition holds."""
        deadline_ms = self.cluster.scheduler.now + limit_ms
        pause_ms = 2 * self._options.max_delay_ms
        while not condition():
            if self.cluster.scheduler.now > deadline_ms:
                return False
            yield pause_ms
            pause_ms = min(2 * pause_ms, self._options.tick_ms)
        return True

    # --- the schedule ------------------------------------------------------------------------------

    def _run_episodes(self) -> Steps:
        pairs = self._pairs + self._rng.sample(self._risky_pairs, EPISODES - len(self._pairs))
        self._rng.shuffle(pairs)
        self._workload.burst(self._options.busy_slots, 6)
        yield self._options.tick_ms
        for pair in pairs:
            yield from self._run_episode(pair)
        if not self._options.directives["appendonly"] or self._rng.random() < ABSENCE_SHARE:
            yield from self._run_absence()
        yield from self._end()

    def _run_absence(self) -> Steps:
        """Stop an idle shard or cluster node by node, and leave one node away for longer than Redis waits."""
        cluster = self.cluster
        yield from self._recover()
        yield self._options.tick_ms
        nodes = cluster.members
        if self._rng.random() < 0.3:
            nodes = cluster.shard_of(self._rng.choice(nodes))
        self._rng.shuffle(nodes)
        if self._rng.random() < 0.7:
            nodes.sort(key=lambda node: node.view.myself.is_replica)
        gap_ms = self._rng.choice([0, 20, 500, 500, 500])
        for node in nodes:
            self._operator.stop_if_running(node)
            if gap_ms:
                yield from self._finish_operations()
                yield gap_ms
        yield from self._finish_operations()
        self._operator.start_all_but(nodes[-1] if self._rng.random() < 0.7 else self._rng.choice(nodes))
        yield ABSENCE_TIMEOUTS * self._options.node_timeout_ms + 2 * ELECTION_MS

    def _end(self) -> Steps:
        yield from self._recover()
        yield from Ending(self.cluster, self._operator, self._terminal, self._workload).run()

    def _run_episode(self, pair: Pair) -> Steps:
        nodes = yield from self._aim(*pair, is_delayed=self._rng.random() < 0.4)
        for _ in range(ATTEMPTS - 1 if pair in self._pairs else 0):
            if not self.cluster.counts[pair]:
                yield from self._recover()
                nodes = yield from self._aim(*pair, is_delayed=False)
        for _ in range(self._rng.choice([0, 0, 1, 2, 3, 4]) if nodes else 0):
            yield self._wait_for_a_step(nodes) if self._rng.random() < 0.5 else self._operator.draw_pause_ms()
            self._begin(self._rng.choice(FOLLOW_UPS), nodes)
        if self._rng.random() < 0.5:
            yield from self._require_service()
        else:
            yield self._operator.draw_pause_ms()
        if self._rng.random() < 0.7:
            yield from self._recover()

    def _wait_for_a_step(self, nodes: Sequence[Node]) -> _Wait:
        """Wait until one of the nodes has new pending work, of a kind that is drawn for this wait."""
        kinds = [state for state in PENDING.values() if self._rng.random() < 0.5]
        new = {node: [state for state in kinds if not state.holds(self.cluster, node)] for node in nodes}

        def is_reached(cluster: PlannedCluster, node: Node) -> bool:
            return any(state.holds(cluster, node) for state in new.get(node, ()))

        return _Wait(Pending(is_reached, causes=()), self._operator.draw_pause_ms() + self._options.tick_ms)

    def _aim(self, operation: str, name: str, *, is_delayed: bool) -> Steps:
        """Begin the operation while that work is pending. Returns the nodes concerned, or none."""
        cluster = self.cluster
        state = PENDING[name]
        if operation == "start" and all(node.is_alive for node in cluster.members):
            self._begin("stop_replica", cluster.members)
            yield from self._wait_until(lambda: not self._operator.is_busy, self._options.tick_ms)
        node = yield from self._bring_about(state)
        if node is None:
            return []
        if is_delayed:
            yield self._rng.randint(1, 4 * self._options.max_delay_ms)
        nodes = cluster.neighbors_of(node)
        is_begun = self._rng.random() < 0.5 and self._begin(operation, [node], around=nodes)
        return nodes if is_begun or self._begin(operation, nodes) else []

    def _bring_about(self, state: Pending) -> Steps:
        """Return a node in this state, or None."""
        cluster = self.cluster
        owners = [node for node in cluster.primaries if cluster.busy_slots_of(node)]
        if not owners:
            return None
        replicated = [node for node in owners if any(each.is_alive for each in cluster.replicas_of(node))]
        owner = self._rng.choice(replicated or owners)
        shard = cluster.shard_of(owner)
        for at, operation in enumerate(self._rng.choice(state.causes)):
            if at:
                yield from self._wait_until(lambda: not self._operator.is_busy, self._options.tick_ms)
                yield self._options.max_delay_ms
            if not self._begin(operation, shard):
                break
        else:
            if node := (yield _Wait(state, 6000 + self._options.node_timeout_ms)):
                self._burst(shard)
                return node
        return next((node for node in cluster.members if state.holds(cluster, node)), None)

    def _begin(self, operation: str, nodes: Sequence[Node], around: Sequence[Node] = ()) -> bool:
        """Begin an operation on one of the nodes, and count the work that is pending on or around them."""
        cluster = self.cluster
        pending = [
            name
            for name, state in PENDING.items()
            if any(state.holds(cluster, node) for node in around or nodes)
        ]
        try:
            getattr(self._operator, operation)(nodes)
        except NotApplicable:
            return False
        if pending:
            cluster.schedule[-1] += f"  [during {', '.join(pending)}]"
        cluster.counts.update([(operation, name) for name in pending])
        cluster.counts["operations"] += 1
        self._burst(nodes)
        return True

    def _burst(self, nodes: Sequence[Node]) -> None:
        """Mostly, let the clients of these nodes work. A quiet shard keeps its offsets equal."""
        if self._rng.random() < 0.85:
            slots = {slot for node in nodes for slot in self.cluster.busy_slots_of(node)}
            self._workload.burst(sorted(slots), 5)

    def _finish_operations(self) -> Steps:
        if not (yield from self._wait_until(lambda: not self._operator.is_busy, OPERATION_PATIENCE_MS)):
            stopping = [node for node in self.cluster.alive if node.is_stopping]
            self.cluster.fail(
                f"stuck: the shutdown of {stopping} has not ended in {OPERATION_PATIENCE_MS} ms"
            )

    def _require_service(self) -> Steps:
        yield from self._finish_operations()
        yield from self._liveness.require_service()
        self._workload.burst(self._options.busy_slots, 1)

    def _recover(self) -> Steps:
        """Start all nodes, wait until they serve, and close the open slots."""
        cluster = self.cluster
        yield from self._finish_operations()
        self._operator.start_all()
        yield from self._require_service()
        if needs_fix(cluster.primaries):
            if self._rng.random() < 0.7:  # this uncovers a second copy of a key on the target
                self._workload.drain(slot for slot in self._options.busy_slots if cluster.is_moving(slot))
                yield 60 * self._options.max_delay_ms
            self._begin("fix", cluster.members)
            yield from self._finish_operations()
        if self._rng.random() < 0.7:
            yield from self._wait_until(self._are_replicas_linked, 8000)
        self._workload.refill()
        self._workload.burst(self._options.busy_slots, 3)
        yield 10 * self._options.max_delay_ms

    def _are_replicas_linked(self) -> bool:
        links = [node.server.replication.primary_link for node in self.cluster.alive]
        return all(link is None or link.is_connected for link in links)
