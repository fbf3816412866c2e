"""`shoal moves`: show, watch or cancel the moves of slots that are under way."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass

import trio

from shoal.cli.console.output import Json, Printer, escape
from shoal.cli.console.wording import count, size
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.migration.announcement import UPDATE_SECONDS
from shoal.cli.migration.atomic_mover import cancel_migration
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.wording import slot_names
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import find_open_slots
from shoal.cli.topology.migrations import Dialect, Migration, running_migrations
from shoal.cli.topology.move_progress import CANCEL_CHANNEL, LIST_PLANS, RunningPlan, parse_plans
from shoal.cli.topology.remedies import shell_command
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.slot_sets import ranges_of

_FOLLOW_SECONDS = 1
_PLAN_SECONDS = 1
"""How long a tool gets to cancel its own migrations. It then ends without an error of the nodes."""
_CANCEL_SECONDS = 20
_NOTHING = "No slots are moving."


@dataclass(frozen=True, slots=True)
class _Moves:
    """All that is moving at one moment."""

    view: Topology
    plans: list[tuple[LiveNode, RunningPlan]]
    """Each with the node that lists it."""
    migrations: list[Migration]

    @property
    def is_active(self) -> bool:
        """Whether anything is known to go on. An open slot may have been abandoned."""
        return bool(self.plans or self.migrations)

    @property
    def open_routes(self) -> dict[tuple[str, str], int]:
        """The slots that are open for a move key by key, by source and target."""
        routes: dict[tuple[str, str], int] = {}
        for each in find_open_slots(self.view):
            routes[each.source, each.target] = routes.get((each.source, each.target), 0) | 1 << each.slot
        return routes

    def route(self, slots: int, source: str, target: str) -> str:
        addresses = {node.id: str(node.address) for node in self.view.nodes}
        return f"{slot_names(slots)} from {addresses.get(source, source)} to {addresses.get(target, target)}"

    def lines(self) -> list[str]:
        lines = []
        for _, plan in self.plans:
            lines.append(f"Plan: {plan}")
            if plan.rate_limit:
                lines.append(f"   limited to {size(plan.rate_limit)}/s")
        for job in self.migrations:
            lines.append(f"Moving {self.route(job.slots, job.source, job.target)}")
            lines.append("   " + ", ".join(map(str, filter(None, (job.state, job.progress, job.message)))))
        for ends, slots in self.open_routes.items():
            lines += [f"Moving {self.route(slots, *ends)}", "   key by key"]
        return lines or [_NOTHING]

    def document(self) -> dict[str, Json]:
        plans: list[Json] = [
            {"moved_slots": plan.moved_slots, "total_slots": plan.total_slots, "rate_limit": plan.rate_limit}
            | asdict(plan.progress)
            for _, plan in self.plans
        ]
        migrations: list[Json] = [
            _describe_route(job.slots, job.source, job.target)
            | {"name": job.name, "state": job.state, "message": job.message}
            | (asdict(job.progress) if job.progress else {})
            for job in self.migrations
        ]
        opened = [_describe_route(slots, *ends) for ends, slots in self.open_routes.items()]
        return {"plans": plans, "migrations": migrations, "open_slots": opened}


def _describe_route(slots: int, source: str, target: str) -> dict[str, Json]:
    return {"source": source, "target": target, "slots": [list(pair) for pair in ranges_of(slots)]}


async def run_moves(
    seed: Address, credentials: Credentials, printer: Printer, *, follow: bool, cancel: bool
) -> None:
    async with open_cluster(seed, credentials) as cluster:
        await _require_permission(cluster)
        moves = await _read(cluster)
        if not moves.is_active and (follow or cancel):  # a plan that has just begun is not listed yet
            await trio.sleep(2 * UPDATE_SECONDS)
            moves = await _read(cluster)
        if follow:
            await _follow(cluster, moves, printer)
            return
        for lost in cluster.view.unreachable:
            printer.warning(f"{lost} does not answer.")
        if cancel:
            await _cancel(cluster, moves, printer)
            return
        for line in moves.lines():
            printer.line(line)
        printer.document(moves.document())


async def _require_permission(cluster: Cluster) -> None:
    """Raise CliError if our user may not list migrations, because the cluster would then seem idle."""
    for node in cluster.view.primaries:
        with suppress(ConnectionLostError):  # reading the moves finds out who is left
            replies = await cluster.connection(node.id).call_many([dialect.value for dialect in Dialect])
            errors = [reply for reply in replies if isinstance(reply, ReplyError)]
            denied = [error for error in errors if error.code == "NOPERM"]
            if denied and len(errors) == len(replies):
                raise CliError(f"cannot list the migrations of {node.address}: {denied[0]}")


async def _read(cluster: Cluster) -> _Moves:
    async def read_plans(node: LiveNode) -> list[tuple[LiveNode, RunningPlan]]:
        (reply,) = await cluster.connection(node.id).call_many([LIST_PLANS])
        return [(node, plan) for plan in parse_plans(reply)]

    async def read() -> _Moves:
        listed = await for_each(cluster.view.nodes, read_plans)
        migrations = await running_migrations(cluster)
        return _Moves(await cluster.load(), [each for plans in listed for each in plans], migrations)

    return await cluster.read_despite_exits(read)


async def _follow(cluster: Cluster, moves: _Moves, printer: Printer) -> None:
    """Show the moves once a second, until there are none."""
    with _display(printer) as show:
        show(moves)
        while moves.is_active:
            await trio.sleep(_FOLLOW_SECONDS)
            moves = await _read(cluster)
            show(moves)


@contextmanager
def _display(printer: Printer) -> Iterator[Callable[[_Moves], None]]:
    """A terminal is redrawn in place. A pipe gets every report, and JSON has one object per line."""
    if printer.is_terminal and not printer.as_json:
        from rich.live import Live
        from rich.text import Text

        with Live(auto_refresh=False) as live:
            yield lambda moves: live.update(Text("\n".join(map(escape, moves.lines()))), refresh=True)
        return
    plain = Printer(out=printer.out, passwords=printer.passwords)

    def show(moves: _Moves) -> None:
        for line in [json.dumps(moves.document())] if printer.as_json else moves.lines():
            plain.line(line)

    yield show


async def _cancel(cluster: Cluster, moves: _Moves, printer: Printer) -> None:
    """End all plans and migrations, and report what has become of them."""
    plans = len(moves.plans)
    was_active = moves.is_active
    was_heard = False
    seen: dict[str, Migration] = {}
    started = trio.current_time()
    while moves.is_active and (waited := trio.current_time() - started) < _CANCEL_SECONDS:
        seen |= {job.name: job for job in moves.migrations}
        with suppress(ConnectionLostError):  # the next round knows who is left
            was_heard |= await _cancel_plans(cluster, moves)
            if not moves.plans or waited >= _PLAN_SECONDS:
                await _cancel_migrations(cluster, moves)
        await trio.sleep(UPDATE_SECONDS)
        moves = await _read(cluster)
    for job in moves.migrations:
        seen.pop(job.name, None)
        printer.error(f"The move of {moves.route(job.slots, job.source, job.target)} has not ended.")
    if moves.plans:
        printer.error("A tool has not ended its plan. Stop it in its own terminal.")
    elif plans and not was_heard:
        printer.line(f"Too late to cancel: {count(plans, 'plan')} had ended.")
        plans = 0
    elif plans:
        printer.result(f"Cancelled {count(plans, 'plan')}. Slots that have moved stay with their new owner.")
    cancelled = [job for job in seen.values() if _report_outcome(moves, job, printer)]
    for ends, slots in moves.open_routes.items():
        fix = shell_command("fix", cluster.seed)
        printer.error(
            f"Still open: {moves.route(slots, *ends)}. Stop the tool that moves them, and run {fix}"
        )
    if cancelled and any(node.is_self_managing for node in moves.view.nodes):
        printer.warning("This cluster has a layout. It starts the moves again that it needs for that.")
    if not (was_active or moves.open_routes):
        printer.ok(_NOTHING)
    routes = [_describe_route(job.slots, job.source, job.target) for job in cancelled]
    printer.document({"cancelled_plans": max(plans - len(moves.plans), 0), "cancelled": routes})


async def _cancel_plans(cluster: Cluster, moves: _Moves) -> bool:
    """Ask the tools to end their plans. Returns whether any was still listening."""
    links = [cluster.connection(node.id) for node, _ in moves.plans]
    return any([await link.call("PUBLISH", CANCEL_CHANNEL, "") for link in links])


async def _cancel_migrations(cluster: Cluster, moves: _Moves) -> None:
    answering = {node.id for node in moves.view.nodes}
    for job in moves.migrations:
        # The source goes first, so that it reports a cancellation. A target could try again.
        for end in (each for each in (job.source, job.target) if each in answering):
            await cancel_migration(cluster.connection(end), job, is_source=end == job.source)


def _report_outcome(moves: _Moves, job: Migration, printer: Printer) -> bool:
    """Say where the slots of a migration that has ended are. Returns whether it was rolled back."""
    route = moves.route(job.slots, job.source, job.target)
    target = next((node for node in moves.view.primaries if node.id == job.target), None)
    if target is not None and target.entry.slot_bits & job.slots:
        printer.line(f"Too late to cancel: moved {route}.")
        return False
    printer.result(f"Cancelled the move of {route}.")
    return True
