"""The address at which a node reaches itself, and its login."""

from random import Random

import pytest

from shoal.cluster.state.node import Node
from shoal.node.server.cluster.peer_links import client_address_of
from shoal.node.server.config.config import Config
from shoal.node.server.gate_table import GATES
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_login import LinkLogin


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


@pytest.mark.parametrize("as_replica", [False, True])
def test_only_a_replica_needs_masterauth_and_a_primary_that_checks_it(as_replica: bool) -> None:
    config = Config()
    context = ServerContext(config, GATES, Random(0), lambda: 0, 0)
    config.requirepass = "own"
    assert LinkLogin(context, None, as_replica=as_replica).commands == (
        () if as_replica else ((b"AUTH", b"own"),)
    )
    config.masterauth = "theirs"
    login = LinkLogin(context, None, as_replica=as_replica)
    assert login.commands == ((b"AUTH", b"theirs"),)
    login.take_reply("ERR AUTH <password> called without any password configured for the default user.")
    assert bool(login.refusal) == as_replica
