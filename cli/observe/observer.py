"""Finds the nodes of a cluster, or the replicas of a standalone server, and keeps polling them.

Unlike `topology.discovery.Cluster`, it does not wait for a node that hangs, and it outlives any failure.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Collection, Iterable
from contextlib import asynccontextmanager
from math import inf

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.cluster_poll import ClusterPoll, Member, cluster_members
from shoal.cli.observe.events import NodeEvent, derive_notes
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.probe import Probe
from shoal.cli.observe.standalone import StandaloneNodes, standalone_notes
from shoal.cli.observe.timeline import Coverage, Timeline
from shoal.cli.topology.endpoints import Endpoints
from shoal.cluster.state.changes import state_changed
from shoal.cluster.state.history import CAPACITY, Kind, Note

INTERVAL_SECONDS = 1.0
MAX_NODES = 2000
_HOPS = 3
"""How often one round follows new addresses. A replica's siblings are two hops away."""
_REPORTER = "this tool"


class Observer:
    poll: ClusterPoll

    def __init__(
        self,
        seed: Address,
        credentials: Credentials,
        nursery: trio.Nursery,
        with_traffic: bool,
        local: Collection[Address],
    ) -> None:
        self.timeline = Timeline()
        self._seed = seed
        self._credentials = credentials
        self._nursery = nursery
        self._with_traffic = with_traffic
        self._local = local
        self._endpoints = Endpoints(seed)
        self._standalone = StandaloneNodes(seed)
        self._probes: dict[Address, Probe] = {}
        self._recorded: dict[str, NodeReport] = {}
        """By node id, the last report whose events are in the timeline."""
        self._first_read: dict[str, float] = {}
        """By node id, when the tool first had a report."""
        self._last_members: dict[str, Member] = {}
        self._round_started = trio.current_time()

    async def start(self) -> None:
        """Poll all nodes for the first time. Raises CliError if the seed cannot be read."""
        await _read(self._probe_only([self._seed]), inf)
        first = self._probes[self._seed].result
        if not isinstance(first, NodeReport):
            raise first or CliError(f"{self._seed} did not answer")
        self._endpoints = Endpoints(self._seed, first.endpoint_type)
        self.seed_node = first.node
        self.poll = self._build_poll(first)
        await self._update(inf)
        self._round_started = trio.current_time()

    async def next_round(self, timeout: float = INTERVAL_SECONDS) -> None:
        """Poll all nodes again when that is due. A node slower than `timeout` keeps its last result."""
        await trio.sleep_until(self._round_started + INTERVAL_SECONDS)
        self._round_started = trio.current_time()
        await _read(self._probes.values(), timeout)
        self._combine()
        await self._update(timeout)

    async def _update(self, timeout: float) -> None:
        """Read the addresses that are new, and collect the events."""
        for _ in range(_HOPS):
            members = self.poll.members.values()
            live = self.poll.live.values()
            working = [report.node.address for report in live] or [self._seed]
            announced = [
                address for member in members if member.entry.is_addressable for address in member.probed
            ]
            wanted = [*announced, *self._former_addresses()]
            if not (added := self._probe_only([*working, *wanted[:MAX_NODES]])):
                break
            await _read(added, timeout)
            self._combine()
        self._collect_events()

    def _former_addresses(self) -> list[Address]:
        """Return where the members that have lost their address may run again, under a new ID."""
        lost = [member for member in self.poll.members.values() if "noaddr" in member.entry.flags]
        found = [address for member in lost for address in self.poll.former_addresses(member)]
        return [*self._local, *found] if lost else []

    def _collect_events(self) -> None:
        """Add the events of the latest poll to the timeline."""
        for member in self.poll.members.values():
            if member.report is not None:
                self._add_start(member, member.report)
            if not self.poll.is_cluster and (before := self._last_members.get(member.id)):
                for note in standalone_notes(before, member):
                    self.timeline.add(_REPORTER, NodeEvent(note, time.time(), time.time()))
        self._last_members = self.poll.members
        self._recorded = {key: each for key, each in self._recorded.items() if key in self.poll.members}
        for member, report in self.poll.live.items():
            for event in _new_events(self._recorded.get(member.id), report):
                self.timeline.add(member.id, event)
            self._recorded[member.id] = report
        self._first_read = {key: self._first_read.get(key, each.time) for key, each in self._recorded.items()}
        self.timeline.hide_old_news(
            {
                member.id: _coverage(report, self._first_read[member.id])
                for member, report in self.poll.live.items()
                if report.is_cluster and not member.is_late
            }
        )

    def _add_start(self, member: Member, report: NodeReport) -> None:
        """Add a start event, derived from the node's uptime.

        No node records its own start. In a cluster, only a restart is news.
        """
        last = self._recorded.get(member.id)
        is_new = last.fields.get("run_id") != report.fields.get("run_id") if last else not report.is_cluster
        if is_new and (uptime := report.uptime) is not None and 0 <= uptime < report.time:
            note = Note(Kind.MEMBER, member.id, f"{member.id} was started")
            self.timeline.add(member.id, NodeEvent(note, report.time - uptime, report.time))

    def _probe_only(self, addresses: list[Address]) -> list[Probe]:
        """Start and stop probes so that exactly these addresses are polled, and return the new ones."""
        for address in self._probes.keys() - addresses:
            self._probes.pop(address).scope.cancel()
        added = {
            address: Probe(
                address, self._credentials, with_traffic=self._with_traffic, is_seed=address == self._seed
            )
            for address in addresses
            if address not in self._probes
        }
        for probe in added.values():
            self._nursery.start_soon(probe.run)
        self._probes |= added
        return list(added.values())

    def _combine(self) -> None:
        """Rebuild the poll from the member that knows most others, since the seed may have left.

        If no member answers but the seed's address does, the cluster was replaced with a new one.
        """
        reports = [probe.result for probe in self._probes.values() if isinstance(probe.result, NodeReport)]
        members = [report for report in reports if report.node.id in self.poll.members]
        candidates = members or [report for report in reports if report.node.address == self._seed]
        reference = max(candidates, key=lambda each: len(each.entries), default=self.poll.reference)
        self.poll = self._build_poll(reference)

    def _build_poll(self, reference: NodeReport) -> ClusterPoll:
        """Combine the probes' latest results into a view of the cluster that `reference` belongs to."""
        results = {address: probe.result for address, probe in self._probes.items()}
        now = trio.current_time()
        members = (
            cluster_members(reference, results, self._endpoints)
            if reference.is_cluster
            else self._standalone.members(results, now)
        )
        for member in members:
            if member.report is not None:
                probe = self._probes[member.report.node.address]
                member.is_overdue = probe.is_overdue
                member.is_late = probe.is_late
            member.is_local = member.announced in self._local or member.entry.address in self._local
        ages = (probe.age for probe in self._probes.values() if not probe.hangs)
        return ClusterPoll(reference, members, max(ages, default=0))


async def _read(probes: Iterable[Probe], timeout: float) -> None:
    """Start a poll on each probe, and wait for those that do not hang."""
    started = [(probe.hangs, probe.request()) for probe in probes]
    with trio.move_on_after(timeout):
        for hangs, done in started:
            if not hangs:
                await done.wait()


def _coverage(report: NodeReport, first_read: float) -> Coverage:
    """A node's own history begins at its start, unless it is full. Inferred events begin with the tool."""
    start = first_read if report.events is None or report.started is None else report.started
    if report.events is not None and len(report.events) >= CAPACITY:
        start = report.events[0].last
    return Coverage(max(start, report.started or 0), report.time, report.entries)


def _new_events(before: NodeReport | None, after: NodeReport) -> list[NodeEvent]:
    """Return a node's events since its previous report: those it reports, or else inferred ones."""
    if after.events is not None:
        known = {event.id: event for event in before.events or ()} if before is not None else {}
        return [event for event in after.events if known.get(event.id) is not event]
    if before is None or not after.is_cluster:
        return []
    notes = list(derive_notes(before.node.view, after.node.view))
    if before.is_ok != after.is_ok:
        notes.append(state_changed(after.is_ok))
    return [NodeEvent(note, after.time, after.time) for note in notes]


@asynccontextmanager
async def observing(
    seed: Address, credentials: Credentials, *, with_traffic: bool = False, local: Collection[Address] = ()
) -> AsyncIterator[Observer]:
    async with trio.open_nursery() as nursery:
        observer = Observer(seed, credentials, nursery, with_traffic, local)
        await observer.start()
        yield observer
        nursery.cancel_scope.cancel()
