"""Finds the shards whose primary answers, but serves no keys or completes no writes.

The slot map cannot show such an outage, so `shoal check` and `shoal fix` also read INFO reasons.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import trio

from shoal.cli.console.output import Json
from shoal.cli.errors import CliError
from shoal.cli.tasks import for_each
from shoal.cli.topology.conditions import (
    CRASH_LOOP,
    Condition,
    InfoByNode,
    crash_looping,
    reported_conditions,
)
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.durability import needed_replicas
from shoal.cli.topology.info import read_info
from shoal.cli.topology.readiness import read_state
from shoal.cli.topology.views import LiveNode, Topology

GRACE_SECONDS = 3.0
"""Outlasts the pause of a failover, and the two seconds for which a restarted primary refuses clients."""
_POLL_SECONDS = 0.25
_REPLICA_CRASH_LOOP = CRASH_LOOP._replace(message="its writes need a replica that keeps restarting")


class Outage(NamedTuple):
    primary: LiveNode
    condition: Condition

    def __str__(self) -> str:
        return f"{self.condition.summary(self.primary.address)} See shoal why {self.primary.address}"

    def describe(self) -> Json:
        return {"node": self.primary.id, "cause": self.condition.code, "slots": self.primary.entry.ranges}


async def read_states(cluster: Cluster) -> InfoByNode:
    """Read the replication state, the conditions and the zone of each node that lets this user run INFO."""
    states: dict[str, dict[str, str]] = {}

    async def read(node: LiveNode) -> None:
        with suppress(CliError):
            link = cluster.connection(node.id)
            states[node.id] = await read_state(link) | await read_info(link, "reasons")
            states[node.id] |= await read_info(link, "server")

    await for_each(cluster.view.nodes, read)
    return states


def find_outages(view: Topology, states: InfoByNode) -> list[Outage]:
    """Return the first condition that stops each owner of slots."""
    outages = []
    restarting = crash_looping(states)
    for node in view.primaries:
        conditions = reported_conditions(states.get(node.id, node.cluster_info)).values()
        stopping = [condition for condition in conditions if condition.is_outage]
        if node.id in restarting:
            stopping.insert(0, CRASH_LOOP)
        elif _needs_restarting_replica(node, states, restarting):
            stopping.append(_REPLICA_CRASH_LOOP)
        if node.entry.ranges and stopping:
            outages.append(Outage(node, stopping[0]))
    return outages


def _needs_restarting_replica(primary: LiveNode, states: InfoByNode, restarting: set[str]) -> bool:
    """Whether a durable primary has a write quorum only during the short runs of a crash loop."""
    replicas = {entry.id for entry in primary.view if entry.primary_id == primary.id}
    stable = (replicas - restarting) & states.keys()
    return bool(replicas & restarting) and len(stable) < needed_replicas(states.get(primary.id, {}))


async def wait_for_service(cluster: Cluster, seconds: float) -> InfoByNode:
    """Reload the cluster until it has no outage, or the time is up. Return the last states.

    The end of an outage must show in two polls in a row. A restarted primary may exit at its first write.
    """
    deadline = trio.current_time() + seconds
    had_outage = False
    while True:
        states = await cluster.read_despite_exits(lambda: read_states(cluster))
        has_outage = bool(find_outages(cluster.view, states))
        is_stable = not (has_outage or had_outage)
        if is_stable or (has_outage and trio.current_time() >= deadline):
            return states
        had_outage = has_outage
        await trio.sleep(_POLL_SECONDS)
        await cluster.load()
