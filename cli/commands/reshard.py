"""`shoal reshard`: move slots and their keys to one node."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import partial

from shoal.cli.console.output import Printer, confirm
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.migration.capacity import require_durable_replicas, require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.migration.preparation import (
    RESUMING,
    require_movable,
    resumed_moves,
    warn_of_emptied_primaries,
)
from shoal.cli.migration.saved_plans import encode_plan, remaining_moves
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.planning.display import NOTHING_MOVED, report_dry_run, show_moves, show_outcome
from shoal.cli.planning.planner import Plan, plan_slots
from shoal.cli.planning.proposal import Proposal, propose
from shoal.cli.planning.request import for_count, for_slots
from shoal.cli.topology.databases import home_slot_ranges, moving_databases
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import OpenSlot, format_ranges, print_node
from shoal.cli.topology.liveness import known_ids
from shoal.cli.topology.names import NodeNames
from shoal.cli.topology.planned import with_moves
from shoal.cli.topology.single_shard import check_may_split
from shoal.cli.topology.views import LiveNode, SlotRange, Topology, slots_in
from shoal.cluster.plans import Move
from shoal.cluster.slots import key_slot, slot_ranges

_QUESTIONS = {
    "--slots": ("How many slots?", "How many slots do you want to move (from 1 to 16384)?"),
    "--to": ("To which node (port or address)?", "What is the receiving node ID?"),
    "--from": ("From which nodes (comma-separated, or all)?", "Source node IDs, comma-separated, or all?"),
    "--yes": ("Go ahead?", "Do you want to proceed with the proposed reshard plan?"),
}
"""The question that stands in for each option: for a person, and for a script that expects redis-cli's."""


async def run_reshard(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    sources: str | None,
    target: str | None,
    count: int | None,
    ranges: Sequence[SlotRange],
    databases: Sequence[int] = (),
    keys: Sequence[str] = (),
    dry_run: bool,
    yes: bool,
    force: bool,
) -> None:
    """Move `count` slots, those in `ranges`, or those of `databases` or `keys`, to one node."""
    async with open_cluster(seed, credentials) as cluster:
        open_slots = await require_movable(cluster, printer)
        view = cluster.view
        if databases:
            ranges = home_slot_ranges(view, databases)
        if keys:
            ranges = slot_ranges(sorted({key_slot(os.fsencode(key)) for key in keys}))
        count, sources, target = await _complete(cluster, count, sources, target, bool(ranges), printer)
        request = f"reshard {count} from {sources} to {view.find_member(target).entry.id}"
        journal = Journal("slots", known_ids(view.nodes[0]), request)
        remaining = journal.read(partial(remaining_moves, view))
        if remaining is not None:
            printer.warning(RESUMING)
            proposal = Proposal(Plan(), started=remaining)
        else:
            destination = view.find_primary(target)
            donors = _find_sources(view, sources or "all", destination)
            if ranges:
                proposal = _plan_ranges(donors, destination, ranges, open_slots)
            else:
                proposal = await _plan_count(cluster, donors, destination, count or 0, open_slots, printer)
        moves = proposal.moves
        if not moves:
            if not dry_run:
                journal.delete()
            printer.ok("Nothing to move: the target has these slots already.")
            printer.document(NOTHING_MOVED)
            return
        await _show_moves(cluster, moves, printer)
        # Whoever names the slots knows the outcome.
        outcome = await show_outcome(cluster, proposal, printer) if dry_run or not ranges else {}
        warn_of_emptied_primaries(view, moves, printer)
        check_may_split(view, printer)
        await require_durable_replicas(cluster, moves, printer, dry_run=dry_run)
        await require_room(cluster, moves, printer, force=force)
        await warn_of_plan(cluster, with_moves(view, moves), printer)
        if dry_run:
            report_dry_run(moves, outcome, printer)
            return
        if not confirm(printer, _question("--yes", printer), assume_yes=yes):
            printer.document(NOTHING_MOVED)
            return
        if not ranges:  # named slots need no journal
            journal.save(encode_plan(view, moves))
        with journal.kept_alive():
            printer.document(await move_slots(cluster, moves, printer, options, force=force) | outcome)
        journal.delete()


async def _complete(
    cluster: Cluster,
    count: int | None,
    sources: str | None,
    target: str | None,
    has_ranges: bool,
    printer: Printer,
) -> tuple[int | None, str | None, str]:
    """Return the count, the sources and the target. Ask for those that are needed and missing."""
    lacks_count = count is None and not has_ranges
    lacks_sources = not (sources or has_ranges)
    if (lacks_count or lacks_sources or not target) and printer.is_brief and sys.stdin.isatty():
        _list_primaries(cluster.view, printer)
    if lacks_count:
        count = int(_ask("--slots", printer))
    names = NodeNames(cluster.seed, cluster.credentials)
    if not target:
        target = await names.translate(_ask("--to", printer))
    if lacks_sources:
        sources = await names.translate_list(_ask("--from", printer))
    return count, sources, target


def _find_sources(view: Topology, text: str, destination: LiveNode) -> list[LiveNode]:
    """The nodes named by `--from`, or all other primaries that have slots."""
    if text.strip() == "all":
        return [node for node in view.primaries if node.id != destination.id and node.entry.ranges]
    donors = [view.find_primary(part.strip()) for part in text.split(",") if part.strip()]
    if destination.id in {node.id for node in donors}:
        raise CliError(f"{destination.address} is both source and target; name another one in --from or --to")
    return list({node.id: node for node in donors}.values())


def _plan_ranges(
    donors: Sequence[LiveNode],
    destination: LiveNode,
    ranges: Sequence[SlotRange],
    open_slots: Sequence[OpenSlot],
) -> Proposal:
    """Plan to move exactly these slots. Naming one that is open towards another node is an error."""
    wanted = list(slots_in(ranges))
    elsewhere = {opened.slot: opened.target for opened in open_slots if opened.target != destination.id}
    for slot in elsewhere.keys() & set(wanted):
        raise CliError(
            f"slot {slot} is on its way to {elsewhere[slot]}; finish that first with "
            f"--to {elsewhere[slot]} --ranges {slot}"
        )
    owned = {node.id: node.slots for node in (*donors, destination)}
    return Proposal(plan_slots(for_slots(owned, destination.id, wanted)))


async def _plan_count(
    cluster: Cluster,
    donors: Sequence[LiveNode],
    destination: LiveNode,
    count: int,
    open_slots: Sequence[OpenSlot],
    printer: Printer,
) -> Proposal:
    """Plan to move `count` slots.

    Those that an earlier run left open towards the target come first, and count. Other open slots stay.
    """
    opened = {each.slot for each in open_slots}
    stable = {node.id: [slot for slot in node.slots if slot not in opened] for node in donors}
    arriving = [each for each in open_slots if each.target == destination.id and each.source in stable]
    request = for_count(stable, destination.id, count - len(arriving))
    return await propose(cluster, request, printer, by="slots", force=False, started=resumed_moves(arriving))


async def _show_moves(cluster: Cluster, moves: Sequence[Move], printer: Printer) -> None:
    if printer.is_brief:
        await show_moves(cluster, moves, printer)
    else:
        _show_plan_as_redis_cli(cluster.view, moves, cluster.view.find(moves[0].target), printer)


def _show_plan_as_redis_cli(
    view: Topology, moves: Sequence[Move], destination: LiveNode, printer: Printer
) -> None:
    total = sum(len(move.slots) for move in moves)
    printer.line()
    printer.line(f"Ready to move {count(total, 'slot')}.")
    printer.line("  Source nodes:")
    for move in moves:
        print_node(view, view.find(move.source), printer, "    ")
    printer.line("  Destination node:")
    print_node(view, destination, printer, "    ")
    printer.line("  Resharding plan:")
    for move in moves:
        ranges = format_ranges(tuple(slot_ranges(sorted(move.slots))))
        printer.line(f"    Moving slots {ranges} from {move.source}")
    for line in moving_databases(view, moves):
        printer.line(f"    {line}")


def _list_primaries(view: Topology, printer: Printer) -> None:
    rows = [
        (
            view.with_names(str(node.address)),
            str(node.slot_count),
            str(node.keys) if node.has_key_count else "?",
        )
        for node in sorted(view.primaries, key=lambda node: node.address)
    ]
    printer.table(("primary", "slots", "keys"), rows)


def _question(option: str, printer: Printer) -> str:
    brief, of_redis_cli = _QUESTIONS[option]
    return brief if printer.is_brief else of_redis_cli


def _ask(option: str, printer: Printer) -> str:
    """Prompt for a missing option."""
    if not sys.stdin.isatty():
        raise CliError(f"{option} is missing; give it when not at a terminal")
    print_stderr(_question(option, printer), end=" ")
    answer = sys.stdin.readline().strip()
    if not answer or (option == "--slots" and not answer.isdecimal()):
        raise CliError(f"{answer!r} is no answer to that; give {option}")
    return answer
