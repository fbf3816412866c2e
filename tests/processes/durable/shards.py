"""Helpers for nodes in durable mode."""

from tests.cli.conftest import Outcome, shoal
from tests.processes.nodes import Node, wait_until

CLUSTER = ("--cluster-enabled", "yes")
DURABLE = ("--cluster-durable-replicas", "1")


def succeeds(*arguments: object) -> Outcome:
    outcome = shoal(*arguments)
    assert outcome.status == 0, outcome.out + outcome.err
    return outcome


def create(nodes: list[Node], replicas: int = 1) -> None:
    succeeds("create", *(node.address for node in nodes), "--replicas", replicas, "--yes")


def wait_until_ok(nodes: list[Node]) -> None:
    def is_ok(node: Node) -> bool:
        return node.cluster_info()["cluster_state"] == node.info("replication")["durable_status"] == "ok"

    wait_until(lambda: all(map(is_ok, nodes)), "the shard serves")
