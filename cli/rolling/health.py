"""Decides whether a cluster is whole again, so that it can do without the next node."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import NoReturn

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.startup import until_stalled
from shoal.cli.tasks import first_of, for_each
from shoal.cli.topology.conditions import InfoByNode, reported_conditions
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.health import find_open_slots
from shoal.cli.topology.migrations import running_migrations
from shoal.cli.topology.readiness import (
    Progress,
    accepts_commands,
    find_stale_views,
    is_serving,
    pause_between_polls,
    read_node_state,
)
from shoal.cli.topology.views import LiveNode, Topology

_POLL_SECONDS = 0.05
_EXPLAIN_EVERY_SECONDS = 15.0


def _expect_nothing(states: InfoByNode) -> str:
    return ""


async def wait_until_healthy(
    cluster: Cluster,
    members: Collection[str],
    printer: Printer,
    seconds: float,
    find_missing_change: Callable[[InfoByNode], str] = _expect_nothing,
) -> InfoByNode:
    """Reload the cluster until all `members` are healthy, and return their states.

    `find_missing_change` names what else has yet to happen, and may raise CliError to end the wait.
    This raises CliError after `seconds` in which no node has loaded or copied data.
    """
    addresses = [node.address for node in cluster.view.nodes]
    addresses += [lost.address for lost in cluster.view.unreachable]
    problem = "the nodes do not answer"

    async def poll() -> InfoByNode:
        nonlocal problem
        explained_at = trio.current_time()
        while True:
            states, problem = await find_problem(cluster, members)
            problem = find_missing_change(states) or problem
            if not problem:
                return states
            if trio.current_time() >= explained_at + _EXPLAIN_EVERY_SECONDS:
                explained_at = trio.current_time()
                printer.line(f"Waiting, because {problem}")
            await trio.sleep(_POLL_SECONDS)
            await pause_between_polls(len(members))

    async def fail_when_stalled() -> NoReturn:
        await until_stalled(addresses, cluster.credentials, printer, Progress(), seconds)
        raise CliError(
            f"the cluster is not healthy after {seconds:g} seconds: {problem}",
            [f"See shoal why cluster {cluster.view.nodes[0].address}"],
        )

    return await first_of(poll, fail_when_stalled)


async def find_problem(cluster: Cluster, members: Collection[str]) -> tuple[InfoByNode, str]:
    """Reload the cluster. Return the states of the nodes that answer, and the first problem, if any."""
    states = {}
    try:
        view = await cluster.load()
        read = await for_each(view.nodes, lambda node: read_node_state(cluster.connection(node.id)))
        states = {node.id: state for node, state in zip(view.nodes, read, strict=True)}
        if problem := next(_problems(view, states, members), ""):
            return states, problem
        return states, "slots are moving" if await running_migrations(cluster) else ""
    except CliError as failure:
        return states, str(failure)


def _problems(view: Topology, states: InfoByNode, members: Collection[str]) -> Iterator[str]:
    for lost in view.absent:
        yield f"{lost} does not answer: {lost.symptom}"
    for node_id in sorted(set(members) - states.keys()):
        yield f"{view.nodes[0].address} does not know node {node_id}; one of them may have lost its files"
    for node in view.nodes:
        yield from _problems_of_node(node, states[node.id])
    for node in view.nodes:
        healthy = {entry.id for entry in node.view if entry.is_healthy_peer}
        for other in view.nodes:
            if other.id not in healthy and other is not node:
                yield f"{node.address} does not reach {other.address} on the cluster bus"
    for subject, viewer in find_stale_views({node.address: node.view for node in view.nodes}):
        yield f"{viewer} has an outdated view of {subject}"
    for opened in find_open_slots(view):
        yield f"slot {opened.slot} is open"


def _problems_of_node(node: LiveNode, state: Mapping[str, str]) -> Iterator[str]:
    """A node at a configured limit, such as `maxmemory`, is healthy."""
    for condition in reported_conditions(state).values():
        if condition.is_outage or condition.stops == "rollout" or condition.reduces_redundancy:
            yield f"{node.address} reports: {node.with_addresses(condition.message)}"
    if not (accepts_commands(state) or node.is_witness):
        yield f"{node.address} does not serve"
    elif not (is_serving(state) or node.is_witness):
        yield f"{node.address} is not in sync with its primary"
