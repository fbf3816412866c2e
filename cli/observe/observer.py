"""Finds the nodes of a cluster and keeps reading them.

Unlike `topology.discovery.Cluster`, it does not wait for a node that hangs, and it outlives any failure.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from math import inf

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.events import NodeEvent, derive_notes
from shoal.cli.observe.probe import Probe
from shoal.cli.observe.reading import Reading
from shoal.cli.observe.survey import Survey
from shoal.cli.observe.timeline import Timeline
from shoal.cluster.state.changes import state_changed

INTERVAL_SECONDS = 1.0
MAX_NODES = 2000


class Observer:
    survey: Survey

    def __init__(
        self, seed: Address, credentials: Credentials, nursery: trio.Nursery, with_traffic: bool
    ) -> None:
        self.timeline = Timeline()
        self._seed, self._credentials, self._nursery = seed, credentials, nursery
        self._with_traffic = with_traffic
        self._probes: dict[Address, Probe] = {}
        self._recorded: dict[str, Reading] = {}
        """By node id, the last reading whose events are in the timeline."""
        self._round_started = trio.current_time()

    async def start(self) -> None:
        """Take the first survey. Raises CliError if the seed cannot be read."""
        await _read(self._probe_only([self._seed]), inf)
        first = self._probes[self._seed].result
        if not isinstance(first, Reading):
            raise first or CliError(f"{self._seed} did not answer")
        self.survey = Survey(first, {self._seed: first})
        await self._update(inf)
        self._round_started = trio.current_time()

    async def next_round(self, patience: float = INTERVAL_SECONDS) -> None:
        """Take the next survey when it is due. A node slower than `patience` keeps its last result."""
        await trio.sleep_until(self._round_started + INTERVAL_SECONDS)
        self._round_started = trio.current_time()
        await _read(self._probes.values(), patience)
        self._combine()
        await self._update(patience)

    async def _update(self, patience: float) -> None:
        """Read the addresses that are new, and collect the events."""
        members, live = self.survey.members.values(), self.survey.live.values()
        working = [reading.node.address for reading in live] or [self._seed]
        announced = [member.announced for member in members if member.line.is_addressable]
        if added := self._probe_only([*working, *announced[:MAX_NODES]]):
            await _read(added, patience)
            self._combine()
        self._recorded = {key: each for key, each in self._recorded.items() if key in self.survey.members}
        for member, reading in self.survey.live.items():
            for event in _new_events(self._recorded.get(member.id), reading):
                self.timeline.add(member.id, event)
            self._recorded[member.id] = reading

    def _probe_only(self, addresses: list[Address]) -> list[Probe]:
        """Return the probes that are new."""
        for address in self._probes.keys() - addresses:
            self._probes.pop(address).scope.cancel()
        added = {
            address: Probe(address, self._credentials, with_traffic=self._with_traffic)
            for address in addresses
            if address not in self._probes
        }
        for probe in added.values():
            self._nursery.start_soon(probe.run)
        self._probes |= added
        return list(added.values())

    def _combine(self) -> None:
        """Follow the member that knows most others, in case the seed has left the cluster.

        If no member answers but the seed's address does, the cluster was replaced with a new one.
        """
        results = {address: probe.result for address, probe in self._probes.items()}
        readings = [result for result in results.values() if isinstance(result, Reading)]
        members = [reading for reading in readings if reading.node.id in self.survey.members]
        roots = members or [reading for reading in readings if reading.node.address == self._seed]
        self.survey = Survey(max(roots, key=lambda each: len(each.lines), default=self.survey.root), results)


async def _read(probes: Iterable[Probe], patience: float) -> None:
    """Start a reading on each probe, and wait for those that did not fail last time."""
    started = [(probe.result, probe.request()) for probe in probes]
    with trio.move_on_after(patience):
        for last_result, done in started:
            if not isinstance(last_result, CliError):
                await done.wait()


def _new_events(before: Reading | None, after: Reading) -> list[NodeEvent]:
    if after.events is not None:
        known = {event.id: event for event in before.events or ()} if before is not None else {}
        return [event for event in after.events if known.get(event.id) is not event]
    if before is None:
        return []
    notes = list(derive_notes(before.node.view, after.node.view))
    if before.is_ok != after.is_ok:
        notes.append(state_changed(after.is_ok))
    return [NodeEvent(note, after.time, after.time) for note in notes]


@asynccontextmanager
async def observing(
    seed: Address, credentials: Credentials, *, with_traffic: bool = False
) -> AsyncIterator[Observer]:
    async with trio.open_nursery() as nursery:
        observer = Observer(seed, credentials, nursery, with_traffic)
        await observer.start()
        yield observer
        nursery.cancel_scope.cancel()
