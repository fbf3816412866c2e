"""The reactor serves the bus and runs periodic work between its turns, and counts neither as one."""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Iterator
from math import inf

import pytest
import trio
import trio.testing

from shoal.node.implementation import IS_COMPILED
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.without_epoll import HAS_EPOLL
from shoal.node.runtime.periodic import Periodic
from tests.unit.runtime.network.bus_events import until
from tests.unit.runtime.reactor_parts import NoEffects, new_server

ROUNDS = 50
needs_compiled_loop = pytest.mark.skipif(not (IS_COMPILED and HAS_EPOLL), reason="needs the compiled loop")


class Node(trio.abc.Instrument):
    """A reactor whose bus is a socket pair. Each batch makes the next one ready, `ROUNDS` times."""

    def __init__(self) -> None:
        self.reactor = Reactor(new_server(), NoEffects(), None)
        self.counts: Counter[str] = Counter()
        self.is_routine = True
        self.done = trio.Event()
        self.bus, self.peer = socket.socketpair()
        self.reactor.add_bus(self.bus.fileno(), self._serve_bus)
        ms_until_job = self.reactor.ms_until_job
        self.reactor.ms_until_job = lambda *jobs: self.counts.update(["asked"]) or ms_until_job(*jobs)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.counts["task steps"] += 1

    def _serve_bus(self) -> bool:
        self.bus.recv(1)
        self.counts["batches"] += 1
        if self.counts["batches"] < ROUNDS:
            self.peer.send(b"x")
        else:
            self.done.set()
        return self.is_routine


@pytest.fixture
async def node(nursery: trio.Nursery):
    node = Node()
    with node.bus, node.peer:
        nursery.start_soon(node.reactor.run)
        await trio.testing.wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(node)
        node.counts.clear()
        yield node
        node.reactor.stop()


async def test_packets_cause_no_turn(node):
    turns = node.reactor.server.statistics.turns
    node.peer.send(b"x")
    await node.done.wait()
    assert node.reactor.server.statistics.turns == turns


@needs_compiled_loop
@pytest.mark.parametrize("is_routine", [True, False])
async def test_packets_cause_no_task_switch_and_only_routine_ones_leave_the_jobs_unasked(node, is_routine):
    node.is_routine = is_routine
    node.peer.send(b"x")
    await node.done.wait()
    assert node.counts["task steps"] < 10
    assert node.counts["asked"] < 10 if is_routine else node.counts["asked"] >= ROUNDS


@needs_compiled_loop
async def test_periodic_work_causes_no_task_switch(node):
    def run() -> Iterator[float]:
        yield from [0.001] * ROUNDS
        node.done.set()
        yield inf

    node.reactor.start_periodic(Periodic(run()))
    await node.done.wait()
    assert node.counts["task steps"] < 10


async def test_a_task_wakes_periodic_work_while_the_reactor_sleeps(node):
    def run() -> Iterator[float]:
        yield inf
        node.done.set()
        yield inf

    periodic = Periodic(run())
    node.reactor.start_periodic(periodic)
    await until(lambda: node.reactor.periodic.next_at == inf and node.reactor._alarm is not None)
    assert not node.done.is_set()
    periodic.wake()
    await until(node.done.is_set)


async def test_a_flood_of_packets_starves_neither_periodic_work_nor_tasks(node):
    def run() -> Iterator[float]:
        while True:
            yield 0.001
            node.counts["ticks"] += 1

    node.reactor.serve_bus = lambda: True  # the socket stays readable
    node.peer.send(b"x")
    node.reactor.start_periodic(Periodic(run()))
    await trio.sleep(0.005)
    await until(lambda: node.counts["ticks"] >= 3)


async def test_no_packet_and_no_command_follows_periodic_work_that_stops_the_node():
    node = Node()
    client, theirs = socket.socketpair()
    theirs.setblocking(False)
    node.reactor.accept(theirs)

    def run() -> Iterator[float]:
        yield 0.001
        client.send(b"SET k v\r\n")
        node.peer.send(b"x")
        node.reactor.stop()
        nursery.cancel_scope.cancel()
        yield inf

    with client, theirs, node.bus, node.peer:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.reactor.run)
            node.reactor.start_periodic(Periodic(run()))
    assert not node.counts["batches"]
    assert not len(node.reactor.server.keyspace)
