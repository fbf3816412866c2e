"""A clean stop loses nothing, whatever the node still owes to its replicas and its disk."""

import pytest

from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import Cluster, tag_of

RULES = ((3600, 1),)
SLOW_SAVES = ("CONFIG", "SET", "rdb-key-save-delay", 300_000)


def stop(cluster, node, patience_ms=3000):
    node.terminate()
    cluster.run_until(lambda: not node.is_alive, "the node exits", patience_ms=patience_ms)


def keys_after_start(node, **directives):
    """Return the keys that the node's own files hold."""
    node._directives.update(directives)
    loaded = []
    node.on_start = lambda node: loaded.extend(node.server.keyspace.databases[0].keys())
    node.start()
    node.network.scheduler.run_until(node.network.scheduler.now + 100)
    return {key.decode() for key in loaded}


def with_new_replica(**directives):
    """Return a cluster, its primary with two keys, and a node that is about to become its replica."""
    cluster = Cluster(0, (0,), **directives)
    primary = cluster.nodes[0]
    cluster.ask_all(primary, [("SET", "a", 1), ("SET", "b", 2)])
    replica = cluster.add_node("10.0.0.1")
    cluster.ask(replica, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(cluster.is_settled, "it joins")
    cluster.run_until(lambda: replica.id in primary.view.nodes, "the primary knows it")
    return cluster, primary, replica


# Replicas


@pytest.mark.parametrize(
    "directives",
    [
        pytest.param({"repl_diskless_sync_delay": 60}, id="delayed", marks=pytest.mark.smoke),
        pytest.param({"rdb_key_save_delay": 300_000}, id="diskless"),
        pytest.param({"rdb_key_save_delay": 300_000, "repl_diskless_sync": False}, id="from disk"),
    ],
)
def test_a_primary_completes_a_full_sync_before_it_exits(directives):
    cluster, primary, replica = with_new_replica(**directives)
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(lambda: primary.server.replication.stream.attached, "it asks for a sync")
    cluster.ask(primary, "SET", "c", 3)
    stop(cluster, primary)
    assert len(replica.server.keyspace) == 3


def test_a_primary_waits_for_a_running_replica_to_reconnect():
    cluster = Cluster(0, (1,))
    primary, replica = cluster.nodes
    replica.server.replication.primary_link.drop("a test", min_delay_ms=500)
    replica.process.run(replica.process.runtime.finish_turn)
    cluster.run(50)
    cluster.ask(primary, "SET", "a", 1)
    stop(cluster, primary)
    assert len(replica.server.keyspace) == 1


def test_a_primary_does_not_wait_for_a_replica_that_has_stopped():
    cluster = Cluster(0, (1,), cluster_node_timeout=15_000)
    primary, replica = cluster.nodes
    stop(cluster, replica)
    cluster.ask(primary, "SET", "a", 1)
    stop(cluster, primary, patience_ms=300)


def test_a_replica_acknowledges_nothing_that_its_final_snapshot_lacks():
    cluster = Cluster(0, (1,), save=RULES)
    primary, replica = cluster.nodes
    cluster.ask_all(primary, [("SET", "a", 1), ("SET", "b", 2), ("WAIT", 1, 0)])
    cluster.ask(replica, *SLOW_SAVES)
    replica.terminate()
    cluster.run(50)
    assert cluster.ask_all(primary, [("SET", "c", 3), ("WAIT", 1, 100)]) == ["OK", 0]
    assert replica.is_alive


def test_a_full_sync_does_not_end_during_the_final_snapshot():
    """nodes.conf would say that the snapshot has the primary's data."""
    cluster = Cluster(0, (1,), save=RULES, repl_backlog_size=16 * 1024)
    primary, replica = cluster.nodes
    cluster.ask_all(primary, [("SET", "a", 1), ("SET", "b", 2), ("WAIT", 1, 0)])
    cluster.ask(replica, *SLOW_SAVES)
    replica.server.replication.primary_link.drop("a test", min_delay_ms=200)
    replica.terminate()
    cluster.run(50)
    cluster.ask(primary, "SET", "c", "x" * 100_000)
    cluster.run_until(lambda: not replica.is_alive, "it exits")
    offset = replica.server.replication.history.offset
    assert keys_after_start(replica) == {"a", "b"}
    assert offset < 100_000


# The AOF


@pytest.mark.parametrize("rules", [(), RULES])
@pytest.mark.parametrize(
    "commands",
    [
        pytest.param([("CONFIG", "SET", "appendonly", "yes")], id="running"),
        pytest.param([("BGSAVE",), ("CONFIG", "SET", "appendonly", "yes")], id="scheduled"),
        pytest.param([("BGREWRITEAOF",), ("CONFIG", "SET", "appendonly", "yes")], id="restarted"),
    ],
)
def test_a_new_aof_is_written_before_the_exit(commands, rules):
    cluster = Cluster(0, (0,), save=rules)
    (node,) = cluster.nodes
    cluster.ask_all(node, [("SET", "a", 1), SLOW_SAVES, *commands, ("SET", "b", 2)])
    stop(cluster, node)
    assert keys_after_start(node, appendonly=True) == {"a", "b"}


def test_an_aof_that_was_off_for_a_while_gets_the_writes_of_that_time():
    cluster = Cluster(0, (0,), appendonly=True)
    (node,) = cluster.nodes
    switch = ("CONFIG", "SET", "appendonly")
    cluster.ask_all(node, [("MSET", "{a}1", 1, "{a}2", 2), SLOW_SAVES, (*switch, "no"), ("DEL", "{a}1")])
    cluster.ask_all(node, [("BGSAVE",), (*switch, "yes")])
    stop(cluster, node)
    assert keys_after_start(node) == {"{a}2"}


def test_an_aof_that_is_enabled_during_the_final_snapshot_is_written():
    cluster = Cluster(0, (0,), save=RULES)
    (node,) = cluster.nodes
    cluster.ask_all(node, [("SET", "a", 1), SLOW_SAVES])
    node.terminate()
    cluster.run(50)
    cluster.ask(node, "CONFIG", "SET", "appendonly", "yes")
    cluster.run_until(lambda: not node.is_alive, "it exits")
    assert keys_after_start(node, appendonly=True) == {"a"}


def test_a_replica_writes_its_aof_after_a_full_sync_and_then_exits():
    cluster, primary, replica = with_new_replica(appendonly=True)
    cluster.ask_all(replica, [SLOW_SAVES, ("CLUSTER", "REPLICATE", primary.id)])
    cluster.run_until(lambda: len(replica.server.keyspace), "it syncs")
    assert not replica.server.aof.is_whole
    stop(cluster, replica)
    assert keys_after_start(replica) == {"a", "b"}


def test_force_exits_without_the_new_aof():
    cluster = Cluster(0, (0,), rdb_key_save_delay=100_000_000)
    (node,) = cluster.nodes
    cluster.ask_all(node, [("SET", "a", 1), ("CONFIG", "SET", "appendonly", "yes")])
    node.terminate()
    cluster.run(1000)
    assert node.is_alive
    cluster.ask_all(node, [("SHUTDOWN", "FORCE")])
    assert not node.is_alive


@pytest.mark.parametrize("appendonly", [False, True])
@pytest.mark.parametrize("jobs", [["BGSAVE", "BGREWRITEAOF"], ["BGREWRITEAOF", "BGSAVE SCHEDULE"]])
def test_running_and_scheduled_jobs_cost_no_write(jobs, appendonly):
    cluster = Cluster(0, (0,), save=RULES, appendonly=appendonly)
    (node,) = cluster.nodes
    cluster.ask_all(node, [("SET", "a", 1), ("SET", "b", 1), SLOW_SAVES, *map(str.split, jobs)])
    cluster.ask_all(node, [("DEL", "a"), ("SET", "c", 1)])
    stop(cluster, node)
    assert keys_after_start(node) == {"b", "c"}


# The pause


def test_neither_expiry_nor_a_blocked_client_changes_the_data_during_the_wait():
    cluster = Cluster(0, (1,), shutdown_timeout=1, cluster_node_timeout=15_000, save=RULES)
    primary, replica = cluster.nodes
    worker = cluster.connect(primary)
    worker.send(("BLPOP", "jobs", 0))
    replica.pause()
    cluster.ask(primary, "SET", "a", 1, "PX", 300)
    primary.terminate()
    cluster.run(20)
    offset = primary.server.replication.history.offset
    assert cluster.ask_all(primary, [("RPUSH", "jobs", 1)]) == []
    assert worker.replies == []
    assert primary.server.replication.history.offset == offset


# Atomic migrations


@pytest.mark.parametrize("files", [{"appendonly": True}, {"save": RULES}], ids=["aof", "rdb"])
@pytest.mark.parametrize("shard", [0, 1], ids=["source", "target"])
def test_a_stop_at_any_step_of_an_atomic_migration_keeps_the_key_once(shard, files):
    """Each round moves the slots to the other shard, and stops a node after one more change of state."""
    move = Move(**files)
    for round_ in range(12):
        if move.owner_of(0) is move.target:
            move.source, move.target = move.target, move.source
        node = (move.source, move.target)[shard]
        move.ask(move.source, "SET", KEY, round_)
        states = set()

        def stop_in_time(_, states=states, node=node, count=round_):
            ends = move.source, move.target
            jobs = [job.state for end in ends for job in end.server.slot_migrations.running]
            stages = [handoff.stage for end in ends for handoff in end.view.handoffs.values()]
            states.add((*jobs, *stages))
            if len(states) > count + 1 and node.is_alive and not node.is_stopping:
                node.terminate()

        move.source.after_turn = move.target.after_turn = stop_in_time
        move.start()
        move.run(1000)
        move.source.after_turn = move.target.after_turn = lambda node: None
        if node.is_alive:
            stop(move, node)
        node.start()
        move.run(100)
        move.run_until(move.is_settled, "the migration ends")
        assert move.ask(move.owner_of(0), "GET", KEY) == str(round_)
        assert sum(len(each.server.keyspace) for each in move.nodes) == 1


def test_a_voter_stays_until_it_knows_the_result_of_its_vote():
    """Otherwise it would later confirm the replaced primary, and the two would be a majority."""
    cluster = Cluster(1, (1, 0, 0), appendonly=True, cluster_fast_failover="yes", cluster_node_timeout=15_000)
    primary, replica, voter, other = cluster.nodes
    cluster.ask_all(primary, [("SET", tag_of(0), "old"), ("WAIT", 1, 0)])
    epoch = voter.view.last_vote_epoch
    primary.terminate()
    cluster.run_until(lambda: voter.view.last_vote_epoch > epoch, "it has voted", every_ms=1)
    delay = cluster.network.cut([replica.host, other.host], [voter.host], one_way=True)
    voter.terminate()
    cluster.run(300)
    cluster.network.heal(delay)
    cluster.run_until(lambda: not voter.is_alive, "the voter has stopped")
    assert replica.server.is_primary
    for node in (replica, other):
        node.terminate()
    cluster.run_until(lambda: not cluster.alive, "all have stopped")
    for node in (primary, voter):
        node.start()
    cluster.run(5000)
    assert cluster.ask_all(primary, [("SET", tag_of(0), "new")]) != ["OK"]
