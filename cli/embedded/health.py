"""Decides whether an embedded cluster is ok.

`cluster_state:ok` is not enough. Right after a fault, every node still reports it, because none has noticed
yet. We know which nodes are down or cut off, so we also require that none of them owns a slot.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cli.embedded.clock import wait_until_ok
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.topology.views import NodeEntry, count_slots, own_entry, parse_cluster_nodes
from shoal.cluster.slots import SLOT_COUNT


def read_view(process: NodeProcess) -> list[NodeEntry]:
    return parse_cluster_nodes(process.call("CLUSTER", "NODES").text)


def find_problem(processes: Sequence[NodeProcess]) -> str:
    """Return an empty string if one side of the cluster is ok, or else a problem of the largest side."""
    sides = sorted(_sides(processes), key=len, reverse=True)
    try:
        problems = [next(_problems(side), "") for side in sides] or ["no node is running"]
    except Error as error:  # for example, a replica is loading
        return str(error)
    return problems[0] if all(problems) else ""


def wait_for_replicas(processes: Sequence[NodeProcess], timeout: float) -> None:
    """Wait until the replicas have what their primaries have now."""

    def offset(process: NodeProcess) -> int:
        return int(process.info("INFO", "replication")["master_repl_offset"])

    offsets = {process.id: offset(process) for process in processes}
    goals = {each: offsets.get(own_entry(read_view(each)).primary_id or "", 0) for each in processes}
    wait_until_ok(lambda: ", ".join(f"{each} lags" for each in goals if offset(each) < goals[each]), timeout)


def _sides(processes: Sequence[NodeProcess]) -> Iterator[list[NodeProcess]]:
    """Group the responsive nodes that reach each other, directly or through others."""
    rest = [process for process in processes if process.is_responsive]
    while rest:
        side = [rest.pop(0)]
        for member in side:
            side.extend([process for process in rest if process not in member.unreachable])
            rest = [process for process in rest if process in member.unreachable]
        yield side


def _problems(side: Sequence[NodeProcess]) -> Iterator[str]:
    """Yield the reasons why one side of a partition is not a healthy cluster."""
    views = {process: {entry.id: entry for entry in read_view(process)} for process in side}
    own = {process: own_entry(list(view.values())) for process, view in views.items()}
    if (missing := SLOT_COUNT - sum(count_slots(entry.ranges) for entry in own.values())) > 0:
        yield f"{missing} slots have no reachable primary"
    for viewer, view in views.items():
        for subject, truth in own.items():
            if subject not in viewer.unreachable and not _is_current(view.get(truth.id), truth):
                yield f"{viewer} has an outdated view of {subject}"
    for process, entry in own.items():
        if process.info("CLUSTER", "INFO")["cluster_state"] != "ok":
            yield f"{process} reports cluster_state:fail"
        if entry.is_primary or any(other.id == entry.primary_id for other in process.unreachable):
            continue
        is_connected = process.info("INFO", "replication").get("master_link_status") == "up"
        if not is_connected or all(other.id != entry.primary_id for other in side):
            yield f"{process} is not connected to its primary"


def _is_current(seen: NodeEntry | None, truth: NodeEntry) -> bool:
    """Whether a peer's line about a node is healthy, and has the slots and role of the node's own."""
    if seen is None or not seen.connected or seen.flags & {"fail", "fail?"}:
        return False
    return (seen.ranges, seen.primary_id) == (truth.ranges, truth.primary_id)
