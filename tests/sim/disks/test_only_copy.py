"""Writes that are only in one node's memory: it refuses to exit, and can copy them to a new replica."""

import pytest
from hiredis import ReplyError

from tests.sim.disks.shard import KEY, is_logged, start
from tests.sim.nodes.gray_faults import break_link, fill_disk, hang_disk
from tests.sim.nodes.node import PORT

both_faults = pytest.mark.parametrize("fault", [fill_disk, hang_disk])


def exits(cluster, node, *options):
    cluster.connect(node).send(("SHUTDOWN", *options))
    cluster.run(2500)
    return not node.is_alive


@both_faults
def test_a_node_stays_until_its_disk_has_the_writes(fault):
    cluster, node = start(0)
    repair = fault(node)
    cluster.ask(node, "INCR", KEY)
    with pytest.raises(ReplyError, match=r"Errors trying to SHUTDOWN.*lacks acknowledged writes.*FORCE"):
        cluster.ask(node, "SHUTDOWN", "NOW")
    cluster.log.clear()
    node.terminate()
    cluster.run(500)
    assert is_logged(cluster, "Can't exit") and cluster.ask(node, "GET", KEY) == "1"
    repair()
    cluster.run(200)
    assert exits(cluster, node)
    node.start()
    cluster.run(3000)
    assert cluster.ask(node, "GET", KEY) == "1"


@both_faults
@pytest.mark.parametrize("options", [["FORCE"], ["NOSAVE"], ["SAVE", "FORCE"]])
def test_an_operator_can_accept_the_loss(fault, options):
    cluster, node = start(0)
    fault(node)
    cluster.ask(node, "INCR", KEY)
    assert exits(cluster, node, *options) and is_logged(cluster, "Exit anyway")


@both_faults
def test_a_node_without_persistence_exits(fault):
    cluster, node = start(0, appendonly=False)
    fault(node)
    cluster.ask(node, "INCR", KEY)
    assert exits(cluster, node)


@both_faults
@pytest.mark.parametrize("broken", [0, 1])
@pytest.mark.parametrize("is_alone", [False, True])
def test_a_node_exits_if_another_has_its_writes(fault, broken, is_alone):
    cluster, *nodes = start(1, cluster_replica_no_failover=True)
    fault(nodes[broken])
    cluster.ask(nodes[0], "INCR", KEY)
    cluster.run(2000)
    if is_alone:
        nodes[1 - broken].kill()
        cluster.run(100)
    assert exits(cluster, nodes[broken]) != is_alone


def test_a_replica_does_not_trust_its_link_to_a_silent_primary():
    cluster, primary, replica = start(1)
    fill_disk(replica)
    cluster.ask_all(primary, [("INCR", KEY), ("WAIT", 1, 0)])
    primary.pause()
    cluster.run(3000)
    assert replica.server.replication.primary_link.is_connected
    assert not exits(cluster, replica)


@pytest.mark.smoke
def test_a_primary_does_not_trust_its_link_to_a_silent_replica():
    cluster, primary, replica = start(1, repl_ping_replica_period=30)
    fill_disk(primary)
    cluster.ask(primary, "INCR", KEY)
    cluster.ask(replica, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    cluster.run(1500)
    replica.pause()
    cluster.run(3000)
    assert not exits(cluster, primary, "NOW")


def test_a_replica_without_a_link_exits_if_its_primary_runs():
    cluster, primary, replica = start(1)
    replica.nodes_conf.remove_one_reserve()
    fill_disk(replica)
    cluster.ask_all(primary, [("INCR", KEY), ("WAIT", 1, 0)])
    break_link(primary, replica, PORT, refuses=True)
    cluster.run(2000)
    assert exits(cluster, replica)


@both_faults
@pytest.mark.parametrize("durable", [0, 1])
def test_two_broken_nodes_do_not_rely_on_each_other(fault, durable):
    cluster, primary, replica = start(1, cluster_durable_replicas=durable)
    fault(primary)
    fault(replica)
    cluster.ask(primary, "INCR", KEY)
    cluster.run(2500)
    primary.terminate()
    replica.terminate()
    cluster.run(12_000)
    assert cluster.alive == [primary]


@both_faults
@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("is_known", [False, True])
def test_a_full_sync_bypasses_a_broken_disk(fault, durable, is_known):
    cluster, primary, replica = start(
        1, cluster_durable_replicas=durable, repl_diskless_sync=False, cluster_replica_no_failover=True
    )
    spare = cluster.add_node("10.0.9.9")
    cluster.ask(spare, "CLUSTER", "MEET", *primary.address)
    cluster.run(2000)
    fault(primary)
    if is_known:
        cluster.ask(primary, "INCR", KEY)
        cluster.run(2000)
    replica.kill()
    cluster.ask(spare, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(lambda: len(spare.server.keyspace), "the spare has the key", patience_ms=5000)
    assert spare.server.keyspace.databases[0].peek(KEY.encode()) == primary.server.keyspace.databases[0].peek(
        KEY.encode()
    )
