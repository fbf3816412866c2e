"""The writes whose meaning differs between Redis 8 and Redis Stack."""

from __future__ import annotations

import pytest

from shoal.node.resp.writer import encode_commands
from tests.processes.nodes import running_node, wait_for_replica
from tests.support.peers import REDIS7_SERVER, REDIS88_SERVER, STACK88_SERVER, needs

pytestmark = pytest.mark.processes

WRITES = [
    b'JSON.SET emptied $ {"a":1}',
    b"JSON.DEL emptied $.a",
    b"BF.RESERVE filter 0.5 100 NONSCALING",
]


@pytest.mark.parametrize(
    ("server", "document", "error_rate"),
    [
        pytest.param(REDIS88_SERVER, None, 0.25, id="8", marks=needs(REDIS88_SERVER)),
        pytest.param(REDIS7_SERVER, "{}", 0.5, id="7", marks=needs(REDIS7_SERVER)),
    ],
)
def test_an_aof_means_what_it_meant_to_the_server_that_wrote_its_base(tmp_path, server, document, error_rate):
    """The real server writes the base. It has no modules, so their commands are appended."""
    with running_node(tmp_path, "--appendonly", "yes", command=(str(server),)):
        pass
    (increment,) = tmp_path.rglob("*.incr.aof")
    with increment.open("ab") as file:
        file.write(encode_commands([write.split() for write in WRITES]))
    with running_node(tmp_path, "--appendonly", "yes") as node:
        node.ask("JSON.SET", "own", "$", '{"a":1}')
        node.ask("JSON.DEL", "own", "$.a")
        node.stop()
        node.start()
        assert [node.ask("JSON.GET", key) for key in ("emptied", "own")] == [document, "{}"]
        assert float(node.ask("BF.DEBUG", "filter")[1].split(":")[-1]) == error_rate


@needs(STACK88_SERVER)
def test_a_replica_of_redis_8_deletes_an_emptied_document_also_after_a_restart(tmp_path):
    """This primary has the modules of Redis Stack, and keeps the document. Its stream is that of Redis 8."""
    no_delay = "--repl-diskless-sync-delay", "0"
    with running_node(tmp_path / "primary", *no_delay, command=(str(STACK88_SERVER),)) as primary:
        follow = "--replicaof", "127.0.0.1", str(primary.port), "--save", "3600 1"
        with running_node(tmp_path / "replica", *follow) as replica:
            for _ in range(2):
                wait_for_replica(primary.port)
                primary.ask("JSON.SET", "k", "$", '{"a":1}')
                primary.ask("JSON.DEL", "k", "$.a")
                wait_for_replica(primary.port)
                assert replica.ask("EXISTS", "k") == 0
                replica.stop()
                replica.start()
            assert primary.info()["sync_full"] == "1"
