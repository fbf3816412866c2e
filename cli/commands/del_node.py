"""`shoal del-node`: move a node's slots to the other primaries, and remove it."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TypeGuard

import trio

from shoal.cli.commands.overrides import NO_FAILOVER, STAY_IN_SHARD, overriding
from shoal.cli.console.output import Json, Printer, confirm, refuse_unless_forced
from shoal.cli.console.wording import count
from shoal.cli.diagnosis.losses import recent_loss
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.journal import Journal
from shoal.cli.migration.capacity import require_durable_replicas, require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.migration.preparation import require_movable, resumed_moves
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.planning.display import report_dry_run, show_plan
from shoal.cli.planning.planner import Plan
from shoal.cli.planning.proposal import Proposal, propose
from shoal.cli.planning.request import for_shares
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology import planned
from shoal.cli.topology.conditions import possible_winners, reported_conditions
from shoal.cli.topology.databases import PLAIN_PORT, PLAIN_TLS_PORT
from shoal.cli.topology.discovery import Cluster, expect_ok, open_cluster, read_info, read_node
from shoal.cli.topology.key_counts import total_keys
from shoal.cli.topology.liveness import known_ids, refuse_if_running, running_but_unreachable
from shoal.cli.topology.migrations import running_migrations
from shoal.cli.topology.names import AlreadyReset, find_former_member
from shoal.cli.topology.readiness import read_states
from shoal.cli.topology.single_shard import check_may_split
from shoal.cli.topology.views import LiveNode, Topology, Unreachable
from shoal.cluster.plans import Move
from shoal.support.error_texts import KnownError

_THRESHOLD_PERCENT = 1
_SYNC_START_SECONDS = 10.0
_SYNC_SECONDS = 600.0
_UNKNOWN_OPTION = (KnownError.SYNTAX, KnownError.UNKNOWN_SUBCOMMAND)
_RECOVERING = frozenset({"loading", "empty-primary", "loading-replica", "no-term"})
"""The conditions of a primary that may be waiting for a replica's data."""


async def run_del_node(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    node_id: str,
    dry_run: bool,
    yes: bool,
    by: str | None = None,
    force: bool = False,
    deletes_files: bool = False,
) -> None:
    """Drain the node, reassign its replicas, make all other nodes forget it, and reset it.

    If an earlier run was interrupted, this one takes the remaining steps. `deletes_files` says that the
    caller will delete the node's files. The node must then answer, because they may be the only copy.
    """
    async with open_cluster(seed, credentials) as cluster:
        printer.trace(f"Removing node {node_id} from cluster {seed}")
        node = await _find_node(cluster, node_id)
        if isinstance(node, Unreachable):
            if deletes_files:
                raise CliError(f"Node {node} does not answer, and may have the only copy of keys. Start it.")
            _check_can_forget(cluster, node)
            await _check_owes_nothing(cluster, node, printer, force=force)
        proposal = Proposal(Plan())
        if _is_member(node, cluster):
            proposal = await _plan_drain(cluster, node, by, printer)
        moves = proposal.moves
        outcome: dict[str, Json] = {}
        if moves:
            outcome = await show_plan(cluster, proposal, printer)
            check_may_split(cluster.view, printer)
        await require_durable_replicas(cluster, moves, printer, dry_run=dry_run)
        await require_room(cluster, moves, printer, force=force)
        if not isinstance(node, AlreadyReset):
            await warn_of_plan(cluster, _planned_result(cluster.view, node.entry.id, moves), printer)
        if dry_run:
            report_dry_run(moves, outcome, printer)
            return
        drained: dict[str, Json] = {}
        may_move = bool(moves) and _confirm_drain(printer, yes=yes)
        if _is_member(node, cluster) and node.entry.is_primary:
            async with _keeping_shard(cluster, node.id):  # without moves, it undoes what a killed run has set
                if may_move:
                    drained = await move_slots(cluster, moves, printer, options, force=force) | outcome
        if isinstance(node, Unreachable):
            await _forget_unreachable(cluster, node, printer)
            return
        if isinstance(node, AlreadyReset):
            await _forget(cluster, node.id, printer)
        else:
            await _remove_drained(cluster, node, printer, force=force)
        _journal(node.id).delete()
        printer.result(f"Removed node {node.address}.")
        printer.document({"removed": node.id, **drained})


def _confirm_drain(printer: Printer, *, yes: bool) -> bool:
    if not (yes or sys.stdin.isatty()):
        printer.line("Add --yes to move these slots.")
        return False
    return confirm(printer, "Move these slots and remove the node?", assume_yes=yes)


@asynccontextmanager
async def _keeping_shard(cluster: Cluster, primary_id: str) -> AsyncIterator[None]:
    """Keep a Shoal shard that is drained from following its last slot, which would start needless syncs.

    Other servers may delete the moved keys late, so that a primary without slots would not seem empty.
    """
    async with AsyncExitStack() as stack:
        if "shoal_version" in await read_info(cluster.connection(primary_id), "server"):
            for node_id in (primary_id, *(each.id for each in cluster.view.replicas_of(primary_id))):
                link = cluster.connection(node_id)
                await stack.enter_async_context(overriding(STAY_IN_SHARD, link, node_id, cluster.credentials))
        yield


async def _find_node(cluster: Cluster, text: str) -> LiveNode | Unreachable | AlreadyReset:
    """Find a member, or else a node whose removal has begun."""
    try:
        return cluster.view.find_member(text)
    except CliError:
        former = await find_former_member(cluster, text)
        if former is None or not _is_being_removed(cluster.view, former):
            raise
        return former


def _is_being_removed(view: Topology, former: LiveNode | Unreachable | AlreadyReset) -> bool:
    """Whether a step of the removal is left, or a run was interrupted after the last one."""
    if isinstance(former, LiveNode):
        return True
    node_id = former.id if isinstance(former, AlreadyReset) else former.entry.id
    is_known = any(node_id in known_ids(member) for member in view.nodes)
    return is_known or _journal(node_id).read(bool) is not None


def _journal(node_id: str) -> Journal:
    return Journal("removal", [node_id])


def _is_member(node: LiveNode | Unreachable | AlreadyReset, cluster: Cluster) -> TypeGuard[LiveNode]:
    """Whether the node answers, and the seed still lists it."""
    return isinstance(node, LiveNode) and any(each.id == node.id for each in cluster.view.nodes)


async def _remove_drained(cluster: Cluster, node: LiveNode, printer: Printer, *, force: bool) -> None:
    """Check that a running node has nothing left that the cluster needs, and remove it."""
    if any(node.id in (each.source, each.target) for each in await running_migrations(cluster)):
        raise CliError(f"Node {node.address} takes part in a slot migration. Try again when it has ended.")
    await cluster.load()
    # The cluster has no connection to a node that the seed has forgotten.
    async with connected(node.address, cluster.credentials) as link:
        earlier_loss = recent_loss(await read_info(link, "replication"))
        async with overriding(NO_FAILOVER, link, node.id, cluster.credentials):
            await _check_and_forget(cluster, link, node, printer, force=force)
        await _reset(link, printer)
        # No tool will ask this node again.
        report = recent_loss(await read_info(link, "replication"))
        if report and report != earlier_loss:
            printer.loss(
                f"Node {node.address} has reported a loss of writes. It {report}.", is_accepted=force
            )
        elif report:
            printer.line(f"Before this removal, node {node.address} has reported that it {report}.")


async def _check_and_forget(
    cluster: Cluster, link: Client, node: LiveNode, printer: Printer, *, force: bool
) -> None:
    """Make the other nodes forget this one. An election after the checks would cost the winner's writes."""
    was_replica = not node.entry.is_primary  # a drained primary has handed over all its keys
    node = await _read_drained(link, node.id)
    await _check_owes_nothing(cluster, node, printer, force=force)
    if was_replica:
        await _require_synced(link, printer, force=force)
    await _reassign_replicas(cluster, node, printer)
    informed = await _forget_on_primary(cluster, link, node) if was_replica else None
    try:
        await _forget(cluster, node.id, printer, informed=informed)
    except ReplyError:  # a node refuses to forget its primary
        await _check_not_promoted(link, node, cluster.view)
        raise
    await _check_not_promoted(link, node, cluster.view)


async def _forget_on_primary(cluster: Cluster, link: Client, replica: LiveNode) -> str | None:
    """Make a replica's primary forget it first. No manual failover can then begin, as it needs that node.

    Returns the primary's ID if it has answered. Raises CliError if the replica is already taking over. No
    node has forgotten it then.
    """
    primary_id = replica.entry.primary_id
    if primary_id is None or all(each.id != primary_id for each in cluster.view.nodes):
        return None
    _journal(replica.id).save(True)
    try:
        await cluster.connection(primary_id).call("CLUSTER", "FORGET", replica.id)
    except ReplyError as error:
        if not KnownError.UNKNOWN_NODE.matches(error):
            raise CliError(f"The primary of {replica.address} keeps it: {error}. Try again.") from None
    except ConnectionLostError:
        await _read_drained(link, replica.id)  # the primary may have handed over before it stopped
        return None
    return primary_id


async def _read_drained(link: Client, node_id: str) -> LiveNode:
    """Read the node again. Raises CliError if it is a primary with slots or keys."""
    node = await read_node(link)
    if node.id != node_id:
        raise CliError(f"{node.address} is now node {node.id}, and no longer {node_id}. Try again.")
    if node.entry.ranges:
        raise CliError(f"Node {node.address} is not empty! Reshard data away and try again.")
    if node.entry.is_primary and await total_keys(link, node):
        # Its peers would drop their marks of open slots, and clients could not reach these keys.
        raise CliError(
            f"Node {node.address} has no slots but still holds keys, probably from an unfinished "
            "reshard. Run `shoal fix`, reshard data away and try again."
        )
    return node


async def _check_not_promoted(link: Client, node: LiveNode, view: Topology) -> None:
    """Raise CliError if a failover has given the node slots while the others were told to forget it.

    That takes a forced failover, or a server that refuses the CONFIG of `NO_FAILOVER`.
    """
    if (await read_node(link)).entry.ranges:
        others = [each for each in view.nodes if each.id != node.id]
        # The advice names the former primary only as a last resort, because it may just have died.
        member = min(others, key=lambda each: each.id == node.entry.primary_id).address
        raise CliError(
            f"Node {node.address} has just become a primary, but other nodes have forgotten it. Keep clients "
            "off it, and neither reset it nor reassign its slots. Wait for cluster-blacklist-ttl (a minute "
            f"by default), and see with `shoal check {member}` who serves its slots.\n"
            f"If {node.address} does, it is a member again.\n"
            "If a different node does, each may have writes that the other lacks. Then SAVE and stop "
            f"{node.address}, and bring back missing keys from its snapshot with `shoal restore`.\n"
            f"Only if no node does, send it CLUSTER MEET {member.host} {member.port}."
        )


async def _reset(link: Client, printer: Printer) -> None:
    """Reset the node so that it redirects its clients. Other servers cannot do that."""
    closes_plain_port = await _closes_plain_port(link)
    (reply,) = await link.call_many([("CLUSTER", "RESET", "HARD", "REDIRECT")])
    if isinstance(reply, ReplyError) and any(error.matches(reply) for error in _UNKNOWN_OPTION):
        printer.trace("Sending CLUSTER RESET SOFT to the deleted node.")
        expect_ok(await link.call("CLUSTER", "RESET", "SOFT"), "resetting it")
        printer.line("Stop it now: clients that still use it get CLUSTERDOWN.")
    else:
        expect_ok(reply, "resetting it")
        printer.line("The node is reset, and redirects its clients until you stop it.")
    if closes_plain_port:
        printer.line("Its plain port is closed, so those clients must use another node.")


async def _closes_plain_port(link: Client) -> bool:
    """Whether a node has a plain port that a reset closes."""
    if "shoal_version" not in await read_info(link, "server"):
        return False
    replies = await link.call_many([("CONFIG", "GET", name) for name in (PLAIN_PORT, PLAIN_TLS_PORT)])
    return any(isinstance(reply, list) and reply[1:] not in ([], [b"0"]) for reply in replies)


async def _require_synced(link: Client, printer: Printer, *, force: bool) -> None:
    """Refuse to remove a replica whose keys have not been compared with its primary's. Wait for a sync."""
    started = trio.current_time()
    while (node := await read_node(link)).keys:
        info = await read_info(link, "replication")
        if info.get("master_link_status") != "down":
            return
        timeout = _SYNC_SECONDS if info.get("master_sync_in_progress") == "1" else _SYNC_START_SECONDS
        if force or trio.current_time() - started > timeout:
            loss = (
                f"Node {node.address} is not in sync, so its {count(node.keys, 'key')} may include writes "
                "that its primary lacks."
            )
            remedy = f"Try again when it is; see shoal why {node.address}."
            refuse_unless_forced(printer, [loss], remedy, force=force)
            return
        await trio.sleep(POLL_SECONDS)


async def _plan_drain(cluster: Cluster, node: LiveNode, by: str | None, printer: Printer) -> Proposal:
    """Plan the moves that spread a node's slots over the other primaries.

    Slots that are already on their way out keep their targets.
    """
    is_exporting = any(each.source == node.id for each in await running_migrations(cluster))
    if not (node.entry.ranges or node.entry.migrating or is_exporting):
        return Proposal(Plan())
    open_slots = await require_movable(cluster, printer)
    if any(opened.source != node.id for opened in open_slots):
        raise CliError(f"Node {node.address} is not empty! Some slots are open; run shoal fix and try again.")
    view = cluster.view
    others = [other for other in view.primaries if other.id != node.id]
    targets = [other for other in others if other.entry.ranges] or others
    started = resumed_moves(open_slots)
    if not targets:
        return Proposal(Plan(), started=started)
    weights = {node.id: 0} | {other.id: 1 for other in targets}
    request = for_shares(view, weights, _THRESHOLD_PERCENT, started=started, only_drain=True)
    return await propose(cluster, request, printer, by=by, force=False, started=started)


def _planned_result(view: Topology, node_id: str, moves: list[Move]) -> Topology:
    """Return the cluster as it will be without the node."""
    view = planned.with_moves(view, moves)
    if any(each.entry.ranges for each in view.primaries if each.id != node_id):
        for replica in view.replicas_of(node_id):
            view = planned.with_replica(view, replica.id, _next_primary(view, node_id).id)
    return planned.without_node(view, node_id)


def _check_can_forget(cluster: Cluster, lost: Unreachable) -> None:
    """Raise CliError if an unreachable node still has slots or replicas."""
    owners = {node_id for node in cluster.view.nodes for node_id, _ in node.slot_owners()}
    if lost.entry.id in owners or cluster.view.replicas_of(lost.entry.id):
        refuse_if_running(cluster.view, [lost.entry.id])
        raise CliError(
            f"Node {lost} does not answer but still has slots or replicas; "
            "start it, or let a replica take over with CLUSTER FAILOVER FORCE"
        )


async def _check_owes_nothing(
    cluster: Cluster, node: LiveNode | Unreachable, printer: Printer, *, force: bool
) -> None:
    """Refuse to remove a node without slots that may have data that no other running node has.

    An unreachable replica may go, unless it may be a primary by now. It keeps its files, and its primary
    may be waiting for that decision.
    """

    def refuse(loss: str, remedy: str) -> None:
        refuse_unless_forced(printer, [f"Node {node.address} {loss}."], remedy, force=force)

    if _has_open_slots(cluster.view, node.entry.id):
        refuse(
            "takes part in an unfinished reshard, and may have some of its keys",
            "Make sure that it runs, run `shoal fix`, and try again.",
        )
    if isinstance(node, Unreachable):
        if node.entry.id in possible_winners(await read_states(cluster)):
            refuse(
                "may have won an election, and then has the newest copy of its shard",
                "Start it, and try again.",
            )
    elif not node.entry.is_primary and (problem := await _why_primary_may_lack_data(cluster, node)):
        refuse(
            f"may have the newest or only copy of its shard, because {problem}",
            "Try again when that shard has a working primary.",
        )


def _has_open_slots(view: Topology, node_id: str) -> bool:
    """Whether a node imports a slot, or a primary redirects clients to it."""
    return any(
        (each.id == node_id and each.entry.importing) or node_id in dict(each.entry.migrating).values()
        for each in view.primaries
    )


async def _why_primary_may_lack_data(cluster: Cluster, replica: LiveNode) -> str:
    """Return why a replica's primary may not have all of its data, or an empty string."""
    view = cluster.view
    primary_id = replica.entry.primary_id or ""
    if any(each.id == primary_id for each in view.nodes):
        conditions = reported_conditions((await read_states(cluster)).get(primary_id, {}))
        return "its primary has yet to recover" if _RECOVERING & conditions.keys() else ""
    has_slots = any(primary_id in dict(each.slot_owners()) for each in view.nodes)
    has_data = has_slots or replica.may_have_keys or _has_open_slots(view, primary_id)
    return "its primary does not answer" if has_data else ""


async def _forget_unreachable(cluster: Cluster, lost: Unreachable, printer: Printer) -> None:
    await _forget(cluster, lost.entry.id, printer)
    _journal(lost.entry.id).delete()
    if lost.entry.id in running_but_unreachable(cluster.view):
        printer.warning(f"Node {lost} is unreachable from here, but seems to run: stop or reset it.")
    elif lost.entry.is_addressable:
        printer.warning(f"Node {lost} did not answer: reset it before it is used again.")
    printer.ok(f"Removed node {lost}.")
    printer.document({"removed": lost.entry.id})


def _next_primary(view: Topology, node_id: str) -> LiveNode:
    """Choose the primary with the fewest replicas, for a replica of the node that leaves.

    With a layout, a primary without slots is a spare, and no new shard that needs a replica.
    """
    spares = {each.id for each in view.primaries if each.is_self_managing and not each.entry.ranges}
    return view.least_replicated_primary(excluding={node_id, *spares})


async def _reassign_replicas(cluster: Cluster, node: LiveNode, printer: Printer) -> None:
    for replica in cluster.view.replicas_of(node.id):
        primary = _next_primary(cluster.view, node.id)
        printer.step(f"{replica.address} as replica of {primary.address}")
        reply = await cluster.connection(replica.id).call("CLUSTER", "REPLICATE", primary.id)
        expect_ok(reply, "giving the replica another primary")
        await cluster.load()


async def _forget(cluster: Cluster, node_id: str, printer: Printer, *, informed: str | None = None) -> None:
    """Send CLUSTER FORGET to all other nodes concurrently, so that gossip cannot add the node again.

    `informed` is a node that has had the command already.
    """
    _journal(node_id).save(True)
    printer.trace("Sending CLUSTER FORGET messages to the cluster...")

    async def forget(other: LiveNode) -> None:
        try:
            await cluster.connection(other.id).call("CLUSTER", "FORGET", node_id)
        except ReplyError as error:
            if not KnownError.UNKNOWN_NODE.matches(error):
                raise
        except ConnectionLostError as problem:
            printer.warning(f"{problem}; it still knows the removed node")

    await for_each([node for node in cluster.view.nodes if node.id not in (node_id, informed)], forget)
