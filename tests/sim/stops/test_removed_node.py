"""A node that `shoal del-node` has removed redirects its clients, and can be used again."""

import pytest

from shoal.cli.errors import CliError
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

KEY = tag_of(0)
LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


@pytest.fixture
def cluster():
    cluster = Cluster(0, (2, 0))
    cluster.ask_all(cluster.shards[0][0], [("SET", KEY, 1), ("FUNCTION", "LOAD", LIBRARY), ("WAIT", 2, 0)])
    cluster.run(2000)
    return cluster


def remove_replica(cluster):
    replica = cluster.shards[0][1]
    assert run_tool(cluster, "del-node", replica.id)[0] == 0
    return replica


def read(cluster, node):
    return str(cluster.ask_all(node, [("READONLY",), ("GET", KEY)])[1])


def test_it_redirects_and_lists_the_slots_like_a_member(cluster):
    removed = remove_replica(cluster)
    member = cluster.shards[1][0]
    assert read(cluster, removed) == read(cluster, member)
    assert cluster.ask(removed, "CLUSTER", "SLOTS") == cluster.ask(member, "CLUSTER", "SLOTS")
    assert sorted(len(shard[3]) for shard in cluster.ask(removed, "CLUSTER", "SHARDS")) == [1, 2]


def test_the_tool_recognizes_it_and_leaves_it_redirecting(cluster):
    removed = remove_replica(cluster)
    (finding,) = run_tool(cluster, "why cluster", first=removed)[1]["findings"]
    assert "was removed" in finding["summary"]
    assert "CLUSTERDOWN" not in str(finding)
    with pytest.raises(CliError, match="was removed"):
        run_tool(cluster, "fix", "--yes", first=removed)
    run_tool(cluster, "del-node", "{}:{}".format(*removed.address), first=removed)
    assert read(cluster, removed).startswith("MOVED")


def test_no_client_goes_on_waiting_there(cluster):
    blocked, sharded, subscriber = (cluster.connect(cluster.shards[0][1]) for _ in range(3))
    blocked.send(("READONLY",), ("XREAD", "BLOCK", 0, "STREAMS", f"{KEY}stream", "$"))
    sharded.send(("SSUBSCRIBE", KEY))
    subscriber.send(("SUBSCRIBE", "news"))
    remove_replica(cluster)
    cluster.run(100)
    assert str(blocked.replies[-1]).startswith("MOVED 0 ")
    assert sharded.replies[-1][0] == "sunsubscribe"
    assert not subscriber.socket.is_open


def test_it_can_be_added_again_at_once(cluster):
    removed = remove_replica(cluster)
    assert cluster.ask(removed, "FUNCTION", "LIST") == []  # redis-cli requires that
    primary = cluster.shards[0][0]
    assert run_tool(cluster, "add-node {}:{}".format(*removed.address), "--primary-id", primary.id)[0] == 0
    cluster.run_until(lambda: read(cluster, removed) == "1", "it serves reads again")


@pytest.mark.parametrize("command", [("RESET",), ("ADDSLOTS", 1), ("MEET", "10.9.9.9", 7000)], ids=str)
def test_another_use_ends_the_redirects(cluster, command):
    removed = remove_replica(cluster)
    cluster.ask(removed, "CLUSTER", *command)
    assert read(cluster, removed) == "CLUSTERDOWN Hash slot not served"
