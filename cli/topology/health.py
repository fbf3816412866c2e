"""Health checks over the views of all nodes: agreement, open slots and coverage. No I/O."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from shoal.cli.console.wording import count
from shoal.cli.topology.key_counts import KeyCounts
from shoal.cli.topology.liveness import explain_absence, running_but_unreachable
from shoal.cli.topology.views import SlotRange, Topology
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, ranges_of, ranges_to_bits, slots_of


@dataclass(frozen=True, slots=True)
class OpenSlot:
    """A slot that is moving from `source` to `target`. In a normal migration, both ends mark it."""

    slot: int
    source: str
    target: str
    source_marked: bool
    target_marked: bool


@dataclass(frozen=True, slots=True)
class Health:
    """The result of all checks. `multiple_owners` maps a slot to the nodes that claim it or hold its keys."""

    disagreeing: tuple[str, ...]
    open_slots: tuple[OpenSlot, ...]
    uncovered: tuple[SlotRange, ...]
    multiple_owners: dict[int, list[str]]
    unreachable: tuple[str, ...]
    running_but_unreachable: tuple[str, ...]
    """The IDs of the nodes that are running, but that the tool could not read."""
    unchecked: int
    """The slot set of those nodes. It is part of `uncovered`, which has all slots that no answer claims."""

    @property
    def agreed_and_covered(self) -> bool:
        """Whether slots may be moved. Open slots are allowed, because the move may close them."""
        return not (self.disagreeing or self.uncovered)

    @property
    def sound(self) -> bool:
        return self.agreed_and_covered and not self.open_slots


def check_slots(view: Topology, counts: KeyCounts | None = None) -> Health:
    """Run all checks. With `counts`, also find nodes that hold keys of slots that they do not own."""
    unclaimed = ALL_SLOTS & ~view.claimed_bits
    running = running_but_unreachable(view)
    running_entries = {entry for node in view.nodes for entry in node.view if entry.id in running}
    return Health(
        disagreeing=tuple(_disagreements(view)),
        open_slots=tuple(find_open_slots(view)),
        uncovered=ranges_of(unclaimed),
        multiple_owners=_multiple_owners(view, counts or {}),
        unreachable=tuple(
            f"{lost} ({lost.entry.id[:8]}...): {explain_absence(view, lost)}" for lost in view.unreachable
        ),
        running_but_unreachable=tuple(sorted(running)),
        unchecked=unclaimed & ranges_to_bits(pair for entry in running_entries for pair in entry.ranges),
    )


def _multiple_owners(view: Topology, counts: KeyCounts) -> dict[int, list[str]]:
    """Map each slot that several primaries claim or have keys of to their addresses."""
    suspects = {slot for slot, holders in counts.items() if holders}.union(slots_of(view.contested_bits))
    claimants = view.owners(among=bits_of(suspects))
    owners = {slot: {*claimants.get(slot, ()), *counts.get(slot, ())} for slot in suspects}
    return {
        slot: [str(node.address) for node in view.primaries if node.id in ids]
        for slot, ids in sorted(owners.items())
        if len(ids) > 1
    }


def find_open_slots(view: Topology) -> list[OpenSlot]:
    """Pair up the marks of sources and targets. The result is sorted by slot."""
    marks: dict[tuple[int, str, str], set[str]] = {}
    for node in view.primaries:
        for slot, target in node.entry.migrating:
            marks.setdefault((slot, node.id, target), set()).add("source")
        for slot, source in node.entry.importing:
            marks.setdefault((slot, source, node.id), set()).add("target")
    return [
        OpenSlot(slot, source, target, "source" in ends, "target" in ends)
        for (slot, source, target), ends in sorted(marks.items())
    ]


def _disagreements(view: Topology) -> list[str]:
    """Describe each node whose slot map differs from the most common one."""
    views = {node.id: node.slot_owners() for node in view.nodes}
    common, agreeing = Counter(views.values()).most_common(1)[0]
    if agreeing == len(views):
        return []
    expected = {node_id: ranges_to_bits(ranges) for node_id, ranges in common}
    sentences: list[str] = []
    for node in view.nodes:
        if views[node.id] == common:
            continue
        believed = {entry.id: entry.slot_bits for entry in node.view}
        differing = 0
        for node_id in expected.keys() | believed.keys():
            differing |= expected.get(node_id, 0) ^ believed.get(node_id, 0)
        slot = next(slots_of(differing), 0)
        sentences.append(
            f"{node.address} sees {count(differing.bit_count(), 'slot')} otherwise than most nodes; "
            f"slot {slot}: {_owner_of(slot, believed)} instead of {_owner_of(slot, expected)}"
        )
    return sentences


def _owner_of(slot: int, owned: dict[str, int]) -> str:
    return next((node_id for node_id, bits in owned.items() if bits >> slot & 1), "nobody")
