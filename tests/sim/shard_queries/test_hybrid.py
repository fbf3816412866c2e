"""FT.HYBRID ranks the documents of all shards together."""

from __future__ import annotations

from random import Random

from shoal.cluster.slots import key_slot
from tests.modules.search.support import blob
from tests.sim.nodes.cluster import Cluster
from tests.unit.server.client import World

CREATE = "FT.CREATE i SCHEMA t TEXT g TAG n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
HEAD = "FT.HYBRID i SEARCH tea SCORER DISMAX YIELD_SCORE_AS text VSIM @v $v"
"""This scorer needs no statistics, which each shard has for itself."""
QUERIES = [
    f"{HEAD} SORTBY 3 @__score DESC @n",
    f"{HEAD} KNN 2 K 5 FILTER @g:{{1}} YIELD_SCORE_AS near COMBINE LINEAR 2 WINDOW 6 LOAD 1 @n LIMIT 2 20",
    f"{HEAD} RANGE 2 RADIUS 900 GROUPBY 1 @g REDUCE MAX 1 @__score REDUCE COUNT 0 SORTBY 1 @g",
    "FT.AGGREGATE i tea SCORER DISMAX WITHSCORES WITHSORTKEYS APPLY matched_terms() AS m SORTBY 1 @n",
]


def test_any_node_replies_as_a_single_node_would_also_after_a_failover():
    cluster, single = Cluster(1, (1, 0, 0)), World().client()
    single(*CREATE.split())
    cluster.ask(cluster.nodes[0], *CREATE.split())
    for n, place in enumerate(Random(1).sample(range(60), 60)):
        write = "HSET", f"d:{n}", "t", "tea " * n, "g", n % 3, "n", n, "v", blob(place, 0)
        single(*write)
        cluster.ask(cluster.owner_of(key_slot(b"d:%d" % n)), *write)
    for _ in range(2):
        for query in QUERIES:
            command = *query.split(), "PARAMS", 2, "v", blob(0, 0)
            expected = single(*command)[:-1]  # without the time
            assert [cluster.ask(node, *command)[:-1] for node in cluster.nodes] == [expected] * 4
        replica = next(node for node in cluster.nodes if cluster.ask(node, "ROLE")[0] == "slave")
        cluster.ask(replica, "CLUSTER", "FAILOVER")
        cluster.run(1000)
        assert cluster.ask(replica, "ROLE")[0] == "master"
