"""Identical server processes that form a cluster by themselves."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.processes.nodes import SHOAL, Node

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
