"""Checks an installed wheel: it is compiled, and a cluster serves. cibuildwheel runs this program."""

import shoal

if __name__ == "__main__":
    with shoal.Server() as server, server.client() as client:
        assert client.info("server")["shoal_implementation"] == "compiled"
        assert client.eval("return redis.call('INCRBY', KEYS[1], 2)", 1, "counter") == 2
        assert client.save()
    with shoal.Cluster(replicas=1) as cluster, cluster.client() as client:
        for number in range(100):
            client.set(f"key:{number}", number)
        assert [int(client.get(f"key:{number}")) for number in range(100)] == list(range(100))
