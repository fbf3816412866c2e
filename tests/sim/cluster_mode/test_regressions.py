"""Bugs of the kind that seeded runs find, as short scenarios. A seed's run changes with the product."""

from __future__ import annotations

from itertools import count

import pytest

from tests.sim.harness.runs import cpu_limit
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"


def test_a_paused_write_does_not_hang_a_shutdown_that_times_out():
    cluster = Cluster(0, (1,), shutdown_timeout=1)
    primary, replica = cluster.nodes
    replica.pause()
    cluster.ask(primary, "SET", KEY, "the replica lacks this")
    primary.terminate()
    cluster.run_until(lambda: primary.server.pause.shutdown_until_ms, "the shutdown waits")
    with cpu_limit(10):
        assert cluster.ask_all(primary, [("SET", KEY, "paused")]) == []
    assert not primary.is_alive


with_each_kind_of_file = pytest.mark.parametrize("files", [{"appendonly": True}, {"save": ((3600, 1),)}])


def replica_with_saved_key(**directives):
    cluster = Cluster(0, (1,), **directives)
    primary, replica = cluster.nodes
    cluster.run(500)
    assert cluster.ask_all(primary, [("SET", KEY, "value"), ("WAIT", 1, 0)]) == ["OK", 1]
    replica.fsync_aof()
    cluster.ask(replica, "SAVE")
    return cluster, replica


def crash_before_disk_change(node, number, *, loses_power):
    changes = count()
    node.before_disk_change = lambda *_: next(changes) == number and node.kill(loses_power=loses_power)


def restart(node):
    """Return the node's role and its number of keys."""
    node.before_disk_change = lambda *_: None
    if node.is_alive:
        node.kill(loses_power=True)
    node.start()
    return "primary" if node.view.myself.is_primary else "replica", len(node.server.keyspace)


@with_each_kind_of_file
@pytest.mark.parametrize("loses_power", [False, True])
def test_a_reset_replica_does_not_restart_as_a_primary_with_its_old_keys(files, loses_power):
    outcomes = []
    for step in count():
        cluster, replica = replica_with_saved_key(cluster_durable_replicas=1, **files)
        crash_before_disk_change(replica, step, loses_power=loses_power)
        client = cluster.connect(replica)
        client.send(("CLUSTER", "RESET"))
        cluster.run(20)
        outcomes.append(restart(replica))
        if outcomes[-1] == ("replica", 0):
            assert replica.cluster.machine.durable_state.marker is None, "it would pass for a complete copy"
        if client.replies:
            break
    assert list(dict.fromkeys(outcomes)) == [("replica", 1), ("replica", 0), ("primary", 0)]


@with_each_kind_of_file
@pytest.mark.parametrize(("repaired_ms", "outcome"), [(0, ("replica", 1)), (1000, ("primary", 0))])
def test_a_reset_on_a_full_disk_is_saved_once_there_is_room(files, repaired_ms, outcome):
    cluster, replica = replica_with_saved_key(**files)
    replica.storage.free_bytes = 0
    cluster.ask(replica, "CLUSTER", "RESET")
    cluster.run(1000)
    replica.storage.free_bytes = None
    cluster.run(repaired_ms)
    assert restart(replica) == outcome


@pytest.mark.parametrize(("repaired_ms", "outcome"), [(0, ("primary", 0)), (2000, ("replica", 1))])
def test_a_primary_copies_another_shard_only_once_it_is_saved_as_a_replica(repaired_ms, outcome):
    cluster = Cluster(0, (0, 0), slot_counts=(16384, 0), appendonly=True)
    primary, node = cluster.nodes
    cluster.ask(primary, "SET", KEY, "value")
    node.nodes_conf.error = OSError("Input/output error")
    cluster.ask(node, "CLUSTER", "REPLICATE", primary.id)
    cluster.run(1000)
    node.nodes_conf.error = None
    cluster.run(repaired_ms)
    assert restart(node) == outcome


@pytest.mark.parametrize("returning", [0, 1], ids=["primary", "replica"])
def test_a_node_follows_a_successor_that_it_remembers_in_another_shard(returning):
    cluster = Cluster(0, (1, 1, 0), appendonly=True, cluster_allow_replica_migration=False)
    shard, (_, successor), _ = cluster.shards
    cluster.run(200)
    cluster.ask_all(shard[0], [("SET", KEY, "value"), ("WAIT", 1, 0)])
    shard[1].kill()
    shard[0].nodes_conf.error = OSError("Input/output error")
    cluster.ask(successor, "CLUSTER", "REPLICATE", shard[0].id)
    cluster.run(500)
    shard[0].kill()
    cluster.run_until(lambda: successor.server.is_primary, "a failover")
    node = shard[returning]
    node.nodes_conf.error = None
    node.start()
    cluster.run_until(lambda: node.view.myself.shard_primary.id == successor.id, "the node follows")
    assert not node.view.importing


def test_a_shard_that_restarts_from_snapshots_agrees_on_its_open_slots():
    cluster = Cluster(0, (1, 0))
    primary, replica, target = cluster.nodes
    cluster.ask(primary, "CLUSTER", "SETSLOT", 1, "MIGRATING", target.id)
    cluster.ask_all(primary, [("SET", KEY, "value"), ("WAIT", 1, 0), ("SAVE",)])
    cluster.ask(replica, "SAVE")
    cluster.ask(primary, "CLUSTER", "SETSLOT", 1, "STABLE")
    cluster.ask(primary, "CLUSTER", "SETSLOT", 2, "MIGRATING", target.id)
    cluster.ask(primary, "CLUSTER", "SAVECONFIG")
    restart(primary)
    restart(replica)
    cluster.run_until(cluster.is_settled, "the shard serves")
    assert "sync_full:0" in cluster.ask(primary, "INFO", "stats")
    assert list(replica.view.migrating) == list(primary.view.migrating) == [2]


def test_a_second_manual_failover_does_not_release_the_paused_writes():
    cluster = Cluster(0, (2, 0, 0), cluster_node_timeout=5000, cluster_allow_replica_migration=False)
    primary, first, second = cluster.shards[0]
    cluster.network.cut([first.host, second.host], [shard[0].host for shard in cluster.shards[1:]])
    cluster.ask(first, "CLUSTER", "FAILOVER")
    cluster.run(20)
    writer = cluster.connect(primary)
    writer.send(("SET", KEY, "the first replica would win without this"))
    cluster.run(20)
    cluster.ask(second, "CLUSTER", "FAILOVER")
    cluster.run(20)
    assert sum("Manual failover requested" in line for line in cluster.log) == 2
    assert writer.replies == []


def test_a_node_starts_after_a_power_failure_at_the_beginning_of_a_rewrite():
    cluster = Cluster(0, (0,), appendonly=True)
    (node,) = cluster.nodes
    node.storage.latency_ms = 5000
    cluster.ask_all(node, [("SET", KEY, "whole"), ("SET", KEY, "torn"), ("BGREWRITEAOF",)])
    old, new = (node.storage.files[f"appendonlydir/appendonly.aof.{at}.incr.aof"] for at in (1, 2))
    node.storage.latency_ms = 1
    cluster.ask(node, "SET", KEY, "later")
    cluster.run(2000)
    node.kill()
    assert old.durable_size == new.durable_size == 0
    del old.data[-3:], new.data[:]
    node.start()
    cluster.run_until(cluster.is_settled, "the node serves")
    assert cluster.ask(node, "GET", KEY) == "whole"


def test_a_restart_makes_the_loaded_aof_durable():
    cluster = Cluster(0, (0,), appendonly=True, appendfsync="no")
    (node,) = cluster.nodes
    cluster.ask(node, "SET", KEY, "value")
    node.kill()
    node.start()
    increment = node.storage.files["appendonlydir/appendonly.aof.1.incr.aof"]
    assert increment.durable_size == len(increment.data) > 0


def test_a_full_sync_does_not_leave_an_aof_error_behind():
    cluster = Cluster(0, (1,), appendonly=True)
    primary, replica = cluster.nodes
    cluster.run(100)
    replica.nodes_conf.remove_one_reserve()
    replica.storage.free_bytes = 0
    cluster.ask(primary, "SET", KEY, "value")
    cluster.run_until(lambda: replica.server.aof.write_error, "the replica cannot append")
    cluster.ask_all(primary, [("DEBUG", "CHANGE-REPL-ID"), ("CLIENT", "KILL", "TYPE", "replica")])
    cluster.run_until(lambda: not replica.server.aof.is_whole, "the full sync ends")
    replica.storage.free_bytes = None
    cluster.run_until(lambda: replica.server.aof.is_whole, "the rewrite ends")
    cluster.run_until(lambda: not replica.cluster.save_error, "nodes.conf is saved")
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert cluster.ask(replica, "SET", KEY, "new") == "OK"


def test_a_failed_save_is_repeated_although_nothing_has_changed():
    cluster = Cluster(0, (0,), save=((1, 1),))
    (node,) = cluster.nodes
    node.storage.free_bytes = 0
    node.terminate()
    cluster.run_until(lambda: node.server.gates.cannot_save, "the final snapshot fails")
    node.storage.free_bytes = None
    cluster.run_until(lambda: cluster.ask_all(node, [("SET", KEY, "value")]) == ["OK"], "writes work again")


def test_a_primary_that_exits_just_after_a_resync_is_replaced_at_once():
    """The link came up and broke between two ticks, so the replica thought that it was long gone."""
    cluster = Cluster(1, (1, 0, 0), cluster_node_timeout=3_600_000)
    primary, replica = cluster.shards[0]
    replication = replica.server.replication
    cluster.network.cut([primary.host], [replica.host], primary.address[1])
    cluster.ask(replica, "CLIENT", "KILL", "TYPE", "master")
    cluster.run(2000)
    cluster.network.heal()
    cluster.run_until(lambda: replication.primary_link.is_connected, "it resyncs", every_ms=1)
    for socket in cluster.network.sockets_of(primary.host):
        if socket.port == primary.address[1]:
            socket.reset()
    primary.kill()
    cluster.run_until(lambda: replica.server.is_primary, "the replica takes over")


def test_a_promoted_replica_leaves_another_shard_with_its_shard_id_alone():
    """In Redis, a replica keeps its shard id when it is reset and becomes the primary of a new shard."""
    cluster = Cluster(0, (0, 1, 0))
    other, primary, replica, _ = cluster.nodes
    other.view.myself.shard_id = primary.view.myself.shard_id
    cluster.ask(other, "SET", KEY, "value")
    cluster.run(2000)
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.server.is_primary, "a failover")
    cluster.ask(other, "CLUSTER", "DELSLOTS", 1)
    cluster.run(2000)
    cluster.ask(other, "CLUSTER", "ADDSLOTS", 1)
    cluster.run_until(cluster.is_settled, "the nodes agree")
    assert cluster.ask(other, "GET", KEY) == "value"


def test_wait_counts_a_replica_once_although_its_earlier_link_still_seems_open():
    cluster = Cluster(0, (1,))
    primary, replica = cluster.nodes
    writer = cluster.connect(primary)
    writer.send(("SET", KEY, "value"), ("WAIT", 1, 0))
    cluster.run_until(lambda: len(writer.replies) == 2, "the replica confirms")
    for socket in cluster.network.sockets_of(replica.host):
        if socket.peer.host == primary.host and socket.port == primary.address[1]:
            socket.vanish()
    cluster.ask(replica, "CLIENT", "KILL", "TYPE", "master")
    cluster.run(200)
    writer.send(("WAIT", 2, 100))
    cluster.run_until(lambda: len(writer.replies) == 3, "WAIT ends")
    assert writer.replies == ["OK", 1, 1]


@pytest.mark.parametrize("is_connected", [False, True], ids=["connection attempt", "ping"])
def test_a_link_recovers_if_the_peer_lost_power_before_its_answer_left(is_connected):
    cluster = Cluster(0, (1, 0, 0), appendonly=True, cluster_ping_interval=100)
    observer, replica = cluster.shards[1][0], cluster.shards[0][1]
    known = observer.view.nodes[replica.id]
    cluster.run(5000)
    cluster.run_until(lambda: not known.contact.ping_sent_ms, "no ping is pending", every_ms=1)
    cluster.network.cut([replica.host], [observer.host], one_way=True)
    cluster.run_until(
        lambda: known.contact.ping_sent_ms and known.link and known.connected == is_connected,
        "we wait",
        every_ms=1,
    )
    cluster.run(20)
    replica.kill(loses_power=True)
    cluster.network.heal()
    replica.start()
    cluster.run_until(lambda: not known.contact.ping_sent_ms and not known.is_failing, "a PONG arrives")


def test_a_returning_replica_does_not_copy_a_former_primary_that_was_reset():
    cluster = Cluster(0, (2, 0, 0), appendonly=True, cluster_allow_replica_migration=False)
    former, successor, absent = cluster.shards[0]
    cluster.run(500)
    assert cluster.ask_all(former, [("SET", KEY, "value"), ("WAIT", 2, 0)]) == ["OK", 2]
    absent.kill()
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: not former.server.is_primary, "a failover")
    cluster.ask(former, "CLUSTER", "RESET")
    cluster.network.cut([absent.host], [node.host for node in cluster.nodes if node is not former])
    absent.start()
    cluster.run(8000)
    assert len(absent.server.keyspace) == 1
    cluster.network.heal()
    cluster.run_until(lambda: absent.view.myself.shard_primary.id == successor.id, "it follows the successor")


@pytest.mark.parametrize("seed", range(4))
def test_a_replica_syncs_at_its_first_attempt_right_after_the_handshake(seed):
    """It may not have its primary's shard id yet, and must not send one that it has made up."""
    cluster = Cluster(seed, (0,))
    primary, replica = cluster.nodes[0], cluster.add_node("10.0.0.1")
    cluster.ask(replica, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(lambda: primary.id in replica.view.nodes, "the nodes meet", every_ms=1)
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(lambda: not replica.server.gates.is_primary_link_down, "the replica syncs")
    assert not [line for line in cluster.log if "PSYNC was refused" in line]


def test_a_primary_without_an_address_times_out_after_the_others_have_restarted():
    cluster = Cluster(0, (1, 0, 0), appendonly=True, appendfsync="always", cluster_node_timeout=5000)
    lost, *others = cluster.nodes
    cluster.ask(lost, "SET", KEY, "value")
    cluster.run(500)
    lost.kill()
    lost.storage.files.clear()
    lost_id, _ = lost.id, lost.start()
    cluster.run_until(lambda: all(node.view.nodes[lost_id].noaddr for node in others), "they notice")
    cluster.run(200)
    for node in others:
        node.kill()
    for node in others:
        node.start()
    cluster.run(100)
    cluster.ask(others[0], "CONFIG", "SET", "cluster-replica-validity-factor", 0)  # or a crashed one waits
    cluster.run_until(lambda: others[0].view.myself.owns_slots, "its replica takes over")
    cluster.run_until(lambda: cluster.ask_all(others[0], [("GET", KEY)]) == ["value"], "it serves")


def test_a_power_failure_brings_no_migrated_key_back_to_a_replica():
    cluster = Cluster(0, (1, 0), appendonly=True, appendfsync="no")
    source, replica = cluster.shards[0]
    cluster.run(500)
    assert cluster.ask_all(source, [("SET", KEY, "value"), ("WAIT", 1, 0)]) == ["OK", 1]
    replica.fsync_aof()
    cluster.ask(cluster.shards[1][0], "CLUSTER", "MIGRATION", "IMPORT", 0, 0)
    cluster.run(2000)
    source.kill()
    replica.kill(loses_power=True)
    replica.start()
    cluster.run(100)
    assert not len(replica.server.keyspace)


def test_a_successor_keeps_but_does_not_serve_the_moved_keys_of_its_old_snapshot():
    cluster = Cluster(0, (1, 0), save=((3600, 1),))
    (source, replica), (target,) = cluster.shards
    cluster.run(500)
    assert cluster.ask_all(source, [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    cluster.ask(replica, "SAVE")
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    assert cluster.ask(source, "MIGRATE", *target.address[:2], KEY, 0, 1000) == "OK"
    for node in (target, source):
        cluster.ask(node, "CLUSTER", "SETSLOT", 0, "NODE", target.id)
    cluster.ask(target, "SET", KEY, "new")
    cluster.run(2000)
    source.kill()
    replica.kill()
    replica.start()
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.run(5000)
    assert len(replica.server.keyspace) == 1
    assert "MOVED" in str(cluster.ask_all(replica, [("GET", KEY)]))
    cluster.ask(replica, "TRIMSLOTS", "RANGES", 1, 0, 0)
    cluster.run(200)
    assert not len(replica.server.keyspace) and cluster.ask(target, "GET", KEY) == "new"
