"""MIGRATE between the plain ports of two clusters."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest
import redis

from shoal import Cluster
from tests.cli.conftest import HOST
from tests.cli.whole_databases import FILLED, KEYS, contents, plain
from tests.cli.whole_databases import cluster as cluster
from tests.cli.whole_databases import running as running
from tests.processes.migration.lossy_relay import LossyRelay

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def other() -> Iterator[int]:
    with Cluster(plain=True, primaries=1, replicas=0) as started:
        yield started.plain_node.plain_port


@pytest.mark.parametrize("database", [0, 5])
def test_keys_of_many_slots_move_and_a_refused_one_stays(cluster, other, database):
    source, target = plain(cluster.plain_node.plain_port), plain(other, database)
    target.set("db", "taken")
    source.expire("key:1", 1000)
    with pytest.raises(redis.ResponseError, match="BUSYKEY"):
        source.migrate(HOST, other, ["db", *KEYS], database, 30_000)
    assert target.mget(KEYS) == list(KEYS.values()) and target.ttl("key:1") > 0
    assert contents(cluster) == [FILLED[0], {"db": "1"}, *FILLED[2:]]


@pytest.mark.parametrize("database", [0, 1])
def test_a_key_that_is_sent_onto_itself_stays(cluster, database):
    port = cluster.nodes[2].plain_port
    with pytest.raises(redis.ResponseError, match="IOERR"):
        plain(port, database).migrate(HOST, port, ["db"], database, 200, replace=True)
    assert contents(cluster) == FILLED


def test_a_key_that_arrived_is_recognized_after_a_lost_reply(cluster, other):
    source = plain(cluster.plain_node.plain_port)
    with LossyRelay(SimpleNamespace(port=other)) as relay:
        for key, is_lost in (("key:1", False), ("key:2", True)):  # the first one sets up the connection
            relay.drop_next_reply = is_lost
            source.migrate(HOST, relay.port, [key], 6, 30_000)
    assert (source.get("key:2"), plain(other, 6).get("key:2")) == (None, "2")
