"""`shoal scale`: add or remove shards and replicas of a local cluster.

Each step compares the cluster as it is with the wanted shape, and nothing else records the progress. So the
same command finishes a run that was interrupted. The steps keep the data safe in this order: a new shard gets
its replicas before it gets slots, and a shard loses its replicas only after it has lost its slots.
The oldest nodes stay, because clients know their ports.
"""

from __future__ import annotations

import io
import signal
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from shoal.cli.commands.add_node import run_add_node
from shoal.cli.commands.del_node import run_del_node
from shoal.cli.console.output import Json, Printer, confirm
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.banner import print_nodes
from shoal.cli.local.membership import read_membership, seed_addresses
from shoal.cli.local.single_nodes import discard_node, require_growable, unused_port
from shoal.cli.local.startup import when_ready
from shoal.cli.local.state import LocalCluster, locked, require_state, save_state
from shoal.cli.local.voting import let_replicas_vote, majority_warnings
from shoal.cli.migration.capacity import require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.migration.preparation import require_movable, resumed_moves
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.planning.display import report_dry_run, show_plan
from shoal.cli.planning.proposal import Proposal, no_room, propose
from shoal.cli.planning.request import for_shares
from shoal.cli.planning.stages import move_in_stages
from shoal.cli.rolling.handover import take_over
from shoal.cli.topology.discovery import Cluster, expect_ok, open_cluster
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.readiness import read_state
from shoal.cli.topology.single_shard import check_may_split
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.plans import Move

_THRESHOLD_PERCENT = 1


@dataclass(frozen=True, slots=True)
class Shard:
    primary: LiveNode
    replicas: Sequence[LiveNode]
    """The oldest comes first."""


def shards_by_age(view: Topology, ports: Sequence[int]) -> list[Shard]:
    """The shards in the order in which they stay. `ports` lists the nodes from the oldest to the newest."""

    def age(node: LiveNode) -> int:
        return ports.index(node.address.port)

    shards = [Shard(node, sorted(view.replicas_of(node.id), key=age)) for node in view.primaries]
    return sorted(
        shards,
        key=lambda shard: (not shard.primary.entry.ranges, min(map(age, (shard.primary, *shard.replicas)))),
    )


async def run_scale(
    directory: Path,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    primaries: int | None,
    replicas: int | None,
    by: str | None,
    dry_run: bool,
    yes: bool,
    force: bool,
) -> None:
    """Give the cluster this shape. Slots move only if `primaries` is given."""
    with locked(directory):
        local = require_state(directory)
        _require_scalable(directory, local)
        scaler = Scaler(directory, credentials, printer, options, by, force)
        replicas = local.replicas if replicas is None else replicas
        async with scaler.open() as cluster:
            view = cluster.view
            wanted = primaries or sum(bool(node.entry.ranges) for node in view.primaries)
            needed = needed_replicas(await read_state(cluster.connection(view.nodes[0].id)))
        if replicas < needed:
            raise CliError(
                f"durable mode needs {count(needed, 'replica')} for each primary; give more --replicas"
            )
        ends_single_shard = wanted > 1 and check_may_split(view, printer)
        if dry_run:
            await scaler.preview(wanted, replicas, divides_slots=primaries is not None)
            return
        if ends_single_shard and not confirm(printer, "Split this shard?", assume_yes=yes):
            printer.document({})
            return
        try:
            await scaler.finish_moves()
            await scaler.grow(wanted, replicas)
            if primaries is not None:
                await scaler.divide_slots(wanted)
            await scaler.shrink(wanted, replicas)
            await scaler.set_layout(wanted, replicas)
        except BaseException:
            print_stderr("The cluster does not have its new shape yet. To go on, run the same command again.")
            raise
        local = replace(require_state(directory), primaries=wanted, replicas=replicas)
        save_state(directory, local)
        await scaler.set_voters()
        _report(local, await scaler.read_when_ready(), printer)


def _require_scalable(directory: Path, local: LocalCluster) -> None:
    require_growable(local)
    members = read_membership(directory, local)
    if members.unmanaged:
        raise CliError(
            f"shoal up did not start node {next(iter(members.unmanaged))}; "
            "change this cluster with shoal add-node and shoal del-node"
        )
    for port in members.ports:
        process = local.process_of(port)
        if not local.formed or not process.is_alive() or process.is_paused():
            raise CliError(
                f"node {port} is not running; first run {local.ensure_command}", _removal_advice(local, port)
            )


def _removal_advice(local: LocalCluster, port: int) -> list[str]:
    """Say how to go on without a node that is down. `shoal del-node` refuses one that is still needed."""
    seeds = seed_addresses(local)
    if not seeds or local.process_of(port).is_alive():
        return []
    return [f"If it is a replica that you can do without, run: shoal del-node {seeds[0]} {port}"]


def _report(local: LocalCluster, view: Topology, printer: Printer) -> None:
    printer.result(
        f"The cluster has {count(local.primaries, 'shard')} with {count(local.replicas, 'replica')} each."
    )
    described = print_nodes(local, sorted(view.nodes, key=lambda node: node.address.port), printer)
    for text in majority_warnings(view):
        printer.warning(text)
    printer.document({"primaries": local.primaries, "replicas": local.replicas, "nodes": described})


@dataclass(frozen=True, slots=True)
class Scaler:
    """The steps of `shoal scale`. Its caller holds the lock of the directory."""

    directory: Path
    credentials: Credentials
    printer: Printer
    options: MigrateOptions
    by: str | None
    force: bool

    def open(self) -> AbstractAsyncContextManager[Cluster]:
        return open_cluster(seed_addresses(require_state(self.directory))[0], self.credentials)

    async def read_when_ready(self) -> Topology:
        """Wait until every replica has its copy."""
        local = require_state(self.directory)
        members = read_membership(self.directory, local)
        async with when_ready(local, members, self.credentials, self.printer), self.open() as cluster:
            return cluster.view

    async def preview(self, primaries: int, replicas: int, *, divides_slots: bool) -> None:
        """Show which nodes would come and go, and which slots would move."""
        async with self.open() as cluster:
            moves = await self._started_moves(cluster)
            shards = await self._shards()
            new = [f"new shard {number}" for number in range(1, primaries - len(shards) + 1)]
            added = len(new) * (1 + replicas)
            added += sum(max(replicas - len(shard.replicas), 0) for shard in shards[:primaries])
            removed = sum(1 + len(shard.replicas) for shard in shards[primaries:])
            removed += sum(len(shard.replicas[replicas:]) for shard in shards[:primaries])
            self.printer.line(f"Add {count(added, 'node')}, and remove {removed}.")
            outcome: dict[str, Json] = {"added_nodes": added, "removed_nodes": removed}
            if divides_slots:
                proposal = await self._plan(cluster, shards, primaries, new, moves)
                moves = proposal.moves
                outcome |= await show_plan(cluster, proposal, self.printer)
                measurable = [move for move in proposal.stages[0] if move.target not in new]
                await require_room(cluster, measurable, self.printer, force=self.force)
            report_dry_run(moves, outcome, self.printer)

    async def finish_moves(self) -> None:
        """Check the cluster, and close the slots that an interrupted run left open."""
        async with self.open() as cluster:
            if moves := await self._started_moves(cluster):
                await move_slots(cluster, moves, self.printer, self.options, force=self.force)

    async def grow(self, primaries: int, replicas: int) -> None:
        for _ in range(primaries - len(await self._shards())):
            await self._add(None)
        for shard in (await self._shards())[:primaries]:
            for _ in range(replicas - len(shard.replicas)):
                await self._add(shard.primary)

    async def divide_slots(self, primaries: int) -> None:
        """Give shares to the first shards, and none to the others."""
        await self.read_when_ready()
        async with self.open() as cluster:
            shards = shards_by_age(cluster.view, require_state(self.directory).ports)
            if len(shards) < primaries:
                raise CliError("a new primary has become a replica, because cluster-layout needs one")
            proposal = await self._plan(cluster, shards, primaries)
            if not proposal.moves:
                return
            await show_plan(cluster, proposal, self.printer)
            await require_room(cluster, proposal.stages[0], self.printer, force=self.force)
            leaving = [shard for shard in shards[primaries:] if shard.primary.entry.ranges]
            for node in (node for shard in leaving for node in (shard.primary, *shard.replicas)):
                # Otherwise they would follow their last slot, and copy its new owner's data for nothing.
                await cluster.connection(node.id).call(
                    "CONFIG", "SET", "cluster-allow-replica-migration", "no"
                )
            await move_in_stages(cluster, proposal.stages, self.printer, self.options, force=self.force)

    async def shrink(self, primaries: int, replicas: int) -> None:
        """Remove the surplus shards, which must have no slots, and then the surplus replicas."""
        for shard in (await self._shards())[primaries:]:
            if shard.primary.entry.ranges:
                raise CliError(f"{shard.primary.address} still has slots; is another tool moving some?")
            for node in (*shard.replicas, shard.primary):
                await self._remove(node)
        if not replicas:
            await self._promote_oldest()
        for shard in await self._shards():
            for node in shard.replicas[replicas:]:
                await self._remove(node)

    async def set_layout(self, primaries: int, replicas: int) -> None:
        """Update `cluster-layout`, if it is set. The cluster would otherwise wait for the removed nodes."""
        async with self.open() as cluster:
            if (node := cluster.view.nodes[0]).is_self_managing:
                command = "CONFIG", "SET", "cluster-layout", f"{primaries} {replicas}"
                expect_ok(await cluster.connection(node.id).call(*command), "changing the layout")

    async def set_voters(self) -> None:
        """Let the replicas vote, if too few primaries are left for a quorum."""
        async with self.open() as cluster:
            links = [cluster.connection(node.id) for node in cluster.view.nodes]
            await let_replicas_vote(self.directory, require_state(self.directory), links)

    async def _started_moves(self, cluster: Cluster) -> list[Move]:
        with self._quietly() as quiet:
            return resumed_moves(await require_movable(cluster, quiet))

    async def _plan(
        self,
        cluster: Cluster,
        shards: Sequence[Shard],
        primaries: int,
        new: Sequence[str] = (),
        started: Sequence[Move] = (),
    ) -> Proposal:
        """Plan the slots of `shards`, and of `new` ones that do not run yet.

        Slots move only out of the shards that leave, or into those that are added, so a balance among the
        others survives. If the number of shards stays the same, all are evened out.
        """
        former = require_state(self.directory).primaries  # saved at the end, so a second run sees it too
        staying = [shard.primary for shard in shards[:primaries]]
        leaving = [shard.primary for shard in shards[primaries:] if shard.primary.entry.ranges]
        weights = {node.id: int(node in staying) for node in (*staying, *leaving)} | dict.fromkeys(new, 1)
        has_empty_shard = bool(new) or not all(node.entry.ranges for node in staying)
        shrinks = not has_empty_shard and (bool(leaving) or primaries < former)
        grows = not shrinks and (has_empty_shard or primaries > former)
        old = [node.id for node in staying[:former] if node.entry.ranges]
        request = for_shares(
            cluster.view,
            weights,
            _THRESHOLD_PERCENT,
            started=started,
            only_drain=shrinks,
            closed=old if grows else (),
        )
        proposal = await propose(
            cluster, request, self.printer, by=self.by, force=self.force, started=started
        )
        targets = {move.target for move in proposal.moves}
        for shard in proposal.plan.full:
            if not request.slots[shard] and shard not in targets:
                raise no_room(cluster.view, shard)
        return proposal

    async def _shards(self) -> list[Shard]:
        async with self.open() as cluster:
            if cluster.view.unreachable:
                raise CliError(cluster.view.unreachable[0].reason)
            return shards_by_age(cluster.view, require_state(self.directory).ports)

    async def _add(self, primary: LiveNode | None) -> None:
        """Start a node, and add it as a replica of `primary`, or else as an empty primary."""
        local = require_state(self.directory)
        new = Address(local.host, unused_port(self.directory, local))
        role = f"a replica of {primary.address}" if primary else "a primary"
        self.printer.step(f"Adding {new} as {role}")
        with _uninterrupted(), self._quietly() as quiet:
            await run_add_node(
                new,
                seed_addresses(local)[0],
                self.credentials,
                quiet,
                replica=primary is not None,
                primary_id=primary.id if primary else None,
                start_in=self.directory,
            )
        self.printer.repeat_problems(quiet)

    async def _remove(self, node: LiveNode) -> None:
        self.printer.step(f"Removing {node.address}")
        seeds = seed_addresses(require_state(self.directory))
        seed = next(address for address in seeds if address.port != node.address.port)
        with _uninterrupted(), self._quietly() as quiet:
            await run_del_node(
                seed,
                self.credentials,
                quiet,
                self.options,
                node_id=node.id,
                dry_run=False,
                yes=False,
                deletes_files=True,
            )
            await discard_node(self.directory, node.address.port)
        for text in quiet.errors:  # its warnings are about shapes on the way
            self.printer.error(text)

    async def _promote_oldest(self) -> None:
        """Make the first node of the cluster a primary, so that it stays when all replicas go."""
        first = require_state(self.directory).ports[0]
        for node in (await self.read_when_ready()).replicas:
            if node.address.port != first:
                continue
            self.printer.step(f"Making {node.address} the primary of its shard")
            async with self.open() as cluster:
                await take_over(cluster, node)
            await self.read_when_ready()

    @contextmanager
    def _quietly(self) -> Iterator[Printer]:
        """A printer for another command's report, which is shown only if that command fails."""
        report = io.StringIO()
        try:
            yield Printer(out=report)
        except CliError:
            for line in report.getvalue().splitlines():
                self.printer.line(line)
            raise


def _uninterrupted() -> AbstractContextManager[object]:
    """Hold back signals until the block ends, so that no node is half added or half removed."""
    return trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
