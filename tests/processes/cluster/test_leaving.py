"""A node that has left a self-managing cluster, but still runs behind the cluster's DNS name."""

from __future__ import annotations

import pytest

from tests.ports import free_port
from tests.processes.fleet import has_layout, owner_of, running_fleet
from tests.processes.nodes import ask, connect, wait_until

pytestmark = pytest.mark.processes


def test_its_plain_port_is_closed_until_it_may_join_again(tmp_path):
    with running_fleet(tmp_path, 1, 0, spares=1) as nodes:
        wait_until(lambda: has_layout(nodes, 1), "the nodes form a cluster")
        (spare,) = [node for node in nodes if node is not owner_of(0, nodes, node)]
        port = free_port()
        spare.ask("CONFIG", "SET", "cluster-plain-port", port)
        with connect(port) as idle_client:
            assert ask(port, "SET", "key", "value") == "OK"
            spare.ask("CLUSTER", "LEAVE")
            assert idle_client.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            connect(port)

        spare.ask("CLUSTER", "RESET", "HARD")
        wait_until(lambda: has_layout(nodes, 1), "it has joined again")
        assert ask(port, "GET", "key") == "value"
