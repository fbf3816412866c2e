"""`shoal.Cluster` adds and removes shards."""

from __future__ import annotations

import pytest
import redis

import shoal
from tests.support.patience import DEADLINE_SECONDS

pytestmark = pytest.mark.processes

VALUES = {f"key:{number}": b"%d" % number for number in range(100)}
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


def test_shards_come_and_go_with_the_data_and_a_reset_brings_the_first_ones_back():
    with shoal.Cluster(primaries=1, replicas=1, plain=True, password="secret") as cluster:
        first_nodes, proxy = cluster.nodes, cluster.plain_node
        with cluster.client() as client, cluster.plain_client() as plain:
            client.mset_nonatomic(VALUES)
            plain.set("whole", "database")
            plain.function_load(LIBRARY)
            plain.acl_setuser("app", enabled=True, nopass=True)
            cluster.advance(3600)
            with cluster.fault("error", "STRLEN"):
                added = cluster.add_shard()
                key = next(key for key in VALUES if cluster.primary_of(key) is added)
                with pytest.raises(redis.ResponseError, match="simulated"):
                    client.strlen(key)
            assert client.strlen(key) == len(VALUES[key])
            assert cluster.nodes == (*first_nodes, added, *cluster.replicas_of(added))
            assert cluster.plain_node is proxy
            with added.client() as link:
                assert 30 < link.dbsize() < 70
                assert (link.fcall("one", 0), "app" in link.acl_users()) == (1, True)
                assert abs(link.time()[0] - plain.time()[0]) < 1800

        cluster.kill(added)
        cluster.wait_ok(DEADLINE_SECONDS)  # two shards fail over only if the replicas vote
        with pytest.raises(shoal.Error, match="while a node is down"):
            cluster.remove_shard()
        cluster.restart(added)
        cluster.remove_shard(first_nodes[1])
        assert [node.pid for node in first_nodes] == [None, None] and len(cluster.nodes) == 2
        with cluster.client() as client, redis.Redis.from_url(cluster.stable_url()) as plain:
            assert client.mget_nonatomic(list(VALUES)) == list(VALUES.values())
            assert plain.get("whole") == b"database"
        with pytest.raises(shoal.Error, match="last shard"):
            cluster.remove_shard()

        cluster.reset()
        assert (cluster.nodes, cluster.primaries, added.pid) == (first_nodes, first_nodes[:1], None)
