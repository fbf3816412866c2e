"""Builds the commands and the advice that `shoal why`, `shoal check` and `shoal fix` share. No I/O."""

from __future__ import annotations

import re
import shlex

from shoal.cli.network.addresses import Address
from shoal.cli.topology.conditions import InfoByNode, nodes_named_by, reported_conditions
from shoal.cli.topology.views import LiveNode, Topology

_REPLICA_FIELD = re.compile(r"slave\d+")
_NORMAL_FOR_A_SPARE = frozenset({"rollout", "catching-up", "cluster-down", "no-contact", "no-record-quorum"})
"""Conditions that come from the state of the cluster, so that another new node would have them too."""


def shell_command(*arguments: object) -> str:
    """Return a `shoal` command line. It is quoted, because addresses and words come from the servers."""
    return shlex.join(["shoal", *map(str, arguments)])


def node_command(node: Address, *words: object) -> str:
    """Return the command line that sends one command to one node."""
    return shell_command("cli", "-h", node.host, "-p", node.port, *words)


def running_spares(view: Topology, states: InfoByNode) -> list[LiveNode]:
    """Return the healthy, empty nodes that a self-managing cluster can make replicas."""
    return [
        node
        for node in view.primaries
        if node.is_self_managing and node.cluster_info.get("cluster_leaving") != "1"
        if not (node.entry.ranges or node.keys or view.replicas_of(node.id))
        if reported_conditions(states.get(node.id, {})).keys() <= _NORMAL_FOR_A_SPARE
    ]


def replica_remedy(view: Topology, states: InfoByNode, primary: LiveNode) -> tuple[str, str]:
    """Return the advice and the command, if there is one, that get a primary another working replica.

    This asks for a new node only if none is available, and promises none.
    """
    state = states.get(primary.id, {})
    links = (value for name, value in state.items() if _REPLICA_FIELD.fullmatch(name))
    running = {replica.id for replica in view.replicas_of(primary.id)}
    is_syncing = any("state=online" not in link.split(",") for link in links)
    if is_syncing and running - nodes_named_by(state, "stalled-replica"):
        return "Wait: a replica is receiving its full sync.", ""
    reconnect = "Start or reconnect its replicas"
    if running:
        reconnect = "Check its replicas' logs and disks, and the network to its client port"
    if not primary.is_self_managing:
        add = f"shoal add-node NEW_NODE {primary.address} --primary-id {primary.address}"
        return f"{reconnect}, or add a replica with {add}.", ""
    if reported_conditions(state).keys() & {"no-term", "no-record-quorum"}:
        return f"{reconnect}. A spare cannot help while the shard waits for missing nodes.", ""
    spares = running_spares(view, states)
    if state.get("cluster_layout_state") == "paused":
        if not spares:
            return f"{reconnect}, or start a spare and end the layout's pause.", ""
        resume = shell_command("call", view.seed, "CONFIG", "SET", "cluster-layout-paused", "no")
        return f"{reconnect}, or end the layout's pause, which keeps {spares[0].address} idle.", resume
    if spares:
        return f"{reconnect}. No new node is needed, because the spare {spares[0].address} is running.", ""
    return f"{reconnect}, or start a spare: a new node with the same directives.", ""
