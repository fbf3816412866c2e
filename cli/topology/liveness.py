"""Tell a node that is down from one that only the tool cannot read. No I/O.

How it arises: a firewall, an unpublished port or another password keeps the tool from a node that serves.
Why it matters: its slots seem to have no owner, and a repair would give them away without their keys.
The rule: a node is running if it has refused the tool, or if any node that answers is connected to it and
does not suspect it. So a node that hangs counts as running until the node timeout has passed.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cli.errors import CliError
from shoal.cli.topology.views import Topology, Unreachable
from shoal.support.error_texts import KnownError

_REFUSALS = {
    "LOADING": "Wait until it has loaded.",
    "BUSY": "Wait for its script, or send SCRIPT KILL or FUNCTION KILL.",
}
_RAISE_MAXCLIENTS = (
    "Close a connection to it. Then raise maxclients there with CONFIG SET."
    " With shared state, it accepts CLUSTER CONFIG-SET maxclients even now."
)
_STILL_CONNECTED = "is unreachable from here, but other nodes are still connected to it"


def remedy_for_refusal(error: str) -> str:
    """Return advice for a state in which a node cannot be asked for its conditions, or an empty string."""
    if KnownError.TOO_MANY_CLIENTS.matches(error):
        return _RAISE_MAXCLIENTS
    return next((remedy for code, remedy in _REFUSALS.items() if code in error), "")


def is_refusal(error: str) -> bool:
    """Whether the error comes from a node that runs."""
    is_about_login = KnownError.LOGIN_REFUSED.matches(error) or KnownError.PASSWORD.matches(error)
    return is_about_login or bool(remedy_for_refusal(error))


def running_but_unreachable(view: Topology) -> set[str]:
    """Return the IDs of the nodes that are running, although the tool could not read them."""
    answering = {node.id for node in view.nodes}
    unread = (entry for node in view.nodes for entry in node.view if entry.id not in answering)
    heard = {entry.id for entry in unread if entry.is_healthy_peer}
    return heard | {lost.entry.id for lost in view.unreachable if is_refusal(lost.reason)}


def down_among(view: Topology, node_ids: Iterable[str]) -> frozenset[str]:
    """Return those of these nodes that neither the tool nor any other node can reach."""
    return frozenset(node_ids) - {node.id for node in view.nodes} - running_but_unreachable(view)


def explain_absence(view: Topology, lost: Unreachable) -> str:
    """Say why a node was not read, and whether the other nodes still reach it."""
    if is_refusal(lost.reason) or lost.entry.id not in running_but_unreachable(view):
        return lost.reason
    return f"{lost.symptom}. It {_STILL_CONNECTED}."


def refuse_if_running(view: Topology, node_ids: Iterable[str]) -> None:
    """Raise CliError if one of these nodes, which a command needs, is running but could not be read."""
    running = running_but_unreachable(view).intersection(node_ids)
    if not running:
        return
    why = f"See shoal why cluster {view.seed}"
    lost = next((each for each in view.unreachable if each.entry.id in running), None)
    if lost is None:
        raise CliError(f"node {min(running)} {_STILL_CONNECTED}", [f"{view.seed} lacks its address.", why])
    if is_refusal(lost.reason):
        raise CliError(f"{lost} runs, and only refuses this tool: {lost.reason}", [why])
    raise CliError(
        f"{lost} {_STILL_CONNECTED}",
        [
            f"From here: {lost.symptom}.",
            "Run this command where all nodes can be reached, such as on a node's host or in its container.",
            "If the node has only just failed, the others notice that after cluster-node-timeout.",
            why,
        ],
    )


def require_readable_owners(view: Topology) -> None:
    """Raise CliError if slots seem uncovered only because the tool cannot read their primary."""
    refuse_if_running(view, (lost.entry.id for lost in view.lost_primaries))
