"""What a primary had on its disk survives a failover that Redis would not have made."""

import pytest

from tests.sim.durable.durable_shard import SNAPSHOTS, shut_down
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"
TIMEOUT_MS = 5000


def start(files=SNAPSHOTS):
    """Return a cluster whose first replica has an old value of the key in its files, and that shard."""
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=TIMEOUT_MS, **files)
    primary, replica = cluster.shards[0]
    write(cluster, primary, "old")
    cluster.ask(replica, "SAVE")
    return cluster, primary, replica


def write(cluster, primary, value):
    assert cluster.ask_all(primary, [("SET", KEY, value), ("WAIT", 1, 0)]) == ["OK", 1]


def value_after_start(cluster, *nodes):
    for node in nodes:
        node.start()
    cluster.run_until(cluster.is_settled, "the shard has one primary")
    return cluster.ask(cluster.owner_of(0), "GET", KEY)


def test_a_successor_that_crashes_at_once_has_the_snapshot_of_its_primary():
    cluster, primary, replica = start()
    write(cluster, primary, "new")
    cluster.ask(primary, "SAVE")
    primary.kill()
    cluster.run_until(lambda: replica.server.is_primary, "it takes over", every_ms=1, patience_ms=500)
    replica.kill()
    assert value_after_start(cluster, replica, primary) == "new"


def test_a_replica_whose_snapshot_is_as_new_takes_over_without_another():
    cluster, primary, replica = start()
    write(cluster, primary, "unsaved")
    saves = replica.server.rdb.saves
    primary.kill()
    cluster.run(500)
    assert replica.server.is_primary and replica.server.rdb.saves == saves


def test_a_replica_that_cannot_save_gives_its_primary_the_node_timeout():
    cluster, primary, replica = start()
    cluster.ask(replica, "CONFIG", "SET", "save", "", "rdb-del-sync-files", "yes")
    write(cluster, primary, "new")
    cluster.ask(primary, "SAVE")
    primary.kill()
    cluster.run(TIMEOUT_MS - 1000)
    assert not replica.server.is_primary
    cluster.run(2000)
    assert cluster.ask(replica, "GET", KEY) == "new"


def slow_down_saves(cluster, primary, *replicas):
    cluster.ask_all(primary, [("SET", f"{KEY}{number}", "filler") for number in range(20)])
    for replica in replicas:
        cluster.ask(replica, "CONFIG", "SET", "rdb-key-save-delay", 150_000)


@pytest.mark.parametrize("down_ms", [300, 2500])
def test_a_primary_that_restarts_while_its_replica_saves_is_still_replaced(down_ms):
    cluster, primary, replica = start()
    slow_down_saves(cluster, primary, replica)
    cluster.ask(primary, "SAVE")
    write(cluster, primary, "unsaved")
    primary.kill()
    cluster.run(down_ms)
    assert not replica.server.is_primary
    assert value_after_start(cluster, primary) == "unsaved"


def test_a_primary_that_restarts_with_every_write_while_its_replica_saves_keeps_its_role():
    cluster, primary, replica = start()
    slow_down_saves(cluster, primary, replica)
    cluster.ask(primary, "SAVE")
    primary.kill()
    cluster.run(300)
    primary.start()
    cluster.run(2500)
    assert cluster.ask(primary, "SET", KEY, "later") == "OK"
    cluster.run(TIMEOUT_MS)
    assert primary.server.is_primary and cluster.ask(primary, "GET", KEY) == "later"


@pytest.mark.parametrize("saved", [1, 2])
def test_a_replica_with_old_files_does_not_win_by_the_files_of_its_sibling(saved):
    cluster = Cluster(0, (2, 0, 0), cluster_node_timeout=TIMEOUT_MS, **SNAPSHOTS)
    shard = cluster.shards[0]
    slow_down_saves(cluster, shard[0], shard[3 - saved])
    assert cluster.ask_all(shard[0], [("SET", KEY, "new"), ("WAIT", 2, 0), ("SAVE",)]) == ["OK", 2, "OK"]
    cluster.ask(shard[saved], "SAVE")
    shard[0].kill()
    cluster.run(1000)
    for replica in shard[1:]:
        replica.kill()
    assert value_after_start(cluster, *shard) == "new"


def test_a_replica_that_is_killed_after_a_clean_stop_loses_nothing():
    cluster, primary, replica = start()
    write(cluster, primary, "new")
    shut_down(cluster, primary)
    cluster.run(2000)
    replica.kill()
    assert value_after_start(cluster, replica, primary) == "new"


def test_the_successor_of_a_handover_saves_what_its_primary_saves_at_its_stop():
    cluster, primary, replica = start()
    write(cluster, primary, "new")
    cluster.connect(primary).send(("SHUTDOWN", "FAILOVER"))
    cluster.run(1000)
    assert cluster.ask(replica, "SET", f"{KEY}:later", "unsaved") == "OK" and not primary.is_alive
    replica.kill()
    assert value_after_start(cluster, replica, primary) == "new"


def test_a_voter_that_has_timed_out_does_not_count_as_informed_of_a_save():
    cluster, primary, replica = start()
    first, second = cluster.nodes[2:]
    cluster.network.cut([primary.host], [first.host])
    cluster.run(2 * TIMEOUT_MS)
    cluster.network.cut([primary.host], [replica.host, second.host])
    client = cluster.connect(primary)
    client.send(("SET", KEY, "new"), ("SAVE",))
    saves = primary.server.rdb.saves
    cluster.run(1000)
    assert primary.server.rdb.saves == saves
    cluster.run(TIMEOUT_MS)
    assert primary.server.rdb.saves == saves + 1


def save_and_crash(cluster, primary):
    assert cluster.ask(primary, "SAVE") == "OK"
    primary.kill()


@pytest.mark.parametrize("save_and_exit", [save_and_crash, shut_down])
def test_a_snapshot_that_was_saved_in_a_partition_survives_the_exit(save_and_exit):
    cluster, primary, _ = start()
    cluster.ask(primary, "CONFIG", "SET", "shutdown-timeout", 0)
    others = cluster.nodes[1:]
    for node in others:
        node.pause()
    cluster.network.cut([primary.host], [node.host for node in others])
    assert cluster.ask(primary, "SET", KEY, "new") == "OK"
    sockets = list(cluster.network.sockets_of(primary.host))
    save_and_exit(cluster, primary)
    for socket in sockets:
        socket.reset()  # what the process has not sent is gone
    cluster.network.heal()
    for node in others:
        node.resume()
    cluster.run(1000)
    assert value_after_start(cluster, primary) == "new"


@pytest.mark.parametrize("silent", [slice(1, 2), slice(2, 4)], ids=["replica", "voters"])
def test_a_save_does_not_wait_while_the_replica_or_the_voters_hear_of_it(silent):
    cluster, primary, _ = start()
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes[silent]])
    began_ms = cluster.scheduler.now
    assert cluster.ask_all(primary, [("SET", KEY, "new"), ("SAVE",)]) == ["OK", "OK"]
    assert cluster.scheduler.now - began_ms < 500


def test_a_primary_in_a_crash_loop_keeps_the_writes_of_its_aof():
    cluster, primary, _ = start({"appendonly": True, "appendfsync": "always", "repl_diskless_sync": True})
    primary._directives["repl_diskless_sync_delay"] = 60
    for crashes in range(1, 6):
        primary.kill()
        cluster.run(100)
        primary.start()
        cluster.run_until(lambda: primary.view.state_ok, "it serves again")
        assert cluster.ask(primary, "INCR", f"{KEY}:crashes") == crashes


def test_a_replica_reports_its_full_sync_only_once_its_snapshot_has_it():
    cluster = Cluster(0, (0, 0, 0), **SNAPSHOTS)
    primary = cluster.nodes[0]
    cluster.ask_all(primary, [("SET", f"{KEY}{number}", "value") for number in range(20)])
    replica = cluster.add_node("10.0.9.9")
    cluster.ask(replica, "CONFIG", "SET", "rdb-key-save-delay", 50_000)
    cluster.ask(replica, "CLUSTER", "MEET", *primary.address)
    cluster.run(1000)
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(lambda: len(replica.server.keyspace), "it has the data", every_ms=1)
    assert cluster.ask(replica, "ROLE")[3] == "sync"
    cluster.run_until(
        lambda: "master_link_status:up" in cluster.ask(replica, "INFO", "replication"), "it reports the sync"
    )
    primary.kill()
    replica.kill()
    replica.start()
    cluster.run(500)
    assert len(replica.server.keyspace) == 20


@pytest.mark.parametrize(
    ("directives", "keys"),
    [({}, 1), ({"rdb_del_sync_files": True}, 0), ({"repl_diskless_load": "swapdb"}, 0)],
    ids=["default", "rdb-del-sync-files", "repl-diskless-load"],
)
def test_a_promoted_replica_without_persistence_has_the_file_of_its_full_sync_as_in_redis(directives, keys):
    cluster, primary, replica = cache_after_a_full_sync(**directives)
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run(1000)
    primary.kill()
    replica.kill()
    value_after_start(cluster, primary, replica)
    assert len(replica.server.keyspace) == keys


def cache_after_a_full_sync(**directives):
    cluster = Cluster(0, (1, 0, 0), **directives)
    primary, replica = cluster.shards[0]
    write(cluster, primary, "synced")
    replica.kill()
    replica.start()
    cluster.run(1000)
    write(cluster, primary, "streamed")
    return cluster, primary, replica


def test_a_cache_does_not_come_back_with_the_last_full_sync_of_a_replica():
    cluster, primary, replica = cache_after_a_full_sync()
    assert primary.view.nodes[replica.id].is_volatile
    shut_down(cluster, replica, primary)
    assert value_after_start(cluster, primary, replica) is None
    assert primary.server.is_primary


def test_a_snapshot_that_a_client_has_asked_for_stays_on_a_replica_without_persistence():
    cluster, primary, replica = cache_after_a_full_sync()
    cluster.ask(replica, "SAVE")
    shut_down(cluster, replica, primary)
    assert value_after_start(cluster, primary, replica) == "streamed"


def test_a_primary_that_has_only_the_file_of_a_full_sync_yields_to_its_replica():
    cluster, former, primary = cache_after_a_full_sync(cluster_fast_failover="no")
    cluster.ask(primary, "CLUSTER", "FAILOVER")
    cluster.run(1000)
    write(cluster, primary, "new")
    primary.kill()
    assert value_after_start(cluster, primary) == "new"
    cluster.run(500)
    assert former.view.nodes[primary.id].is_volatile


def test_a_cache_does_not_come_back_from_a_clean_stop_with_the_last_full_sync_of_its_primary():
    cluster, former, primary = cache_after_a_full_sync()
    cluster.ask(primary, "CLUSTER", "FAILOVER")
    cluster.run(1000)
    shut_down(cluster, former, primary)
    assert value_after_start(cluster, primary, former) is None


def test_a_stop_keeps_a_backup_that_has_replaced_the_file_of_a_full_sync():
    source, origin, _ = start()
    source.ask(origin, "SAVE")
    cluster, former, primary = cache_after_a_full_sync()
    cluster.ask(primary, "CLUSTER", "FAILOVER")
    cluster.run(1000)
    primary.storage.files["dump.rdb"] = origin.storage.files["dump.rdb"]
    shut_down(cluster, former, primary)
    assert value_after_start(cluster, primary, former) == "old"


def test_a_handover_in_a_cache_writes_no_file():
    cluster = Cluster(0, (1, 0, 0))
    primary, replica = cluster.shards[0]
    write(cluster, primary, "cached")
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run(1000)
    assert replica.server.is_primary
    assert not any("dump.rdb" in node.storage.files for node in (primary, replica))
