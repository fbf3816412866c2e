"""What `shoal fix` does: the real plan (`cli/repair/plan.py`), carried out as `cli/repair/slot_repair.py`
does."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from shoal.cli.network.addresses import Address
from shoal.cli.repair.plan import Repair, SlotFacts, collect_facts, plan_repairs, slots_in_question
from shoal.cli.topology.views import LiveNode, Topology, parse_cluster_nodes
from shoal.cluster.events import AddSlots, BumpEpoch, DelSlots, SetSlotImporting, SetSlotNode, SetSlotStable
from shoal.cluster.reports import cluster_nodes
from tests.sim.data import Version
from tests.sim.moving import Choice, Script, StepFailed, Tool, keep_sources

if TYPE_CHECKING:
    from tests.sim.process import Process


class Fixer(Tool):
    """One run of the command."""

    def look(self) -> Topology:
        """What every node says. StepFailed if a primary does not answer: its keys could be lost."""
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
        """What there is to know about slots that are not in order; `everywhere` looks for stray keys too."""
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
        """Bring every slot in order."""
        view = self.look()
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
        """Shelter, claim and tell."""
        slot, owner = repair.slot, self._process(repair.owner)
        for node_id in repair.yielding:
            node = self._process(node_id)
            self.insist(node, SetSlotStable(slot))
            self.ask(node, DelSlots((slot,)))
            self.insist(node, SetSlotImporting(slot, repair.owner))
            yield self.pause()
        if repair.claim:
            if repair.owner in repair.close:
                self.insist(owner, SetSlotStable(slot))
            self.ask(owner, DelSlots((slot,)))
            self.insist(owner, AddSlots((slot,)))
            self.insist(owner, BumpEpoch())
            yield self.pause()
        if repair.yielding:
            for node in self._primaries(view):
                if node is not owner:
                    self.ask(node, SetSlotNode(slot, repair.owner))
                    yield self.pause()

    def _collect(self, repair: Repair, facts: SlotFacts) -> Script[None]:
        """Gather and close."""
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
    """What an operator does about a key with two values: keep that of the node which served the slot.

    If none did, or both, the greater one.
    """
    if facts.claimants == (source,):
        return keep_sources
    if facts.claimants == (target,):
        return _keep_targets
    return _keep_greater


def _keep_targets(sources: Version, targets: Version) -> Version:
    return targets


def _keep_greater(sources: Version, targets: Version) -> Version:
    return sources if sources.number > targets.number else targets
