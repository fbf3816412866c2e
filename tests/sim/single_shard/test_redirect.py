"""A client that has sent CLIENT CAPA REDIRECT needs no Sentinel to find the primary."""

from tests.sim.single_shard.shard import Shard


def test_a_former_primary_redirects_and_keeps_the_connection():
    shard = Shard()
    client = shard.open(shard.primary)
    assert (client("CLIENT", "CAPA", "REDIRECT"), client("SET", "a", 1)) == ("OK", "OK")
    client.send("BLPOP", "list", 0)
    shard.run(100)
    shard.fail_over()
    replies = client.receive(), client("GET", "a"), client("SET", "a", 2)
    assert set(map(str, replies)) == {"REDIRECT {}:{}".format(*shard.primary.address)}
