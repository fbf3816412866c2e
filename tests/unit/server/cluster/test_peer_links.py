"""The address at which a node reaches itself."""

import pytest

from shoal.cluster.state.view import Node
from shoal.node.server.cluster.migration.peer_links import client_address_of
from shoal.node.server.config.config import Config


@pytest.mark.parametrize(
    ("bind", "source", "host"),
    [
        ("* -::*", "", "127.0.0.1"),
        ("* -::*", "fd00::3", "::1"),
        ("-10.0.0.2 10.0.0.3", "", "10.0.0.3"),
    ],
)
def test_a_node_dials_its_listener_and_not_its_saved_address(bind: str, source: str, host: str) -> None:
    config = Config()
    config.bind, config.bind_source_addr = tuple(bind.split()), source
    assert client_address_of(Node("a", ip="10.0.0.2", is_myself=True), config) == (host, config.port)
