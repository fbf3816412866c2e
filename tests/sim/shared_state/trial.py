"""Changes users, libraries and a directive on random nodes, amid partitions, crashes and lost disks.

A name is set any number of times, then deleted, and never used again. What a client was told decides:

- A deleted name is gone from each node that has started since and has caught up, and in the end from all.
- A name's greatest record on any node has a value that was not refused, and that no acknowledged change has
  replaced. In the end, that value is in force everywhere.
- In the end all nodes are equal, and a quiet cluster exchanges nothing.
"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random
from typing import Any

import hiredis

from tests.sim.checkers import Violation
from tests.sim.nodes.client import Command
from tests.sim.nodes.node import PORT, Node
from tests.sim.shared_state.sharing import Sharing, libraries_of, library, users_of

STEPS = 40
LAYOUTS: list[tuple[tuple[int, ...], dict[str, Any]]] = [
    ((0, 0, 0), {}),
    ((1, 1, 1), {}),
    ((2,), {"cluster_replicas_vote": True}),
    ((1, 0, 0), {"appendonly": True, "requirepass": "pw", "masterauth": "pw"}),
    ((1, 1), {"cluster_replicas_vote": True, "appendonly": True}),
]


def value_in(text: str) -> int | None:
    """The number in a user's rules, in a library or in a directive."""
    found = re.search(r"(?:^|~|return )(\d+)", text)
    return int(found[1]) if found else None


@dataclass
class Change:
    value: int | None
    """None deletes the name."""
    sent_ms: int
    acknowledged_ms: float = inf
    ended_ms: float = inf
    """When it got any reply, or its node had died."""
    is_refused: bool = False


@dataclass
class Name:
    kind: str
    text: str
    changes: list[Change] = field(default_factory=list)

    @property
    def deleted_ms(self) -> float:
        return min((each.acknowledged_ms for each in self.changes if each.value is None), default=inf)

    def command(self, value: int | None) -> Command:
        if self.kind == "directive":
            return "CLUSTER", "CONFIG-SET", self.text, value
        if value is None:
            return ("ACL", "DELUSER", self.text) if self.kind == "user" else ("FUNCTION", "DELETE", self.text)
        if self.kind == "user":
            return "ACL", "SETUSER", self.text, "resetkeys", f"~{value}"
        return "FUNCTION", "LOAD", "REPLACE", library(self.text, value)

    def value_on(self, node: Node) -> int | None:
        if self.kind == "directive":
            return node.server.config.latency_monitor_threshold or None
        if self.kind == "user":
            user = node.server.acl.users.get(self.text.encode())
            return user and value_in(user.root.key_rules[0].decode())
        return value_in(libraries_of(node).get(self.text, ""))

    def check(self, value: int | None, where: str) -> None:
        if value not in (allowed := self.allowed_values()):
            cause = "revived" if allowed == {None} else "lost"
            raise Violation(f"{cause}: {self.text} is {value} {where}, not one of {allowed}")

    def allowed_values(self) -> set[int | None]:
        """A deletion also replaces the earlier changes whose outcome is unknown."""
        last_ms = max((each.sent_ms for each in self.changes if each.acknowledged_ms < inf), default=0)
        values = {
            each.value
            for each in self.changes
            if not each.is_refused
            and (each.ended_ms if self.deleted_ms < inf else each.acknowledged_ms) >= last_ms
        }
        return values if last_ms else {None, *values}


class Trial:
    def __init__(self, seed: int) -> None:
        replicas, directives = LAYOUTS[seed % len(LAYOUTS)]
        self.cluster, self.rng = Sharing(seed, replicas, **directives), Random(seed)
        self.names = [Name("directive", "latency-monitor-threshold")]
        self.outcomes: Counter[str] = Counter()
        self._in_use, self._numbers = self.names.copy(), count(1)
        self._started_ms: dict[Node, int] = {}
        self._has_lost_disk = False
        self.cluster.network.max_delay_ms = self.rng.choice([1, 5, 40])

    def run(self) -> None:
        cluster, rng = self.cluster, self.rng
        faults = [
            self._cut,
            self._kill,
            self._kill_while_saving,
            self._pause,
            self._fill_disk,
            self._lose_disk,
            self._black_out,
        ]
        for node in cluster.nodes:
            node.after_turn = self._check_catch_up
        for _ in range(STEPS):
            if rng.random() < 0.3:
                rng.choice(faults)(rng.choice(cluster.nodes))
            for _ in range(rng.randrange(3) if cluster.alive else 0):
                self._change(rng.choice(cluster.alive))
            cluster.run(rng.choice([2, 20, 200, 1000]))
            self._check_order()
        cluster.run(10_000)  # all faults end, and all changes are answered
        cluster.converge()
        self._check_end()

    # --- changes -----------------------------------------------------------------------------------

    def _change(self, node: Node) -> None:
        rng, scheduler = self.rng, self.cluster.scheduler
        if len(self._in_use) < 5:
            self.names.append(Name(rng.choice(["user", "library"]), f"name{next(self._numbers)}"))
            self._in_use.append(self.names[-1])
        name = rng.choice(self._in_use)
        change = Change(next(self._numbers), scheduler.now)
        is_settled = all(each.ended_ms < inf for each in name.changes)
        if name.kind != "directive" and name.changes and rng.random() < (0.4 if is_settled else 0.1):
            change.value = None
            self._in_use.remove(name)
        name.changes.append(change)

        def note(replies: list[Any]) -> None:
            outcome = "unknown"
            if len(replies) == len(commands) or not process.is_alive:
                change.ended_ms = scheduler.now
            if len(replies) == len(commands) and not isinstance(replies[-1], hiredis.ReplyError):
                outcome, change.acknowledged_ms = "acknowledged", scheduler.now
            elif len(replies) == len(commands) and "may still spread" not in str(replies[-1]):
                outcome, change.is_refused = "refused", True
            self.outcomes[outcome] += 1
            node.log(f"{name.text} = {change.value}, sent at {change.sent_ms}: {outcome} {replies[-1:]}")
            client.socket.close()

        client, commands = self.cluster.connect(node), [*self.cluster.login, name.command(change.value)]
        process = node.process
        client.exchange(commands, note)

    # --- faults ------------------------------------------------------------------------------------

    def _later(self, action: Any) -> None:
        self.cluster.scheduler.after(self.rng.choice([50, 500, 2000, 5000]), action)

    def _cut(self, node: Node) -> None:
        network, hosts = self.cluster.network, [each.host for each in self.cluster.nodes]
        side = {node.host, *self.rng.sample(hosts, self.rng.randrange(len(hosts) // 2 + 1))}
        port, one_way = self.rng.choice([None, PORT]), self.rng.random() < 0.2
        cut = network.cut(side, [host for host in hosts if host not in side], port, one_way=one_way)
        self._later(lambda: network.heal(cut))

    def _kill(self, node: Node) -> None:
        if node.is_alive:
            node.kill(loses_power=self.rng.random() < 0.5)
            self._later(lambda: self._start(node))

    def _black_out(self, node: Node) -> None:
        for each in self.cluster.nodes if self.rng.random() < 0.3 else ():
            self._kill(each)

    def _start(self, node: Node) -> None:
        self._started_ms[node] = self.cluster.scheduler.now
        node.start()

    def _kill_while_saving(self, node: Node) -> None:
        def disarm() -> None:
            node.before_disk_change = lambda node, operation: None

        def kill(node: Node, operation: str) -> None:
            if node.server.cluster is not None and self.rng.random() < 0.3:
                disarm()
                self._kill(node)

        node.before_disk_change = kill
        self.cluster.scheduler.after(2000, disarm)

    def _pause(self, node: Node) -> None:
        if node.is_responsive:
            node.pause()
            self._later(node.process.resume)

    def _fill_disk(self, node: Node) -> None:
        if not node.server.config.appendonly:
            node.storage.free_bytes = 0
            self._later(lambda: setattr(node.storage, "free_bytes", None))

    def _lose_disk(self, node: Node) -> None:
        """All but nodes.conf. It happens once, and only if all nodes have all records."""
        cluster = self.cluster
        is_safe = all(
            each.is_alive and not each.server.shared_state.store.save_error for each in cluster.nodes
        )
        if is_safe and cluster.is_equal() and not self._has_lost_disk:
            self._has_lost_disk = True
            self._kill(node)
            node.storage.erase(keep="nodes.conf")

    # --- checks ------------------------------------------------------------------------------------

    def _check_catch_up(self, node: Node) -> None:
        if node in self._started_ms and node.is_alive and node.server.shared_state.has_caught_up:
            started_ms = self._started_ms.pop(node)
            for name in self.names:
                is_gone = name.deleted_ms < started_ms and name.allowed_values() == {None}
                if is_gone and name.text in users_of(node):
                    raise Violation(f"revived: {node} has caught up, but has the deleted {name.text}")

    def _check_order(self) -> None:
        tables = [node.server.shared_state.store.records for node in self.cluster.nodes]
        for name in self.names:
            records = filter(None, [table.get((name.kind.encode(), name.text.encode())) for table in tables])
            greatest = max(records, key=lambda record: record.rank, default=None)
            name.check(greatest and value_in(b" ".join(greatest.value).decode()), "in its greatest record")

    def _check_end(self) -> None:
        cluster, sent = self.cluster, []
        for name in self.names:
            for node in cluster.nodes:
                name.check(name.value_on(node), f"on {node}")
        cluster.run(12_000)
        cluster.network.on_send = lambda socket, item: isinstance(item, bytes) and sent.append(item)
        cluster.run(3000)
        if b"SHARED-SYNC" in b"".join(sent):
            raise Violation("restless: equal nodes still exchange records")
