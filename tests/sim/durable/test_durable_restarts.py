"""Durable mode: when a restarted node is complete, and how soon its shard serves again."""

from copy import deepcopy

import pytest

from tests.sim.durable.durable_shard import (
    ALWAYS,
    EVERYSEC,
    KEY,
    SNAPSHOTS,
    add_replica,
    cut_replication,
    durable_cluster,
    first_read,
    send,
    serving,
    shut_down,
    wait_for_members,
)


def is_complete_after_start(cluster, node):
    """Start the node where no other can help it."""
    cluster.network.cut([node.host], [other.host for other in cluster.nodes])
    node.start()
    cluster.run(300)
    return node.cluster.machine.durable_state.is_complete


def data_files(node):
    return {name: deepcopy(file) for name, file in node.storage.files.items() if "nodes.conf" not in name}


@pytest.mark.parametrize(
    ("directives", "is_clean"), [(ALWAYS, False), (ALWAYS, True), (EVERYSEC, True), (SNAPSHOTS, True)]
)
def test_two_of_three_nodes_serve_after_a_restart_with_all_their_writes(directives, is_clean):
    cluster, primary, replica, lost = durable_cluster(**directives)
    lost.kill()
    cluster.ask(primary, "SET", KEY, "confirmed")
    if is_clean:
        shut_down(cluster, replica, primary)
    for node in (replica, primary):
        if not is_clean:
            node.kill(loses_power=True)
    primary.start()
    replica.start()
    assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("appendfsync", ["everysec", "no"])
def test_two_of_three_nodes_serve_after_their_processes_were_killed(appendfsync):
    cluster, primary, replica, lost = durable_cluster(appendonly=True, appendfsync=appendfsync)
    lost.kill()
    cluster.ask(primary, "SET", KEY, "confirmed")
    for _ in range(2):
        primary.kill()
        replica.kill()
        primary.start()
        replica.start()
        assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("role", [0, 1])
@pytest.mark.parametrize("loses_power", [False, True])
def test_an_aof_without_fsyncs_counts_until_the_machine_restarts(role, loses_power):
    cluster, *nodes = durable_cluster(1, **EVERYSEC)
    cluster.ask(nodes[0], "SET", KEY, "confirmed")
    cluster.run(3000)
    nodes[role].storage.sync_names()
    nodes[role].kill(loses_power=loses_power)
    assert is_complete_after_start(cluster, nodes[role]) != loses_power


def fill_disk(cluster, node):
    node.storage.free_bytes = 0


def turn_aof_off(cluster, node):
    cluster.ask(node, "CONFIG", "SET", "appendonly", "no")


def delay_fsync(cluster, node):
    node.storage.latency_ms = 10_000
    cluster.ask(cluster.nodes[0], "SET", KEY, "starts an fsync")
    cluster.run(2100)


@pytest.mark.parametrize("role", [0, 1])
@pytest.mark.parametrize("fault", [fill_disk, turn_aof_off, delay_fsync])
def test_a_killed_node_is_not_complete_if_a_write_was_only_in_its_memory(fault, role):
    cluster, *nodes = durable_cluster(1, **EVERYSEC)
    fault(cluster, nodes[role])
    assert cluster.ask(nodes[0], "SET", KEY, "confirmed") == "OK"
    nodes[role].kill()
    nodes[role].storage.free_bytes, nodes[role].storage.latency_ms = None, 2
    assert not is_complete_after_start(cluster, nodes[role])


def replace_lost_replica(**directives):
    cluster, primary, replica, lost = durable_cluster(**directives)
    lost.kill(loses_power=True)
    members = [primary, replica, add_replica(cluster, primary)]
    wait_for_members(cluster, members)
    return cluster, members, lost


def test_a_replaced_node_does_not_block_a_restart_after_a_power_failure():
    cluster, members, _ = replace_lost_replica(**EVERYSEC)
    cluster.ask(members[0], "SET", KEY, "confirmed")
    cluster.run(2000)
    for node in members:
        node.kill(loses_power=True)
    for node in members:
        node.start()
    assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("emptied", [0, 1], ids=["primary", "replica"])
def test_a_replaced_node_stays_retired_on_a_member_that_restarts_without_data(emptied):
    cluster, members, _ = replace_lost_replica(**SNAPSHOTS)
    cluster.ask(members[0], "SET", KEY, "confirmed")
    cluster.run(2000)
    for node in members:
        cluster.ask(node, "SAVE")
    for node in members:
        node.kill(loses_power=True)
    members[emptied].storage.erase(keep={"nodes.conf"})
    for node in members:
        node.start()
    assert members[emptied].server.replication.stream.marker is None
    assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("members_have_data", [True, False])
def test_a_replaced_node_counts_again_when_it_returns(members_have_data):
    cluster, members, returned = replace_lost_replica(**SNAPSHOTS)
    cluster.run_until(lambda: returned.id in members[0].view.retired, "it is retired")
    for node in members:
        cluster.ask(node, "SAVE")
    returned.start()
    wait_for_members(cluster, [*members, returned])
    cluster.ask(members[0], "SET", KEY, "only in its snapshot")
    cluster.run(100)
    cluster.ask(returned, "SAVE")
    for node in (*members, returned):
        node.kill(loses_power=True)
    if not members_have_data:
        for node in members:
            node.storage.erase(keep={"nodes.conf"})
    for _ in range(2):
        for node in members:
            node.start()
        cluster.run(5000)
        assert serving(cluster) == []
        for node in members:
            node.kill()
    for node in (*members, returned):
        node.start()
    assert first_read(cluster) == "only in its snapshot"


def test_a_replica_that_saves_under_load_is_complete():
    cluster, primary, replica, _ = durable_cluster(rdb_key_save_delay=1000, **SNAPSHOTS)
    cluster.ask_all(primary, [("SET", f"{{{KEY}}}{number}", "x") for number in range(50)])
    writer = cluster.connect(primary)
    replica.terminate()
    cluster.run_until(lambda: writer.send(("INCR", KEY)) or not replica.is_alive, "it stops", every_ms=1)
    assert is_complete_after_start(cluster, replica)


@pytest.mark.parametrize("role", [0, 1])
@pytest.mark.parametrize(
    "change",
    [("appendfsync", "everysec"), ("appendonly", "no"), ("no-appendfsync-on-rewrite", "yes")],
    ids=lambda change: change[0],
)
def test_a_node_whose_aof_may_lack_writes_is_not_complete_after_a_crash(change, role):
    cluster, *nodes = durable_cluster(1, **ALWAYS)
    cluster.ask(nodes[role], "CONFIG", "SET", *change)
    cluster.ask(nodes[0], "SET", KEY, "confirmed")
    nodes[role].kill(loses_power=True)
    assert not is_complete_after_start(cluster, nodes[role])


@pytest.mark.parametrize("role", [0, 1])
def test_nothing_is_confirmed_while_nodes_conf_vouches_for_an_aof_that_is_off(role):
    cluster, *nodes = durable_cluster(1, **ALWAYS)
    cluster.run(1500)
    nodes[role].nodes_conf.error = OSError("Input/output error")
    cluster.ask(nodes[role], "CONFIG", "SET", "appendonly", "no")
    writer = send(cluster, nodes[0], ("SET", KEY, "x"))
    assert writer.replies == []
    nodes[role].nodes_conf.error = None
    cluster.run_until(lambda: writer.replies == ["OK"], "the write is confirmed")


@pytest.mark.parametrize(("directives", "is_clean"), [(ALWAYS, False), (EVERYSEC, False), (EVERYSEC, True)])
def test_a_node_with_older_data_files_is_not_complete(directives, is_clean):
    cluster, primary, replica = durable_cluster(1, **directives)
    old = data_files(replica)
    cluster.ask(primary, "SET", KEY, "confirmed")
    if is_clean:
        shut_down(cluster, replica)
    else:
        cluster.run(1500)
        replica.kill()
    replica.storage.files = {
        name: file for name, file in replica.storage.files.items() if "nodes.conf" in name
    } | old
    assert not is_complete_after_start(cluster, replica)


def test_a_snapshot_does_not_stand_in_for_the_aof():
    cluster, primary, replica = durable_cluster(1, **ALWAYS)
    cluster.ask(replica, "SAVE")
    cluster.ask(primary, "SET", KEY, "confirmed")
    replica.kill()
    replica._directives["appendonly"] = False
    assert not is_complete_after_start(cluster, replica)


def test_a_clean_shutdown_counts_for_one_start():
    cluster, primary, replica = durable_cluster(1, **SNAPSHOTS)
    shut_down(cluster, replica)
    replica.start()
    cluster.run(1000)
    cluster.ask(primary, "SET", KEY, "confirmed")
    replica.kill(loses_power=True)
    assert not is_complete_after_start(cluster, replica)


def test_a_shard_that_starts_before_the_voters_serves_soon_after_them():
    cluster, primary, replica = durable_cluster(1, cluster_node_timeout=15000, **SNAPSHOTS)
    others = [node for node in cluster.nodes if node not in (primary, replica)]
    cluster.ask(primary, "SET", KEY, "confirmed")
    shut_down(cluster, *others)
    primary.kill()
    shut_down(cluster, replica)
    primary.start()
    replica.start()
    cluster.run(2000)
    for node in others:
        node.start()
    cluster.run(8000)
    assert serving(cluster) == ["confirmed"]


def test_a_restarted_primary_asks_a_replica_that_joined_while_its_disk_was_full():
    cluster, primary, member = durable_cluster(replicas=1, others=(2, 0))
    new = cluster.shards[1][1]
    cluster.ask(primary, "SET", KEY, "confirmed")
    primary.nodes_conf.remove_one_reserve()
    primary.storage.free_bytes = 0
    cluster.ask(member, "CLUSTER", "REPLICATE", cluster.shards[2][0].id)
    cluster.ask(new, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(lambda: len(new.server.keyspace) > len(member.server.keyspace), "the copy has moved")
    assert primary.cluster.save_error
    primary.kill(loses_power=True)
    primary.storage.free_bytes = None
    cluster.network.cut([primary.host], [new.host])
    primary.start()
    cluster.run(300)
    cluster.network.heal()
    assert first_read(cluster) == "confirmed"


def test_a_full_sync_that_writes_wait_for_is_not_delayed():
    cluster, primary, ahead, behind = durable_cluster(repl_backlog_size=16384)
    cluster.ask(ahead, "CONFIG", "SET", "repl-diskless-sync-delay", 30)
    cut_replication(cluster, primary, behind)
    for _ in range(5):
        cluster.ask(primary, "SET", KEY, "x" * 50_000)
    primary.kill(loses_power=True)
    cluster.run_until(lambda: ahead.server.is_primary, "a failover")
    cluster.run(1500)
    assert send(cluster, ahead, ("SET", KEY, "x")).replies == ["OK"]


def test_after_a_full_sync_a_replica_confirms_in_the_first_tick_with_a_new_aof():
    cluster, primary, replica = durable_cluster(1, repl_diskless_sync_delay=0, **ALWAYS)
    aof = replica.server.aof
    cut_replication(cluster, primary, replica)
    writer = send(cluster, primary, ("SET", KEY, "x"))
    replica.server.replication.primary_link.force_full_sync("the test asks for it")
    cluster.run(100)
    cluster.network.heal()
    cluster.run_until(lambda: not aof.is_whole, "the snapshot is loaded", every_ms=1)
    cluster.run_until(lambda: aof.is_whole, "the AOF is rewritten", every_ms=1)
    assert writer.replies == []
    cluster.run(150)
    assert writer.replies == ["OK"]


def test_a_replica_confirms_as_soon_as_it_can_save_nodes_conf_again():
    cluster, primary, replica = durable_cluster(1)
    replica.nodes_conf.error = OSError("Input/output error")
    cluster.ask_all(replica, [("CLUSTER", "SAVECONFIG")])
    writer = send(cluster, primary, ("SET", KEY, "x"))
    assert writer.replies == []
    replica.nodes_conf.error = None
    send(cluster, replica, ("CLUSTER", "SAVECONFIG"))
    assert writer.replies == ["OK"]


# --- TAKEOVER ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("others", [(), (0, 0)])
def test_takeover_on_a_lagging_replica_loses_nothing_that_another_one_has(others):
    cluster, primary, behind, _ = durable_cluster(others=others)
    cut_replication(cluster, primary, behind)
    cluster.ask(primary, "SET", KEY, "confirmed")
    primary.kill(loses_power=True)
    cluster.ask(behind, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert first_read(cluster) == "confirmed"


def test_complete_nodes_that_return_after_a_takeover_follow_it():
    cluster, primary, survivor, other = durable_cluster(**ALWAYS)
    primary.kill(loses_power=True)
    other.kill(loses_power=True)
    cluster.ask(survivor, "CLUSTER", "FAILOVER", "TAKEOVER")
    new = cluster.add_node("10.0.9.9")
    cluster.ask(new, "CLUSTER", "MEET", *survivor.address)
    cluster.run_until(lambda: survivor.id in new.view.nodes, "the nodes meet")
    cluster.ask(new, "CLUSTER", "REPLICATE", survivor.id)
    wait_for_members(cluster, [survivor, new])
    cluster.ask(survivor, "SET", KEY, "confirmed")
    cluster.network.cut([primary.host, other.host], [n.host for n in cluster.alive])
    primary.start()
    other.start()
    cluster.run(3000)
    cluster.network.heal()
    cluster.run_until(cluster.is_settled, "they follow")
    assert first_read(cluster) == "confirmed"
