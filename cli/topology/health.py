"""Check the views of all nodes for agreement, open slots and coverage, and report the result.

A report is text in redis-cli's wording, or JSON.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.topology.key_counts import KeyCounts
from shoal.cli.topology.liveness import explain_absence, running_but_unreachable
from shoal.cli.topology.views import LiveNode, SlotRange, Topology
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, ranges_of, ranges_to_bits, slots_of
from shoal.cluster.slots import SLOT_COUNT, slot_ranges

_DETAILS_SHOWN = 5
_SLOTS_WIDTH = 17
"""As wide as a replica's cell, so that a table of nodes fits into 80 columns."""
_REDIS_CLI_NOUNS = {"primary": "master", "replica": "slave"}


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


# --- reports --------------------------------------------------------------------------------------------


def print_check(
    view: Topology, health: Health, printer: Printer, *, show_nodes: bool = True, owners: bool = False
) -> None:
    """Print the checks that precede or follow a command's work. A terminal gets only those that fail."""
    if not printer.is_brief:
        print_full_check(view, health, printer, show_nodes=show_nodes, owners=owners)
        return
    _report_unreachable(view, health, printer)
    _report_open_slots(view, health, printer)
    if health.disagreeing:
        _report_agreement(health, printer)
    if health.uncovered:
        _report_coverage(health, printer)
    if owners and health.multiple_owners:
        _report_owners(health, printer)


def print_full_check(
    view: Topology, health: Health, printer: Printer, *, show_nodes: bool = True, owners: bool = False
) -> None:
    """Print the checks as redis-cli does; with `owners`, also whether a slot is claimed by several nodes."""
    printer.step(f"Performing Cluster Check (using node {view.seed})")
    if show_nodes:
        for node in view.nodes:
            print_node(view, node, printer)
    _report_unreachable(view, health, printer)
    _report_agreement(health, printer)
    printer.step("Check for open slots...")
    _report_open_slots(view, health, printer)
    printer.step("Check slots coverage...")
    _report_coverage(health, printer)
    if owners:
        printer.step("Check for multiple slot owners...")
        _report_owners(health, printer)


def _report_unreachable(view: Topology, health: Health, printer: Printer) -> None:
    for text in health.unreachable:
        address, _, reason = text.partition(" ")
        printer.warning(f"Node did not answer: {with_names(address, view, printer)} {reason}")


def _report_agreement(health: Health, printer: Printer) -> None:
    if health.disagreeing:
        printer.error("Nodes don't agree about configuration!")
        for text in health.disagreeing[:_DETAILS_SHOWN]:
            printer.line(f"   {text}")
    else:
        printer.ok("All nodes agree about slots configuration.")


def _report_coverage(health: Health, printer: Printer) -> None:
    if not health.uncovered:
        printer.ok("All 16384 slots covered.")
    if unserved := ranges_to_bits(health.uncovered) & ~health.unchecked:
        printer.error("Not all 16384 slots are covered by nodes.")
        printer.line(f"   not covered: {format_ranges(ranges_of(unserved))}")
    if health.unchecked:
        printer.error("Not all slots can be checked from here.")
        printer.line(f"   not checked: {format_ranges(ranges_of(health.unchecked))}")


def _report_open_slots(view: Topology, health: Health, printer: Printer) -> None:
    for node in view.primaries:
        for state, marks in (("importing", node.entry.importing), ("migrating", node.entry.migrating)):
            if marks:
                slots = _list_slots([slot for slot, _ in marks], printer)
                printer.warning(f"Node {node.address} has slots in {state} state {slots}.")
    if health.open_slots:
        slots = _list_slots(sorted({opened.slot for opened in health.open_slots}), printer)
        printer.warning(f"The following slots are open: {slots}.")


def _list_slots(slots: list[int], printer: Printer) -> str:
    """Format slots, as ranges on a terminal. Scripts get each number, as from redis-cli."""
    return (
        format_ranges(tuple(slot_ranges(sorted(slots)))) if printer.is_terminal else ",".join(map(str, slots))
    )


def _report_owners(health: Health, printer: Printer) -> None:
    if not health.multiple_owners:
        printer.ok("No multiple owners found.")
    for slot, nodes in sorted(health.multiple_owners.items()):
        printer.warning(f"Slot {slot} has {len(nodes)} owners:")
        for node in nodes:
            printer.line(f"    {node}")


def print_node(view: Topology, node: LiveNode, printer: Printer, indent: str = "") -> None:
    """Print a node in redis-cli's format."""
    role = "primary" if node.entry.is_primary else "replica"
    if printer.mimics_redis_cli:
        role = _REDIS_CLI_NOUNS[role]
    initial = role[0].upper()
    slots = _amount(node.slot_count, "slot", printer)
    printer.line(f"{indent}{initial}: {node.id} {node.address}")
    printer.line(f"{indent}   slots:{format_ranges(node.entry.ranges)} ({slots}) {role}")
    replicas = len(view.replicas_of(node.id))
    if node.is_witness:
        printer.line(f"{indent}   witness")
    elif not node.is_primary:
        printer.line(f"{indent}   replicates {node.entry.primary_id or 'an unknown node'}")
    elif replicas:
        text = f"{replicas} additional replica(s)" if printer.mimics_redis_cli else count(replicas, "replica")
        printer.line(f"{indent}   {text}")
    if node.entry.internal_name:
        printer.line(f"{indent}   name: {node.entry.name}")


def with_names(text: str, view: Topology, printer: Printer) -> str:
    """Add the nodes' host names to their addresses, except in JSON and in redis-cli's words."""
    return view.with_names(text) if printer.is_brief else text


def print_summary(view: Topology, printer: Printer, *, whole: bool = True) -> None:
    """Print each primary's keys, slots and replicas, then the totals. [OK] appears only if `whole`."""
    primaries = view.primaries
    for node in primaries:
        amounts = {"key": node.keys, "slot": node.slot_count, "replica": len(view.replicas_of(node.id))}
        columns = " | ".join(_amount(number, noun, printer) for noun, number in amounts.items())
        printer.paragraph(f"{with_names(str(node.address), view, printer)} ({node.id[:8]}...) -> {columns}.")
    keys = sum(node.keys for node in primaries)
    total = f"{_amount(keys, 'key', printer)} in {_amount(len(primaries), 'primary', printer)}."
    show = printer.ok if whole else printer.line
    show(total)
    printer.line(f"{keys / SLOT_COUNT:.2f} keys per slot on average.")


def _amount(number: int, noun: str, printer: Printer) -> str:
    """Format a count with its noun. redis-cli has older terms, and always uses the plural."""
    if printer.mimics_redis_cli:
        return f"{number} {_REDIS_CLI_NOUNS.get(noun, noun)}s"
    return count(number, noun)


def format_ranges(ranges: tuple[SlotRange, ...]) -> str:
    """`[0-5460],[7]`, as redis-cli writes slots."""
    texts = [f"[{first}-{last}]" if first != last else f"[{first}]" for first, last in ranges]
    return ",".join(texts)


def describe_nodes(view: Topology) -> list[Json]:
    """The nodes for `--json`."""
    return [
        {
            "id": node.id,
            "address": str(node.address),
            "role": node.role,
            "primary_id": node.entry.primary_id,
            "slots": [list(pair) for pair in node.entry.ranges],
            "slot_count": node.slot_count,
            "keys": node.keys,
            "config_epoch": node.entry.config_epoch,
        }
        for node in view.nodes
    ]


def describe_health(health: Health) -> dict[str, Json]:
    """The checks for `--json`."""
    return {
        "nodes_agree": not health.disagreeing,
        "disagreements": list(health.disagreeing),
        "uncovered": [list(pair) for pair in health.uncovered],
        "open_slots": [
            {"slot": opened.slot, "source": opened.source, "target": opened.target}
            for opened in health.open_slots
        ],
        "multiple_owners": {str(slot): list(nodes) for slot, nodes in health.multiple_owners.items()},
        "unreachable": list(health.unreachable),
        "unreachable_from_here": list(health.running_but_unreachable),
    }


def slots_or_primary(node: LiveNode, nodes: Sequence[LiveNode], printer: Printer) -> str:
    """Format a primary's slots, or the address of a replica's primary. On a terminal, the text is short."""
    if node.entry.is_primary:
        text = format_ranges(node.entry.ranges)
        is_too_wide = printer.is_terminal and len(text) > _SLOTS_WIDTH
        return f"{node.slot_count} in {len(node.entry.ranges)} ranges" if is_too_wide else text
    primary_id = node.entry.primary_id or ""
    if followed := next((other for other in nodes if other.id == primary_id), None):
        return f"of {followed.address}"
    listed = (entry for entry in node.view if entry.id == primary_id and entry.is_addressable)
    return f"of {next((str(entry.address) for entry in listed), primary_id[:8])}"


def describe_local(node: LiveNode, pid: int | None) -> dict[str, Json]:
    return {
        "id": node.id,
        "address": str(node.address),
        "role": node.role,
        "primary_id": node.entry.primary_id,
        "slots": [list(pair) for pair in node.entry.ranges],
        "pid": pid,
    }
