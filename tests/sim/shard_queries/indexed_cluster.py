"""A simulated cluster with documents and a search index."""

from __future__ import annotations

from array import array
from random import Random

from shoal.cluster.slots import key_slot
from shoal.node.modules.search.schema.catalog import Catalog
from tests.sim.nodes.cluster import Cluster

SCHEMA = "SCHEMA", "color", "TAG", "n", "NUMERIC", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2
CREATE = "FT.CREATE", "docs", *SCHEMA, "DISTANCE_METRIC", "L2"
COUNT = "FT.SEARCH", "docs", "*", "LIMIT", 0, 0


def documents(size, prefix="doc:"):
    rng = Random(1)
    for n in range(size):
        vector = array("f", [rng.randrange(1000), rng.randrange(1000)]).tobytes()
        yield "HSET", f"{prefix}{n}", "color", ("red", "blue", "green")[n % 3], "n", n, "v", vector


def filled(replicas=(0, 0, 0), size=30, **directives):
    cluster = Cluster(1, replicas, **directives)
    for node, *_ in cluster.shards:
        own = [each for each in documents(size) if cluster.owner_of(key_slot(each[1].encode())) is node]
        cluster.ask_all(node, own)
    return cluster


def definitions(node):
    catalog = node.server.keyspace.module_data.get(Catalog, Catalog())
    found = {name.decode(): len(entry.definition.fields) for name, entry in catalog.entries.items()}
    return found | {alias.decode(): name.decode() for alias, name in catalog.aliases.items()}


def wait_for(cluster, expected):
    cluster.run_until(lambda: all(definitions(node) == expected for node in cluster.alive), "all agree")
    cluster.run(2500)
    assert all(definitions(node) == expected for node in cluster.alive)


def stop(cluster, node):
    node.terminate()
    cluster.run_until(lambda: not node.is_alive, "it stops")
