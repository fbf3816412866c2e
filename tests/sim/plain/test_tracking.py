"""Client-side caching through the plain port."""

from itertools import count

import pytest

from shoal.cluster.slots import home_slot
from tests.sim.nodes.client import Client
from tests.sim.nodes.node import PLAIN_PORT
from tests.sim.plain.plain_cluster import A, PlainCluster, PlainConnection
from tests.sim.single_shard.shard import CLOSED, Connection, Shard


@pytest.fixture
def cluster():
    return PlainCluster()


def tracking(cluster, *options):
    client = cluster.plain(1)
    client("HELLO", 3)
    assert client("CLIENT", "TRACKING", "ON", *options) == "OK"
    return client


def invalidated(cluster, client):
    assert cluster.plain(1)("MSET", "a", 1, "b", 1, "c", 1) == "OK"
    cluster.run(50)
    return [key for _, keys in client.drain() for key in keys]


@pytest.mark.parametrize(
    ("options", "lines", "keys"),
    [
        ("", "GET a; MULTI; GET c; EXEC", "ac"),
        ("BCAST PREFIX b PREFIX redirect", "PING", "b"),
        ("OPTIN", "GET a; CLIENT CACHING YES; GET b; GET c", "b"),
        ("OPTIN", "CLIENT CACHING YES; MULTI; GET a; GET b; EXEC; GET c", "ab"),
        ("OPTOUT", "CLIENT CACHING NO; GET a; CLIENT CACHING NO; PING; GET b", "b"),
        ("", "GET a; CLIENT TRACKING OFF; GET b; SELECT 2; GET c", ""),
        ("", "GET a; RESET", ""),
    ],
)
def test_the_keys_are_tracked_as_on_one_server(cluster, options, lines, keys):
    client = tracking(cluster, *options.split())
    client.pipeline(*lines.split(";"))
    assert (invalidated(cluster, client), client.is_open) == (list(keys), True)


def test_loading_a_script_does_not_use_up_client_caching(cluster):
    client = tracking(cluster, "OPTIN")
    digest = client("SCRIPT", "LOAD", "return redis.call('GET', 'a')")
    client.pipeline("CLIENT CACHING YES", f"EVALSHA {digest} 0")
    assert invalidated(cluster, client) == ["a"]


@pytest.mark.parametrize("change", ["death", "handover", "migration", "database"])
def test_a_client_that_may_miss_an_invalidation_is_disconnected(cluster, change):
    client = tracking(cluster)
    if change == "death":
        cluster.home(1).kill()
    elif change == "handover":
        cluster.fail_over(cluster.home(1))
    elif change == "migration":
        cluster.move(home_slot(1), cluster.owner(A))
    else:
        assert client.pipeline("SELECT 2", "GET a") == ["OK", CLOSED]
    cluster.run(100)
    assert not client.is_open
    assert not cluster.entry.server.plain_port.forwarding.route_watchers


def test_no_invalidation_comes_between_the_replies_of_a_transaction_on_a_link(cluster):
    link = Connection(cluster, cluster.home(1))
    link("PLAIN-LINK", cluster.home(1).id, 1, 3, "TOUCH", "default", "~*", "+@all")
    assert [link("CLIENT", "TRACKING", "ON"), link("GET", "a"), link("MULTI")] == ["OK", None, "OK"]
    assert invalidated(cluster, link) == []
    assert [link("GET", "b"), link("EXEC"), link.receive()] == ["QUEUED", ["1"], ["invalidate", ["a"]]]


def test_an_invalidation_during_a_slow_script_is_not_taken_for_the_reply_of_exec():
    cluster = PlainCluster(busy_reply_threshold=1)
    client = tracking(cluster, "BCAST")
    cluster.home(1).clock_ns = count(step=1_000_000).__next__
    client.pipeline("MULTI", "SET a 1")
    assert client("EVAL", "for i = 1, 2e6 do end return 7", 0) == "QUEUED"
    assert [client("EXEC"), client.receive(), client("GET", "a")] == [["OK", 7], ["invalidate", ["a"]], "1"]


def test_what_cannot_be_tracked_is_refused(cluster):
    assert "needs a database above 0" in cluster.plain()("CLIENT", "TRACKING", "ON")
    assert "Use RESP3" in cluster.plain(1)("CLIENT", "TRACKING", "ON", "REDIRECT", 1)


def test_tracking_database_0_of_a_single_shard_ends_when_a_slot_opens():
    shard = Shard(spare=True)
    client = PlainConnection(shard, shard.replica, Client(shard.network, (shard.replica.host, PLAIN_PORT)))
    client("HELLO", 3)
    assert client("CLIENT", "TRACKING", "ON") == "OK"
    shard.ask(shard.primary, "CLUSTER", "SETSLOT", 0, "MIGRATING", shard.shards[1][0].id)
    shard.run(100)
    assert not client.is_open
