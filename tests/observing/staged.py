"""A cluster of any size that exists only as reports, for what processes cannot show cheaply or on cue."""

from __future__ import annotations

import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import trio

from shoal.cli.errors import ConnectionLostError
from shoal.cli.live.monitor import Monitor
from shoal.cli.live.web import build_http_server
from shoal.cli.network.addresses import Address
from shoal.cli.observe.activity import Activity, Counts
from shoal.cli.observe.cluster_poll import ClusterPoll, cluster_members
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.timeline import Timeline
from shoal.cli.topology.views import LiveNode, NodeEntry
from shoal.cluster.slots import SLOT_COUNT
from tests.support.ports import HOST

FIELDS = {
    "shoal_version": "0.2.0",
    "used_memory": "48000000",
    "connected_clients": "21",
    "cluster_state": "ok",
}


class Stage:
    """Stands in for an `Observer`. The first nodes are the primaries, and each has one replica.

    A test changes the attributes, and then plays a round. Nothing ever connects to the addresses.
    """

    def __init__(self, shards: int) -> None:
        self.lines = [_line(index, shards) for index in range(2 * shards)]
        self.fields = dict(FIELDS)
        self.down: set[int] = set()
        self.late: set[int] = set()
        """These nodes keep their last report."""
        self.calls, self.errors = Counter(get=1000), Counter()
        """What each primary counts in each round."""
        self.keys = [1000] * len(self.lines)
        self.migrations = []
        self.plans = []
        """What the first node lists."""
        self.timeline, self._time = Timeline(), time.time()
        self._results, self._ages = {}, {}
        self._read()
        self.monitor = Monitor(self)

    def address(self, index: int) -> Address:
        return Address(self.lines[index].host, self.lines[index].port)

    def change(self, index: int, **fields: object) -> None:
        self.lines[index] = replace(self.lines[index], **fields)

    def fail(self, index: int) -> None:
        self.down.add(index)
        self.change(index, flags=self.lines[index].flags | {"fail"}, connected=False, ping_sent_ms=1)

    def play(self, rounds: int = 1):
        async def run() -> None:
            for _ in range(rounds):
                await self.monitor.update()

        trio.run(run)
        return self.monitor.overview

    async def next_round(self, patience: float) -> None:
        self._time += 1
        self._read()

    def _read(self) -> None:
        for index in range(len(self.lines)):
            address = self.address(index)
            self._ages[address] = self._ages[address] + 1 if index in self.late else 0
            if index in self.late:
                continue
            refusal = ConnectionLostError(f"cannot connect to {address} (Connection refused)")
            self._results[address] = refusal if index in self.down else self._report(index)
        reports = (each for each in self._results.values() if isinstance(each, NodeReport))
        root = next(reports, None) or self.poll.reference
        members = cluster_members(root, self._results)
        for member in members:
            member.is_overdue = self._ages[member.announced] > 0
            member.is_late = self._ages[member.announced] > 2
        self.poll = ClusterPoll(root, members, max(self._ages.values()))

    def _report(self, index: int) -> NodeReport:
        line, address = self.lines[index], self.address(index)
        report = NodeReport(
            LiveNode(line, address, self.keys[index], tuple(self.lines)),
            dict(self.fields),
            self._time,
            0,
            None,
        )
        report.counts.durations, report.slow_commands, report.hot_keys, report.slot_rates = (
            Counter(),
            [],
            [],
            {},
        )
        report.migrations = self.migrations
        report.plans = [] if index else self.plans
        if isinstance(last := self._results.get(address), NodeReport):
            counts = (
                Counts(self.calls.copy(), self.calls.copy(), self.errors.copy()) if line.ranges else Counts()
            )
            counts.durations = Counter({(name, 2): calls for name, calls in counts.calls.items()})
            report.continue_from(last, Activity(1, counts))
        return report


def _line(index: int, shards: int) -> NodeEntry:
    shard, is_primary = index % shards, index < shards
    slots = (SLOT_COUNT * shard // shards, SLOT_COUNT * (shard + 1) // shards - 1)
    return NodeEntry(
        id=f"{index:04}" * 10,
        host=f"192.0.2.{index + 1}",
        port=7000 + index,
        bus_port=17000 + index,
        flags=frozenset({"master" if is_primary else "slave"}),
        primary_id=None if is_primary else f"{shard:04}" * 10,
        config_epoch=shard + 1,
        connected=True,
        ranges=(slots,) if is_primary else (),
    )


@contextmanager
def serving(monitor: Monitor) -> Iterator[str]:
    """Yields the URL of the page, without the token."""
    done = threading.Event()

    async def serve() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                build_http_server(monitor, [], "token", look_up=None, survey=None).serve, listener
            )
            await trio.to_thread.run_sync(done.wait)
            nursery.cancel_scope.cancel()

    with socket.create_server((HOST, 0)) as listener:
        thread = threading.Thread(target=trio.run, args=(serve,))
        thread.start()
        try:
            yield f"http://{HOST}:{listener.getsockname()[1]}/"
        finally:
            done.set()
            thread.join()
