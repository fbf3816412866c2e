"""Checks an installed wheel: it is compiled, also for scripts, its dependencies load, and a cluster serves.

cibuildwheel runs this program.
"""

import struct

import shoal
from shoal.node.scripting.interpreter import NO_BRIDGE

if __name__ == "__main__":
    with shoal.Server() as server, server.client() as client:
        assert client.info("server")["shoal_implementation"] == "compiled"
        assert client.eval("return redis.call('INCRBY', KEYS[1], 2)", 1, "counter") == 2
        assert NO_BRIDGE.decode() not in server.nodes[0].log()
        assert client.json().set("document", "$", {"a": [1]})
        assert client.json().get("document") == {"a": [1]}
        schema = "title TEXT vector VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
        client.execute_command("FT.CREATE", "books", "SCHEMA", *schema.split())
        client.hset("book", mapping={"title": "swimming", "vector": struct.pack("<2f", 1, 2)})
        assert client.ft("books").search("swims").total == 1
        assert client.execute_command("VADD", "vectors", "VALUES", 2, 1, 2, "element") == 1
        assert client.save()
    with shoal.Cluster(replicas=1) as cluster, cluster.client() as client:
        for number in range(100):
            client.set(f"key:{number}", number)
        assert [int(client.get(f"key:{number}")) for number in range(100)] == list(range(100))
        cluster.kill(cluster.primary_of("key:0"))
        cluster.wait_ok()
        assert client.get("key:0") == b"0"
