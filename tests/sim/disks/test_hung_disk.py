"""A node whose disk hangs says so and gives up its slots. A disk that is only slow changes nothing."""

import pytest
from hiredis import ReplyError

from tests.sim.disks.shard import KEY, increment, is_logged, start
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.gray_faults import hang_disk

both_modes = pytest.mark.parametrize("durable", [0, 1])


def reports_hang(cluster, node):
    return "hung-disk" in cluster.ask(node, "INFO", "reasons")


@both_modes
@pytest.mark.parametrize("policy", ["everysec", "always"])
def test_a_replica_takes_writes_within_three_node_timeouts(durable, policy):
    cluster, primary, *replicas = start(2, 0, 0, appendfsync=policy, cluster_durable_replicas=durable)
    repair = hang_disk(primary)
    replies = increment(cluster, [primary], 3 * NODE_TIMEOUT_MS)
    acknowledged = sum(isinstance(reply, int) for reply in replies)
    (successor,) = [node for node in replicas if node.server.is_primary]
    assert cluster.ask(successor, "INCR", KEY) == acknowledged + 1
    assert is_logged(cluster, "The disk has blocked" if policy == "always" else "its disk does not respond")
    repair()
    cluster.run(2000)
    cluster.run_until(cluster.is_settled, "the former primary follows")
    assert successor.server.is_primary and not reports_hang(cluster, primary)


@pytest.mark.parametrize("command", [("CLUSTER", "SAVECONFIG"), ("BGSAVE",), ("BGREWRITEAOF",)])
def test_a_save_that_hangs_starts_a_handover(command):
    cluster, primary, replica = start(1, 0, 0, appendonly=False, cluster_node_timeout=2000)
    hang_disk(primary)
    cluster.connect(primary).send(command)
    cluster.run(6000)
    assert cluster.ask(replica, "INCR", KEY) == 1
    assert reports_hang(cluster, primary)


def test_a_voter_sends_no_vote_that_hangs_on_its_way_to_the_disk():
    cluster, primary, replica = start(1, 0, 0)
    voter = cluster.nodes[-1]
    repair = hang_disk(voter)
    primary.kill()
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert reports_hang(cluster, voter) and not replica.server.is_primary
    with pytest.raises(ReplyError, match="the disk does not respond"):
        cluster.ask(voter, "CLUSTER", "SAVECONFIG")
    repair()
    cluster.run_until(lambda: replica.server.is_primary, "the replica takes over")


@both_modes
def test_if_all_disks_hang_the_primary_keeps_serving(durable):
    cluster, primary, *_ = start(
        2,
        0,
        0,
        cluster_durable_replicas=durable,
        cluster_replica_validity_factor=1,
        repl_ping_replica_period=1,
    )
    epoch = primary.view.current_epoch
    repairs = [hang_disk(node) for node in cluster.nodes]
    assert increment(cluster, [primary], 6000) == list(range(1, 61))
    assert reports_hang(cluster, primary)
    for repair in repairs:
        repair()
    assert increment(cluster, [primary], 3000) == list(range(61, 91))
    assert primary.view.current_epoch == epoch and not reports_hang(cluster, primary)


@pytest.mark.parametrize("policy", ["everysec", "always"])
def test_a_slow_disk_causes_no_failover(policy):
    cluster, primary, _ = start(1, 0, 0, appendfsync=policy)
    for _ in range(6):
        repair = hang_disk(primary)
        increment(cluster, [primary], 700)
        assert not primary.server.context.disk_watch.is_hung
        repair()
        cluster.run(5)
    assert cluster.ask(primary, "GET", KEY) == "42"


def test_a_pause_during_an_fsync_does_not_count():
    cluster, node = start(0)
    hang_disk(node)
    cluster.ask(node, "INCR", KEY)
    cluster.run_until(lambda: node.server.aof.pending_fsyncs, "an fsync begins")
    node.pause()
    cluster.run(10 * NODE_TIMEOUT_MS)
    node.resume()
    cluster.run(200)
    assert not reports_hang(cluster, node)
    cluster.run(NODE_TIMEOUT_MS)
    assert reports_hang(cluster, node)
