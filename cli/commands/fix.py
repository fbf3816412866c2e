"""`shoal fix`: close open slots, cover unowned slots and move stray keys to their owner."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

from shoal.cli.console.output import Json, Printer, confirm, refuse_unless_forced, text_of
from shoal.cli.console.wording import count
from shoal.cli.diagnosis import briefs
from shoal.cli.diagnosis.reachability import forced_repair, may_advise
from shoal.cli.diagnosis.rules import run_rules
from shoal.cli.diagnosis.service import GRACE_SECONDS, find_outages, wait_for_service
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.migration.conflicts import PREFIX, Conflict
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.progress import progress_for
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Command, Credentials
from shoal.cli.observe.cluster_poll import poll_from_view
from shoal.cli.repair import lost_nodes, reset_seed
from shoal.cli.repair.plan import (
    Repair,
    collect_facts,
    mistaken_views,
    plan_repairs,
    suspect_slots,
)
from shoal.cli.repair.slot_repair import Repairer
from shoal.cli.repair.stray_keys import count_with_hidden_keys, name_strays
from shoal.cli.repair.successors import find_successors, missing_targets, parse_shards
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import (
    Health,
    check_slots,
    describe_health,
    describe_nodes,
    format_ranges,
    print_check,
    print_summary,
)
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.migrations import wait_for_migrations
from shoal.cli.topology.readiness import GossipNudger, read_states, wait_for_client_addresses
from shoal.cli.topology.views import Topology
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import SLOT_COUNT, slot_ranges

_AGREEMENT_TIMEOUTS = (2.0, 4.0, 8.0)
_CONFLICTS_NAMED = 10
_MAX_ROUNDS = 3
"""Gossip can change a broken slot during its repair, which then needs another plan."""
_RECOVERY_TIMEOUT = 20.0
"""Seconds to wait for service after a repair. A durable shard must first sync a new replica."""
_REJOIN_TIMEOUT = 3.0
"""Seconds to wait for a returning node to catch up. The replies to its first pings are enough."""


async def run_fix(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    search_multiple_owners: bool,
    with_unreachable: bool,
    discard_strays: bool = False,
    dry_run: bool,
    yes: bool,
    force: bool,
) -> None:
    """Give every slot one agreed owner that holds all its keys. Succeeds if all shards then serve.

    First let the nodes resolve what they can. A primary that was failed over returns with its old slots, and
    becomes a replica once it learns of its successor. Treating it as a second owner would merge its stale
    data.
    """
    async with _open_for_repair(seed, credentials) as cluster:
        first_view = cluster.view
        await _refuse_reset_seed(cluster, printer)
        recovery = await _plan_recovery(cluster, printer) if with_unreachable else lost_nodes.Recovery()
        recovers = bool(recovery.sentences) and not dry_run
        if recovers:
            if not confirm(printer, "Go on without the absent nodes?", assume_yes=yes):
                printer.document(_document(cluster.view, check_slots(cluster.view), [], 0))
                return
            await lost_nodes.apply_recovery(cluster, recovery)
        await _wait_until_stable(cluster, printer, options)
        diagnose = partial(
            _diagnose, cluster, first_view, printer, search_multiple_owners, discard_strays, force=force
        )
        repairs = await diagnose()
        mistaken = mistaken_views(cluster.view)
        if repairs and lost_nodes.absent_owners(cluster.view) and not with_unreachable:
            _refuse_with_unreachable(cluster.view, printer, repairs)
            return
        recovered = recovery.slots if dry_run else 0
        repairs = [repair for repair in repairs if not recovered >> repair.slot & 1]
        await lost_nodes.refuse_to_drop_keys(cluster, repairs)
        _show_plan(cluster.view, repairs, mistaken, printer)
        await _check_strays(cluster, repairs, printer, search_multiple_owners, dry_run=dry_run, force=force)
        if with_unreachable:
            _state_given_up(repairs, printer)
        if dry_run or not (repairs or mistaken):
            await _report_without_repair(cluster, repairs, printer, has_recovered=recovers)
            return
        needs_consent = any(repair.needs_consent for repair in repairs)
        if needs_consent and not confirm(printer, "Fix these problems as planned?", assume_yes=yes):
            printer.document(_document(cluster.view, check_slots(cluster.view), repairs, 0))
            return
        outcome = await _repair_in_rounds(
            cluster, repairs, diagnose, printer, options, with_unreachable=with_unreachable, yes=yes
        )
        await _report_kept_strays(cluster, outcome.left, printer)
        await lost_nodes.report_kept_copies(cluster, repairs, printer, is_accepted=force or with_unreachable)
        _report_left_open(cluster.view, [] if with_unreachable else outcome.left, printer)
        outages = await _check_service(cluster, printer, has_acted=True)
        health = check_slots(cluster.view)
        if (outcome.left or not (health.sound and outcome.is_agreed)) and not printer.errors:
            printer.error(f"The repair is not complete. See shoal check {cluster.seed}")
        printer.document(
            _document(cluster.view, health, repairs, outcome.keys_moved, outcome.conflicts, outages)
        )


class _Outcome(NamedTuple):
    left: Sequence[Repair]
    is_agreed: bool
    keys_moved: int
    conflicts: Sequence[Conflict]


async def _repair_in_rounds(
    cluster: Cluster,
    planned: Sequence[Repair],
    diagnose: Callable[[], Awaitable[list[Repair]]],
    printer: Printer,
    options: MigrateOptions,
    *,
    with_unreachable: bool,
    yes: bool,
) -> _Outcome:
    """Repair and diagnose again, until nothing is left that the user has agreed to."""
    left = planned
    keys_moved = 0
    conflicts: list[Conflict] = []
    try:
        for _ in range(_MAX_ROUNDS):
            doable = [repair for repair in left if with_unreachable or not repair.lost]
            moved, failures = await _repair(cluster, doable, printer, options, conflicts)
            keys_moved += moved
            is_agreed = await _reach_agreement(cluster)
            left = await diagnose()
            is_done = not (left or failures)
            if is_done or cluster.view.unreachable or _needs_new_consent(planned, left, yes=yes):
                break
            await lost_nodes.refuse_to_drop_keys(cluster, left)
    finally:
        _report_conflicts(conflicts, printer)
    return _Outcome(left, is_agreed, keys_moved, conflicts)


def _state_given_up(repairs: Sequence[Repair], printer: Printer) -> None:
    if slots := sum(bool(each.claim or each.lost) for each in repairs):
        loss = f"Any keys that only absent nodes have in {count(slots, 'slot')} are lost."
        printer.loss(loss, is_accepted=True)


async def _refuse_reset_seed(cluster: Cluster, printer: Printer) -> None:
    seed = cluster.view.nodes[0]
    link = cluster.connection(seed.id)
    await reset_seed.refuse_if_removed(seed, link)
    await reset_seed.refuse_if_still_member(seed, link, printer)


@asynccontextmanager
async def _open_for_repair(seed: Address, credentials: Credentials) -> AsyncIterator[Cluster]:
    """Like `open_cluster`, but add advice to the error if a node is lost.

    The repair does not go on without that node, whose keys the user has not agreed to give up.
    """
    async with open_cluster(seed, credentials) as cluster:
        try:
            yield cluster
        except ConnectionLostError as lost:
            advice = "The repair has stopped. Start that node or wait for its failover, then run this again."
            raise ConnectionLostError(str(lost), [*lost.details, advice]) from lost


async def _report_without_repair(
    cluster: Cluster, repairs: Sequence[Repair], printer: Printer, *, has_recovered: bool
) -> None:
    """End a dry run, or one that found no slot to repair."""
    outages = await _check_service(cluster, printer, has_acted=has_recovered)
    health = check_slots(cluster.view)
    if (repairs or not health.sound) and not printer.errors:
        printer.fail("The slots need a repair.")
    printer.document(_document(cluster.view, health, repairs, 0, outages=outages))
    if printer.is_brief and not printer.errors:
        printer.ok("The cluster serves again." if has_recovered else "Nothing to repair.")


async def _check_service(cluster: Cluster, printer: Printer, *, has_acted: bool) -> list[Json]:
    """Report the shards that do not serve despite a sound slot map. A repair gets time to take effect."""
    if not check_slots(cluster.view).sound:
        return []
    states = await wait_for_service(cluster, _RECOVERY_TIMEOUT if has_acted else GRACE_SECONDS)
    if not check_slots(cluster.view).sound:
        printer.error(f"A node has failed, or slots have moved meanwhile. See shoal check {cluster.seed}")
    poll = poll_from_view(cluster.view, states)
    outages = find_outages(poll)
    for outage in outages:
        printer.error(briefs.condition_line(poll, outage))
    return [briefs.describe_outage(poll, outage) for outage in outages]


async def _wait_until_stable(cluster: Cluster, printer: Printer, options: MigrateOptions) -> None:
    """Let the nodes finish their migrations and agree. Raises CliError if a repair would be unsafe."""
    if stalled := await wait_for_migrations(cluster, printer, options.timeout_ms / 1000):
        poll = poll_from_view(cluster.view, {}, stalled)
        details = [str(line) for line in briefs.migration_lines(poll, run_rules(poll))]
        details.append("Run this again when the migrations have ended.")
        raise CliError("slots are being migrated, and only the nodes know which copy counts", details)
    await cluster.wait_for_agreement(_REJOIN_TIMEOUT)
    await lost_nodes.require_down(cluster)


def _needs_new_consent(planned: Sequence[Repair], left: Sequence[Repair], *, yes: bool) -> bool:
    """Whether another round would go beyond the plan that was shown.

    Even --yes covers no further deletion: current keys that a round has failed to move look like stray ones.
    """
    shown = {repair.slot for repair in planned}
    if any(repair.discards or (repair.stray_holders and repair.slot not in shown) for repair in left):
        return True
    return not yes and any(repair.needs_consent for repair in left)


async def _report_kept_strays(cluster: Cluster, left: Sequence[Repair], printer: Printer) -> None:
    """Name the keys outside their owner that a repair with --erase-stray-keys has left alone."""
    if names := await name_strays(cluster, [repair for repair in left if repair.discards]):
        printer.error(
            f"These keys are still outside their slot's owner, and may be the only copies: {names}. "
            "To keep them, run this again without --erase-stray-keys."
        )


async def _check_strays(
    cluster: Cluster,
    repairs: Sequence[Repair],
    printer: Printer,
    search_multiple_owners: bool,
    *,
    dry_run: bool,
    force: bool,
) -> None:
    """Refuse a plan that brings back stray keys, unless forced. Name those that it deletes on request."""
    names = await name_strays(cluster, repairs)
    if not names:
        return
    if any(repair.discards for repair in repairs):
        printer.loss(
            f"This repair deletes stray keys, which may be the only copies: {names}", is_accepted=True
        )
        return
    loss = f"This repair brings back stray keys, which may be outdated or deleted by now: {names}"
    search = " --search-multiple-owners" if search_multiple_owners else ""
    remedy = (
        "After an interrupted move or repair, they are the only copies. If the slots' owners have all that "
        f"you need, delete them with `shoal fix {cluster.seed}{search} --erase-stray-keys`."
    )
    if dry_run and not force:  # it goes on, to report the whole plan
        printer.error(f"{loss}. {remedy} To bring them back, add --force.")
    else:
        refuse_unless_forced(printer, [loss], remedy, force=force)


async def _plan_recovery(cluster: Cluster, printer: Printer) -> lost_nodes.Recovery:
    """Plan and print which replicas take over and which nodes are forgotten, for a forced repair."""
    await cluster.wait_for_agreement(_REJOIN_TIMEOUT)
    await lost_nodes.require_down(cluster)
    recovery = await lost_nodes.plan_recovery(cluster)
    if recovery.sentences:
        printer.step("Plan for the absent nodes:")
    for sentence in recovery.sentences:
        printer.line(sentence)
    if recovery.sentences:
        printer.loss("Any writes that only the absent nodes have are lost.", is_accepted=True)
    return recovery


async def _diagnose(
    cluster: Cluster,
    first_view: Topology,
    printer: Printer,
    search_multiple_owners: bool,
    discard_strays: bool,
    *,
    force: bool,
) -> list[Repair]:
    """Report the problems and plan the repairs."""
    view = cluster.view
    reset_seed.refuse_if_nodes_vanished(first_view, view)
    suspects = suspect_slots(view)
    searched = range(SLOT_COUNT) if search_multiple_owners else suspects
    held = await count_with_hidden_keys(cluster, searched, printer, force=force)
    counts = {slot: held.get(slot, {}) for slot in (*suspects, *held)}
    if not printer.is_brief:
        print_summary(view, printer)
    print_check(view, check_slots(view, counts), printer, owners=search_multiple_owners)
    successors: dict[str, str] = {}
    if missing_targets(view):
        (shards,) = await cluster.connection(view.nodes[0].id).call_many([("CLUSTER", "SHARDS")])
        successors = find_successors(view, counts, parse_shards(shards))
    facts = collect_facts(view, counts, successors)
    states = await read_states(cluster) if view.claimed_bits != ALL_SLOTS else {}
    durable_replicas = max(map(needed_replicas, states.values()), default=0)
    return plan_repairs(view, facts, discard_strays=discard_strays, durable_replicas=durable_replicas)


def _may_advise_force(view: Topology) -> bool:
    """Whether the rules allow the advice to repair without the absent nodes."""
    poll = poll_from_view(view, {})
    return may_advise(poll, forced_repair(poll))


def _refuse_with_unreachable(view: Topology, printer: Printer, repairs: Sequence[Repair]) -> None:
    lost = lost_nodes.absent_owners(view)
    last_resort = (
        " Do not use --fix-with-unreachable-primaries before the cluster has marked them as failed,"
        " or you know that they have stopped. They may still serve beyond a partition."
    )
    if _may_advise_force(view):
        last_resort = " If they are gone for good, use --fix-with-unreachable-primaries."
    printer.error(
        f"{count(len(lost), 'primary')} {'does' if len(lost) == 1 else 'do'} not answer, and fixing "
        f"{count(len(repairs), 'slot')} without all primaries is dangerous: "
        "their slots would be given to other nodes, and their keys lost when they come back. "
        f"Start them, or wait for their replicas to take over.{last_resort}"
    )
    printer.document(_document(view, check_slots(view), repairs, 0))


def _report_conflicts(conflicts: Sequence[Conflict], printer: Printer) -> None:
    for each in conflicts[:_CONFLICTS_NAMED]:
        printer.warning(
            f"{text_of(each.key)} had two values. It keeps the owner's, and the other one is now in "
            f"{text_of(each.saved_as)}"
        )
    if conflicts:
        printer.warning(
            f"{count(len(conflicts), 'key')} had two values. "
            f"Review the keys that match {PREFIX}*, then delete them."
        )


def _report_left_open(view: Topology, repairs: Sequence[Repair], printer: Printer) -> None:
    """Report slots that stay open because some of their keys may exist only on an unreachable node.

    If they were closed, clients would write those keys again, and each would have two values when the node
    returns.
    """
    last_resort = " If it is gone for good, use --fix-with-unreachable-primaries; these keys are lost then."
    for lost in view.unreachable:
        slots = [repair.slot for repair in repairs if repair.lost == lost.entry.id]
        if slots:
            printer.error(
                f"Slots {format_ranges(tuple(slot_ranges(slots)))} stay open: they were on their way to "
                f"{lost}, which does not answer, and nobody has taken over from "
                "it. Keys that had arrived are only there. Start it and run this again."
                + (last_resort if _may_advise_force(view) else "")
            )


def _show_plan(
    view: Topology, repairs: Sequence[Repair], mistaken: dict[str, dict[int, str]], printer: Printer
) -> None:
    """Print the plan, grouping slots that get the same repair."""
    groups: dict[tuple[object, ...], list[Repair]] = {}
    for repair in repairs:
        groups.setdefault(repair.shape, []).append(repair)
    if groups or mistaken:
        printer.step("Plan:")
    for group in groups.values():
        ranges = format_ranges(tuple(slot_ranges(repair.slot for repair in group)))
        noun = "Slot" if len(group) == 1 else f"{len(group)} slots"
        printer.line(f"{noun} {ranges}: {group[0].problem}")
        for sentence in explain(view, group[0]):
            printer.line(f"   {sentence}")
    for node, owners in mistaken.items():
        ranges = format_ranges(tuple(slot_ranges(sorted(owners))))
        printer.line(f"Tell {view.find(node).address} who owns {ranges}")


def explain(view: Topology, repair: Repair) -> list[str]:
    """Describe a repair, one line per step."""

    def names(nodes: Sequence[str]) -> str:
        return ", ".join(str(view.find(node).address) for node in nodes)

    if repair.rivals:
        return [f"leave it to you, because its database is on {names([repair.owner, *repair.rivals])}"]
    sentences: list[str] = []
    if repair.lost:
        sentences.append(
            "only with --fix-with-unreachable-primaries, as a node that does not answer may have keys of it:"
        )
    if repair.move_from is not None and repair.owner in repair.stray_holders:
        sentences.append(
            f"move it from {names([repair.move_from])} to the stray keys on {names([repair.owner])}"
        )
    elif repair.move_from is not None:
        sentences.append(f"finish the move from {names([repair.move_from])} to {names([repair.owner])}")
    elif repair.claim:
        sentences.append(f"give it to {names([repair.owner])}")
    else:
        sentences.append(f"leave it with {names([repair.owner])}")
    if repair.discards:
        sentences.append(f"delete what {names(repair.yielding)} has of it")
    elif repair.yielding:
        sentences.append(f"bring together there what {names(repair.yielding)} has of it")
    if repair.close:
        sentences.append(f"close it on {names(repair.close)}")
    return sentences


async def _repair(
    cluster: Cluster,
    repairs: Sequence[Repair],
    printer: Printer,
    options: MigrateOptions,
    conflicts: list[Conflict],
) -> tuple[int, list[CliError]]:
    """Execute the plan. Returns the number of keys moved and the failures.

    This clears the errors of the first diagnosis. The final diagnosis reports those that remain.
    """
    if any(repair.claim for repair in repairs):
        printer.step("Fixing slots coverage...")
    with progress_for(printer) as progress:
        repairer = Repairer(cluster, options, progress, conflicts)
        await repairer.execute(repairs)
    printer.clear_problems()
    for failure in dict.fromkeys(repairer.failures.values()):
        printer.error(str(failure))
        for detail in failure.details:
            printer.line(f"   {detail}")
    done = repairer.slots_repaired
    keys = repairer.keys_moved
    if repairs:
        printer.result(f"Repaired {done} of {count(len(repairs), 'slot')}, moved {count(keys, 'key')}.")
    if repairer.keys_discarded:
        printer.line(f"Deleted {count(repairer.keys_discarded, 'stray key')}.")
    return repairer.keys_moved, list(repairer.failures.values())


async def _reach_agreement(cluster: Cluster) -> bool:
    """Wait until all nodes agree on the slot owners. Returns False if they never do.

    CLUSTER MEET speeds up gossip first. A primary may still have the wrong owner if that node has the greater
    epoch, so it is then corrected with SETSLOT.
    """
    if await cluster.wait_for_agreement(0):
        return True
    for timeout in _AGREEMENT_TIMEOUTS:
        view = await cluster.load()
        await GossipNudger().nudge(cluster.links, {node.address: node.view for node in view.nodes})
        await wait_for_client_addresses(cluster.links)
        if await cluster.wait_for_agreement(timeout):
            return True
        for node, owners in mistaken_views(cluster.view).items():
            commands: list[Command] = [
                ("CLUSTER", "SETSLOT", slot, "NODE", owner) for slot, owner in owners.items()
            ]
            await cluster.connection(node).call_many(commands)
    return False


def _document(
    view: Topology,
    health: Health,
    repairs: Sequence[Repair],
    keys_moved: int,
    conflicts: Sequence[Conflict] = (),
    outages: Sequence[Json] = (),
) -> dict[str, Json]:
    return {
        "sound": health.sound and not outages,
        "outages": list(outages),
        **describe_health(health),
        "moved_keys": keys_moved,
        "conflicts": [{"key": text_of(each.key), "saved_as": text_of(each.saved_as)} for each in conflicts],
        "repairs": [
            {
                "slot": repair.slot,
                "problem": repair.problem,
                "owner": repair.owner,
                "stray_keys_on": list(repair.stray_holders),
                "steps": explain(view, repair),
            }
            for repair in repairs
        ],
        "nodes": describe_nodes(view),
    }
