"""Plays a schedule on a testbed: forms the cluster, applies the events under writes, and awaits recovery."""

from __future__ import annotations

from collections.abc import Callable
from itertools import combinations
from typing import Any

from shoal.cluster.slots import SLOT_COUNT
from tests.bench.schedules.node import FellBehindError, Node, ask_each
from tests.bench.schedules.outcome import Outcome, ShardOutcome
from tests.bench.schedules.schedule import NODE_TIMEOUT_MS, STEP_MS, Event, Kind, Schedule, seconds
from tests.bench.schedules.testbed import Testbed
from tests.bench.schedules.workload import Workload

RECOVERY_MS = 10 * NODE_TIMEOUT_MS
"""How long a cluster gets after the schedule's end. It covers a failed election and a delayed full sync."""
STABLE_MS = 1000
"""A cluster has recovered once it has looked healthy for this long."""
CHECK_EVERY_MS = 500
LATEST_STEP_MS = 250
"""A later step could swap an event with the batch before it."""
PATIENCE_MS = 60_000
"""For what happens before and after the schedule."""
HEALTH_CHECK = (("INFO", "replication"), ("CLUSTER", "INFO"))


class Run:
    def __init__(self, schedule: Schedule, testbed: Testbed) -> None:
        self._schedule, self._testbed = schedule, testbed
        self._outcome = Outcome({shard: ShardOutcome() for shard in schedule.shards})
        self._nodes = {
            name: Node(name, testbed.add_host(name, schedule.directives), testbed, self._note)
            for name in schedule.nodes
        }
        self._all = list(self._nodes.values())
        self._limit_ms = schedule.end_ms + RECOVERY_MS
        self._workload = Workload(schedule, self._limit_ms, self._all, testbed, self._outcome)
        self._backups: dict[tuple[Event, str], Any] = {}
        self._at_ms = 0
        """The time within the schedule."""
        self._healthy_since_ms: int | None = None

    def play(self) -> Outcome:
        """Raises FellBehindError."""
        self._form_cluster()
        origin_ms = self._testbed.now_ms
        for at_ms in range(0, self._limit_ms, STEP_MS):
            self._at_ms = at_ms
            self._testbed.run_until(origin_ms + self._at_ms)
            if (lag_ms := self._testbed.now_ms - origin_ms - self._at_ms) > LATEST_STEP_MS:
                raise FellBehindError(f"the step at {seconds(self._at_ms)} s was {lag_ms} ms late")
            if self._healthy_since_ms is not None and self._at_ms > self._healthy_since_ms + STABLE_MS:
                self._outcome.has_recovered = True
                break
            self._step(origin_ms)
        self._read_keys()
        return self._outcome

    def _note(self, text: str) -> None:
        self._outcome.notes.append(f"{seconds(self._at_ms)} {text}")
        self._testbed.log(self._outcome.notes[-1])

    # Before and after the schedule

    def _ask(self, node: Node, *command: str | int) -> Any:
        results: list[list[Any]] = []
        node.exchange([command], results.append, PATIENCE_MS)
        while not results:
            self._testbed.run_until(self._testbed.now_ms + 5)
        return results[0][0] if results[0] else None

    def _tell(self, node: Node, *command: str | int) -> None:
        """Repeat a command until the node accepts it."""
        self._wait_until(lambda: self._ask(node, *command) == "OK", f"{node.name} accepts {command[:2]}")

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        deadline_ms = self._testbed.now_ms + PATIENCE_MS
        while not condition():
            if self._testbed.now_ms > deadline_ms:
                raise FellBehindError(f"waited in vain until {what}")
            self._testbed.run_until(self._testbed.now_ms + 200)

    def _form_cluster(self) -> None:
        """The replicas join last, so that their first sync has the first batch."""
        shards = self._schedule.shards
        primaries = {shard: self._nodes[f"{shard}1"] for shard in shards}
        replicas = [node for node in self._all if node not in primaries.values()]
        for node in self._all:
            node.supervise()
        for epoch, node in enumerate(self._all, 1):
            self._tell(node, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
            self._tell(node, "CONFIG", "SET", "repl-diskless-sync-delay", 0)
            node.is_starting = False
        for index, node in enumerate(primaries.values()):
            first, end = (SLOT_COUNT * each // len(shards) for each in (index, index + 1))
            self._tell(node, "CLUSTER", "ADDSLOTSRANGE", first, end - 1)
        for node, other in combinations(self._all, 2):
            self._tell(node, "CLUSTER", "MEET", *other.host.address)
        for shard, node in primaries.items():
            self._tell(node, *self._workload.first_batch(shard))
        for node in replicas:
            self._tell(node, "CLUSTER", "REPLICATE", self._ask(primaries[node.name[0]], "CLUSTER", "MYID"))
        for node in self._all:
            self._wait_until(lambda node=node: self._has_joined(node, len(replicas)), f"{node.name} joins")
        for node in self._all:
            self._tell(node, "CONFIG", "SET", "repl-diskless-sync-delay", self._schedule.sync_delay)

    def _has_joined(self, node: Node, replica_count: int) -> bool:
        is_healthy = _is_healthy([self._ask(node, *command) for command in HEALTH_CHECK])
        return is_healthy and str(self._ask(node, "CLUSTER", "NODES")).count("slave") == replica_count

    def _read_keys(self) -> None:
        self._testbed.run_until(self._testbed.now_ms + 2 * STEP_MS)  # for the last batch
        keys = {}
        for node in self._all:
            if node.is_running and "role:master" in str(self._ask(node, "INFO", "replication")):
                keys[node.name] = self._ask(node, "KEYS", "*")
        keys = {name: each for name, each in keys.items() if isinstance(each, list)}
        if any(owner.name not in keys for owner in self._workload.owners.values()):
            raise FellBehindError("a primary has changed while its keys were read")
        self._workload.record_end(self._at_ms, keys)

    # The schedule

    def _step(self, origin_ms: int) -> None:
        for event in self._schedule.events:
            self._advance(event)
        for node in self._all:
            node.supervise()
            node.check_start()
        self._workload.step(self._at_ms, origin_ms)
        if self._at_ms > self._schedule.end_ms and self._at_ms % CHECK_EVERY_MS == 0:
            self._check_health()

    def _advance(self, event: Event) -> None:
        nodes = [self._nodes[name] for machine in event.machines for name in self._schedule.machines[machine]]
        if event.kind is Kind.RESTORE and self._at_ms == event.backup_ms:
            self._backups.update({(event, node.name): node.host.copy_folder() for node in nodes})
        if self._at_ms == event.at_ms:
            self._testbed.log(str(event))
            for node in nodes:
                self._begin(event, node)
        elif self._at_ms == event.end_ms:
            self._testbed.log(f"{seconds(self._at_ms)} end of {event}")
            for node in nodes:
                if event.kind is Kind.FAIL_DISK:
                    node.heal_disk()
                else:
                    node.allow_start()

    def _begin(self, event: Event, node: Node) -> None:
        def check_save(replies: list[Any]) -> None:
            if replies != ["OK"]:
                self._note(f"{node.name} has not saved: {replies[0] if replies else 'no reply'}")

        match event.kind:
            case Kind.STOP:
                node.stop()
            case Kind.KILL:
                node.kill()
            case Kind.SAVE:
                node.exchange([("SAVE",)], check_save, 2 * NODE_TIMEOUT_MS)
            case Kind.RESTORE:
                node.backup = self._backups[event, node.name]
                node.stop()
            case Kind.FAIL_DISK:
                node.fail_disk()

    def _check_health(self) -> None:
        def judge(replies: dict[str, list[Any]]) -> None:
            if not (self._workload.is_served and all(map(_is_healthy, replies.values()))):
                self._healthy_since_ms = None
            elif self._healthy_since_ms is None:
                self._healthy_since_ms = self._at_ms

        ask_each(self._all, HEALTH_CHECK, judge, CHECK_EVERY_MS)


def _is_healthy(replies: list[Any]) -> bool:
    """Judge a node by its replies to `HEALTH_CHECK`."""
    text = str(replies)
    return "cluster_state:ok" in text and ("role:master" in text or "master_link_status:up" in text)
