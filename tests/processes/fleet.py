"""Identical server processes that form a cluster by themselves."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.processes.nodes import SHOAL, Node, wait_until

SECRET = "0123456789abcdef"


@contextmanager
def running_fleet(
    directory: Path,
    shards: int,
    replicas: int,
    *directives: str,
    spares: int = 0,
    command: tuple[str, ...] = SHOAL,
) -> Iterator[list[Node]]:
    """Start the nodes of a layout, and send them nothing but PING. Each has all of them as its seeds."""
    nodes = [Node(directory / str(number)) for number in range(shards * (1 + replicas) + spares)]
    shared = ("--cluster-enabled", "yes", "--cluster-secret", SECRET)
    shared += ("--cluster-layout", str(shards), str(replicas))
    shared += ("--cluster-seeds", *(f"localhost:{node.port}" for node in nodes))
    with ExitStack() as stack:
        for node in nodes:
            node.command, node.directives = command, (*shared, *directives)
            node.launch()
            stack.callback(node.end)
        for node in nodes:
            node.wait_ready()
        yield nodes


def has_layout(nodes: Sequence[Node], shards: int) -> bool:
    wanted = {"cluster_size": str(shards), "cluster_layout_state": "ok"}
    return is_formed(nodes) and all(wanted.items() <= node.cluster_info().items() for node in nodes)


def is_formed(nodes: Sequence[Node]) -> bool:
    """Whether the nodes know each other and serve all slots, and each replica is in sync."""
    for node in nodes:
        info = node.cluster_info()
        if (info["cluster_state"], info["cluster_known_nodes"]) != ("ok", str(len(nodes))):
            return False
    return all(node.info("replication").get("master_link_status") != "down" for node in nodes)


def owner_of(slot: int, nodes: Sequence[Node], asked: Node) -> Node | None:
    """Return the primary that has the slot in the view of `asked`."""
    ports = [
        primary[1] for first, last, primary, *_ in asked.ask("CLUSTER", "SLOTS") if first <= slot <= last
    ]
    return next((node for node in nodes if node.port in ports), None)


def migrate_slots(nodes: Sequence[Node], first: int, last: int, target: Node) -> None:
    """Move a range of slots atomically, and wait until all nodes know of it."""

    def is_done(node: Node) -> bool:
        is_idle = node.cluster_info()["cluster_slot_migration_active_tasks"] == "0"
        return is_idle and owner_of(first, nodes, node) is target

    source = owner_of(first, nodes, target)
    assert source is not None
    source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target.ask("CLUSTER", "MYID"))
    wait_until(lambda: all(map(is_done, nodes)), "the slots have moved")
