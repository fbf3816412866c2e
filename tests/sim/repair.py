"""`shoal fix`: the real `cli/repair/plan.py`, executed by a model of `cli/repair/slot_repair.py`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from shoal.cli.network.addresses import Address
from shoal.cli.repair.plan import Repair, SlotFacts, collect_facts, plan_repairs, slots_in_question
from shoal.cli.topology.views import LiveNode, Topology, parse_cluster_nodes
from shoal.cluster.events import AddSlots, BumpEpoch, DelSlots, SetSlotImporting, SetSlotNode, SetSlotStable
from shoal.cluster.reports import cluster_nodes
from tests.sim.data import Version
from tests.sim.reshard import Choice, Script, StepFailed, Tool, keep_source

if TYPE_CHECKING:
    from tests.sim.process import Process


class Fixer(Tool):
    """One run of the command."""

    def read_topology(self) -> Topology:
        """Raises StepFailed if a node does not answer, because a repair could lose its keys."""
        nodes = []
        for process in self.world.operator.expected_members():
            machine = process.machine
            if machine is None or process.paused:
                raise StepFailed("a node does not answer")
            lines = tuple(parse_cluster_nodes(cluster_nodes(machine.view).decode()))
            own = next(line for line in lines if line.is_myself)
            keys = sum(map(len, process.data.slots.values()))
            nodes.append(LiveNode(own, Address(process.ip, own.port), keys, lines))
        return Topology(nodes[0].address, tuple(nodes))

    def facts(self, view: Topology, *, everywhere: bool) -> list[SlotFacts]:
        """Describe the slots that need repair. `everywhere` also searches for stray keys."""
        slots = set(slots_in_question(view))
        if everywhere:
            slots.update(self.world.busy_slots)
        holders = {node.id: self._process(node.id) for node in view.primaries}
        counts = {
            slot: {
                node_id: count
                for node_id, process in holders.items()
                if (count := process.data.count_keys_in_slot(slot))
            }
            for slot in sorted(slots)
        }
        return collect_facts(view, counts)

    def fix(self, *, everywhere: bool = False) -> Script[None]:
        """Repair every slot."""
        view = self.read_topology()
        facts = {each.slot: each for each in self.facts(view, everywhere=everywhere)}
        repairs = plan_repairs(view, facts.values())
        for repair in repairs:
            self.world.log(f"fix: {repair}")
        for repair in repairs:
            if repair.claim:
                yield from self._assign(view, repair)
        for repair in repairs:
            if repair.move_from is not None:
                source, target = self._process(repair.move_from), self._process(repair.owner)
                yield from self.move(source, target, [repair.slot])
        for repair in repairs:
            if repair.yielding and not repair.claim:
                yield from self._assign(view, repair)
        for repair in repairs:
            yield from self._collect(repair, facts[repair.slot])

    def _assign(self, view: Topology, repair: Repair) -> Script[None]:
        """Mark the slot as importing on the yielding nodes, claim it, and announce the owner."""
        slot, owner = repair.slot, self._process(repair.owner)
        for node_id in repair.yielding:
            node = self._process(node_id)
            self.require(node, SetSlotStable(slot))
            self.ask(node, DelSlots((slot,)))
            self.require(node, SetSlotImporting(slot, repair.owner))
            yield self.pause()
        if repair.claim:
            if repair.owner in repair.close:
                self.require(owner, SetSlotStable(slot))
            self.ask(owner, DelSlots((slot,)))
            self.require(owner, AddSlots((slot,)))
            self.require(owner, BumpEpoch())
            yield self.pause()
        if repair.yielding:
            for node in self._primaries(view):
                if node is not owner:
                    self.ask(node, SetSlotNode(slot, repair.owner))
                    yield self.pause()

    def _collect(self, repair: Repair, facts: SlotFacts) -> Script[None]:
        """Move the remaining keys to the owner, and close the slot."""
        for node_id in repair.yielding:
            choose = _choice_between(node_id, repair.owner, facts)
            yield from self.drain(self._process(node_id), self._process(repair.owner), repair.slot, choose)
        for node_id in (*repair.yielding, *repair.close):
            self.ask(self._process(node_id), SetSlotStable(repair.slot))
            yield self.pause()

    def _primaries(self, view: Topology) -> Iterable[Process]:
        return [self._process(node.id) for node in view.primaries]

    def _process(self, node_id: str) -> Process:
        for process in self.world.processes:
            if process.machine is not None and process.machine.view.myself.id == node_id:
                return process
        raise StepFailed(f"{node_id} does not answer")


def _choice_between(source: str, target: str, facts: SlotFacts) -> Choice:
    """Resolve a key with two values as an operator would: prefer the node that served the slot.

    If neither or both did, keep the greater value.
    """
    if facts.claimants == (source,):
        return keep_source
    if facts.claimants == (target,):
        return _keep_target
    return _keep_greater


def _keep_target(at_source: Version, at_target: Version) -> Version:
    return at_target


def _keep_greater(at_source: Version, at_target: Version) -> Version:
    return at_source if at_source.number > at_target.number else at_target
