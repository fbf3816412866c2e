"""Clients that write, delete, push, pop and block. They work in bursts, because commands cost CPU time."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import Any

import hiredis

from tests.sim.checkers import Violation
from tests.sim.checkers.datasets import owns
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster
from tests.sim.planned.ledger import Queue, Register

MAX_REDIRECTS = 4
RECONNECT_SHARE = 0.15
"""Of the bursts. A new connection goes to any node that claims the slot, even if that has been replaced."""
REGISTERS_PER_SLOT = 2
JOBS_PER_COMMAND = 3

NO_REPLY = object()


class _Session:
    """A cluster client for one slot. It never times out, so a command cannot run after the next one."""

    def __init__(self, cluster: PlannedCluster, rng: Random, slot: int) -> None:
        self._cluster = cluster
        self._rng = rng
        self.slot = slot
        self.is_busy = False
        self._node: Node | None = None
        self._connections: dict[Node, Client] = {}

    def _call(self, command: Command, record: Callable[[Any], None]) -> None:
        """Send a command, and pass its reply or NO_REPLY to `record`. An error is not passed on."""
        self.is_busy = True
        if self._node is None or not self._node.is_alive:
            claimants = [node for node in self._cluster.alive if owns(node, self.slot)]
            self._node = self._rng.choice(claimants or self._cluster.alive or self._cluster.nodes)
        self._send(self._node, [command], record, MAX_REDIRECTS)

    def _send(self, node: Node, commands: list[Command], record: Callable[[Any], None], hops: int) -> None:
        def finish(replies: list[Any]) -> None:
            if len(replies) == len(commands):
                reply = replies[-1]
            else:
                reply = hiredis.ReplyError("refused") if client.socket.is_refused else NO_REPLY
            words = str(reply).split() if isinstance(reply, hiredis.ReplyError) else [""]
            # As in Redis, a redirect has no address if another node has taken that of the owner.
            if words[0] not in ("MOVED", "ASK") or not hops or words[2].startswith(":"):
                self._finish(node, commands[-1], reply, record)
                return
            other = next(each for each in self._cluster.nodes if words[2].startswith(f"{each.host}:"))
            if words[0] == "MOVED":
                self._node = other
            self._send(other, [("ASKING",)] * (words[0] == "ASK") + commands[-1:], record, hops - 1)

        client = self._connections.get(node)
        if client is None or not client.socket.is_open:
            client = self._connections[node] = self._cluster.connect(node)
        client.exchange(commands, finish)

    def _finish(self, node: Node, command: Command, reply: Any, record: Callable[[Any], None]) -> None:
        shown = "no reply" if reply is NO_REPLY else reply
        self._cluster.note(f"client to {node}: {' '.join(map(str, command))} -> {shown}")
        self.is_busy = False
        is_error = isinstance(reply, hiredis.ReplyError)
        if is_error:
            self._node = None
        else:
            self._cluster.counts["unanswered commands" if reply is NO_REPLY else "acknowledged writes"] += 1
            try:
                record(reply)
            except Violation as violation:
                self._cluster.fail(f"{violation}, on {node}")
        self._go_on(has_failed=is_error or reply is NO_REPLY)

    def _go_on(self, *, has_failed: bool) -> None:
        raise NotImplementedError

    def _pop(self, queue: Queue, command: Command, count: int, jobs_in: Callable[[Any], list[str]]) -> None:
        scheduler = self._cluster.scheduler
        began_ms = scheduler.now

        def record(reply: Any) -> None:
            if reply is NO_REPLY:
                queue.record_unanswered_pop(count, began_ms, scheduler.now)
            elif reply is None:
                queue.may_exist = False
            else:
                queue.record_pop([int(job) for job in jobs_in(reply)], scheduler.now)

        self._call(command, record)


class Worker(_Session):
    """Waits in BLPOP, without a timeout. After a failure, it rests until it is woken."""

    def __init__(self, cluster: PlannedCluster, rng: Random, slot: int, queue: Queue) -> None:
        super().__init__(cluster, rng, slot)
        self._queue = queue

    def wake(self) -> None:
        if not self.is_busy:
            self._pop(self._queue, ("BLPOP", self._queue.key, 0), 1, lambda reply: reply[1:])

    def _go_on(self, *, has_failed: bool) -> None:
        if not has_failed:
            self._cluster.scheduler.after(self._rng.choice([0, 0, 50]), self.wake)


class Probe(_Session):
    """Sends one write that changes nothing. The other clients may be waiting on a node that cannot reply."""

    def __init__(self, cluster: PlannedCluster, rng: Random, slot: int, served: set[int]) -> None:
        super().__init__(cluster, rng, slot)
        self._served = served
        self._call(("DEL", f"{tag_of(slot)}probe"), lambda reply: None)

    def _go_on(self, *, has_failed: bool) -> None:
        for client in self._connections.values():
            client.socket.close()
        if not has_failed:
            self._served.add(self.slot)


class Writer(_Session):
    """Sends all commands for the keys of one slot, except the worker's."""

    def __init__(self, cluster: PlannedCluster, rng: Random, slot: int) -> None:
        super().__init__(cluster, rng, slot)
        tag = tag_of(slot)
        self.registers = [Register(f"{tag}slot{slot}:key{at}") for at in range(REGISTERS_PER_SLOT)]
        self.queues = [Queue(f"{tag}slot{slot}:jobs"), Queue(f"{tag}slot{slot}:tasks")]
        self.worker = Worker(cluster, rng, slot, self.queues[1])
        self.is_draining = False
        """Whether it only deletes and pops."""
        self._commands_left = 0

    @property
    def is_drained(self) -> bool:
        return not (self.is_busy or self._keys_to_remove())

    def _keys_to_remove(self) -> list[Register | Queue]:
        return [each for each in (*self.registers, *self.queues) if each.may_exist]

    def check_all_keys(self) -> None:
        """Drain the slot, including the keys that should be absent already."""
        self.is_draining = True
        for key in (*self.registers, *self.queues):
            key.may_exist = True

    def burst(self, commands: int) -> None:
        if self._rng.random() < RECONNECT_SHARE:
            self._node = None
        self._commands_left = max(self._commands_left, commands)
        self.worker.wake()
        self._send_next()

    def _go_on(self, *, has_failed: bool) -> None:
        pause_ms = self._rng.choice([10, self._cluster.options.tick_ms // 2] if has_failed else [0, 0, 10])
        self._cluster.scheduler.after(pause_ms, self._send_next)

    def _send_next(self) -> None:
        if self.is_busy or self._commands_left <= 0:
            return
        self._commands_left -= 1
        if self.is_draining:
            self._remove_any()
        elif self._rng.random() < 0.35:
            self._remove(self._rng.choice([*self.registers, self.queues[0]]))
        elif self._rng.random() < 0.5:
            self._push(self._rng.choice(self.queues))
        else:
            self._write(self._rng.choice(self.registers), f"at-{self._cluster.scheduler.now}")

    def _remove_any(self) -> None:
        """Remove a key. With none left, one more command may find a key that has returned."""
        keys = self._keys_to_remove()
        if not keys:
            self._commands_left = 0
        self._remove(self._rng.choice(keys or [*self.registers, self.queues[0]]))

    def _remove(self, key: Register | Queue) -> None:
        if isinstance(key, Register):
            self._write(key, None)
        else:
            count = self._rng.choice([1, JOBS_PER_COMMAND]) * (4 if self.is_draining else 1)
            self._pop(key, ("LPOP", key.key, count), count, lambda reply: reply)

    def _write(self, register: Register, value: str | None) -> None:
        def record(reply: Any) -> None:
            if reply is NO_REPLY:
                register.record_unanswered_write(value)
            else:
                register.record_write(value, replaced=reply)

        self._call(("GETDEL", register.key) if value is None else ("SET", register.key, value, "GET"), record)

    def _push(self, queue: Queue) -> None:
        def record(reply: Any) -> None:
            if reply is not NO_REPLY:
                queue.record_push(jobs)

        jobs = queue.new_jobs(self._rng.randint(1, JOBS_PER_COMMAND), self._cluster.scheduler.now)
        self._call(("RPUSH", queue.key, *jobs), record)


class Workload:
    def __init__(self, cluster: PlannedCluster, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        self.writers = {slot: Writer(cluster, rng, slot) for slot in cluster.options.busy_slots}

    def burst(self, slots: Iterable[int], commands: int) -> None:
        for slot in slots:
            self.writers[slot].burst(commands)

    def probe(self, slots: Iterable[int], served: set[int]) -> None:
        """Send a write for each slot, and add the slot to `served` when that has succeeded."""
        for slot in slots:
            Probe(self._cluster, self._rng, slot, served)

    def drain(self, slots: Iterable[int]) -> None:
        """Empty these slots, and keep them empty until `refill`."""
        for slot in slots:
            self.writers[slot].is_draining = True
            self.writers[slot].burst(20)

    def refill(self) -> None:
        for writer in self.writers.values():
            writer.is_draining = False
