"""The addresses that the tool tries for each node."""

from __future__ import annotations

import pytest

from shoal.cli.errors import ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.topology.endpoints import Endpoints, parse_endpoint_type
from shoal.cli.topology.views import parse_cluster_nodes

OTHER = "b" * 40


def candidates(slots_reply, port: int = 7001) -> list[str]:
    view = parse_cluster_nodes(
        f"{'a' * 40} 10.0.0.1:7000@17000 myself,master - 0 0 1 connected\n"
        f"{OTHER} 10.0.0.2:{port}@17001,name,shard-id=x master - 0 0 2 connected"
    )
    endpoints = Endpoints(Address("seed", 7000), parse_endpoint_type(slots_reply))
    return list(map(str, endpoints.candidates(view)[OTHER]))


@pytest.mark.parametrize(
    ("entry", "preferred"),
    [
        ([b"10.0.0.2", 7001, b"id"], []),
        ([b"10.0.0.2", 7001, b"id", [b"hostname", b"ip"]], []),
        ([b"?", 7000, b"id", [b"ip", b"10.0.0.1"]], ["name:7001"]),
        ([None, 7001, b"id", [b"ip", b"10.0.0.2"]], ["seed:7001"]),
    ],
)
def test_the_endpoint_for_clients_comes_before_the_ip(entry, preferred):
    assert candidates([[0, 1, entry]]) == [*preferred, "10.0.0.2:7001"]


@pytest.mark.parametrize("reply", [[], ReplyError("NOPERM"), b"text", [[0, 1, []]]])
def test_without_a_usable_reply_the_ip_counts(reply):
    assert candidates(reply) == ["10.0.0.2:7001"]


def test_an_endpoint_that_several_nodes_share_is_not_used():
    assert candidates([[0, 1, [None, 7000]]], port=7000) == ["10.0.0.2:7000"]
