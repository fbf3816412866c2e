"""No order of clean stops and starts loses a write, and a replica with every write still takes over."""

from copy import deepcopy

import pytest

from tests.sim.durable.durable_shard import (
    EVERYSEC,
    KEY,
    SNAPSHOTS,
    cut_replication,
    first_read,
    serving,
    shut_down,
)
from tests.sim.failover.restarts import kept_key_counts, lose_data_files, never_fail_over, start, stop_in_turn
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster

any_files = pytest.mark.parametrize("files", [SNAPSHOTS, EVERYSEC], ids=["snapshot", "aof"])


def start_single_shard(files):
    """Like `start`. The only other voter is a replica that does not take over."""
    cluster = Cluster(1, (2,), cluster_single_shard=True, cluster_replicas_vote=True, **files)
    primary, replica, voter = cluster.nodes
    never_fail_over(cluster, voter)
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 2, 0)]) == ["OK", 2]
    cluster.run(500)
    return cluster, primary, replica, [voter]


def start_nodes(*nodes):
    for node in nodes:
        node.start()


def check_waits_for(cluster, primary, value):
    """No node serves the key until the primary returns. Then all nodes of its shard have this value."""
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert serving(cluster) == []
    primary.start()
    assert first_read(cluster) == value
    cluster.run_until(cluster.is_settled, "the replica has synced")
    assert primary.server.is_primary


@any_files
def test_a_replica_that_stopped_first_waits_for_the_later_writes_of_its_primary(files):
    cluster, primary, replica, _ = start(files)
    shut_down(cluster, replica)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    replica.start()
    check_waits_for(cluster, primary, "new")
    assert any("the primary has stopped with writes that this replica lacks" in line for line in cluster.log)


@any_files
@pytest.mark.parametrize("absence_ms", [0, 25_000], ids=["short", "beyond the validity factor"])
def test_a_replica_that_stopped_first_takes_over_if_no_write_followed(files, absence_ms):
    cluster, primary, replica, _ = start(files)
    shut_down(cluster, replica)
    cluster.run(absence_ms)
    shut_down(cluster, primary)
    replica.start()
    assert first_read(cluster) == "old"


@any_files
def test_it_waits_even_if_no_voter_has_heard_of_those_writes(files):
    cluster, primary, replica, voters = start(files, cluster_fast_failover="no")
    shut_down(cluster, *voters)
    shut_down(cluster, replica)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    start_nodes(replica, *voters)
    check_waits_for(cluster, primary, "new")


@any_files
def test_a_replica_that_stopped_last_takes_over_although_no_voter_saw_its_primary_stop(files):
    cluster, primary, replica, voters = start(files)
    stop_in_turn(cluster, *voters, primary, replica)
    start_nodes(replica, *voters)
    assert first_read(cluster) == "old"


@any_files
@pytest.mark.parametrize("voters_stop_first", [False, True])
def test_a_replica_that_missed_a_whole_run_of_its_primary_waits(files, voters_stop_first):
    cluster, primary, replica, voters = start(files, cluster_fast_failover="no")
    stop_in_turn(cluster, primary, replica)
    primary.start()
    first_read(cluster)
    if voters_stop_first:
        cluster.ask(primary, "SET", KEY, "first")  # only this write of the run needs a majority
        shut_down(cluster, *voters)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, *cluster.alive)
    start_nodes(replica, *voters)
    check_waits_for(cluster, primary, "new")


@any_files
def test_a_running_replica_that_lags_when_the_timeout_expires_waits(files):
    cluster, primary, replica, _ = start(files, shutdown_timeout=1)
    cut_replication(cluster, primary, replica)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    cluster.ask(replica, "CLIENT", "KILL", "TYPE", "master")
    cluster.network.heal()
    check_waits_for(cluster, primary, "new")
    assert any("the primary has stopped with writes that this replica lacks" in line for line in cluster.log)


def test_a_replica_whose_primary_would_return_empty_takes_over_although_it_lags():
    cluster, primary, replica, _ = start({}, shutdown_timeout=1)
    cut_replication(cluster, primary, replica)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    assert first_read(cluster) == "old"


@any_files
@pytest.mark.parametrize("way_out", ["force", "lost files", "validity factor 0"])
def test_a_replica_that_is_behind_takes_over_when_waiting_is_pointless_or_unwanted(files, way_out):
    cluster, primary, replica, _ = start(files)
    shut_down(cluster, replica)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    replica.start()
    cluster.run(3 * NODE_TIMEOUT_MS)
    if way_out == "force":
        cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    elif way_out == "lost files":
        lose_data_files(primary)
        primary.start()
    else:
        cluster.ask(replica, "CONFIG", "SET", "cluster-replica-validity-factor", 0)
    assert first_read(cluster) == "old"


def test_a_replica_that_crashed_first_waits_for_a_primary_that_crashed_later():
    cluster, primary, replica, _ = start(EVERYSEC)
    replica.kill()
    cluster.ask(primary, "SET", KEY, "new")
    cluster.run(2 * NODE_TIMEOUT_MS)
    primary.kill()
    replica.start()
    check_waits_for(cluster, primary, "new")


@any_files
def test_a_voter_that_was_down_since_an_earlier_stop_does_not_prevent_a_failover(files):
    cluster, primary, _, voters = start(
        files, cluster_fast_failover="no", cluster_require_full_coverage=False
    )
    shut_down(cluster, primary)
    shut_down(cluster, voters[0])
    primary.start()
    first_read(cluster)
    assert cluster.ask_all(primary, [("SET", KEY, "new"), ("WAIT", 1, 0)]) == ["OK", 1]
    primary.kill()
    voters[0].start()
    assert first_read(cluster) == "new"


@any_files
def test_a_returning_primary_is_not_deposed_by_a_failure_flag_from_before_its_return(files):
    cluster, primary, replica, voters = start(files)
    shut_down(cluster, replica)
    shut_down(cluster, primary)
    cluster.run_until(lambda: all(node.view.nodes[primary.id].fail for node in voters), "it has failed")
    shut_down(cluster, voters[0])
    primary.start()
    cluster.run(300)
    assert not voters[1].view.nodes[primary.id].fail
    voters[0].start()
    cluster.run(300)
    assert not voters[0].view.nodes[primary.id].fail


def test_a_replica_that_stops_before_it_notices_the_power_failure_of_its_primary_waits():
    cluster, primary, replica, _ = start(EVERYSEC)
    cluster.run(2000)
    primary.kill(loses_power=True)
    shut_down(cluster, replica)
    replica.start()
    check_waits_for(cluster, primary, "old")


def test_a_replica_that_only_a_voter_had_lost_takes_over_after_a_power_failure():
    cluster, primary, replica, voters = start_single_shard(EVERYSEC)
    cluster.network.cut([replica.host], [voters[0].host])
    cluster.run(3000)
    for node in (primary, replica):
        node.kill(loses_power=True)
    cluster.network.heal()
    replica.start()
    assert first_read(cluster) == "old"


def test_a_voter_that_missed_the_return_of_a_replica_elects_it_after_a_power_failure():
    cluster, primary, replica, voters = start_single_shard(EVERYSEC)
    shut_down(cluster, replica)
    cluster.run(1500)
    shut_down(cluster, voters[0])
    replica.start()
    cluster.run(3000)
    assert cluster.ask_all(primary, [("SET", KEY, "new"), ("WAIT", 1, 0)]) == ["OK", 1]
    cluster.run(2500)
    for node in (primary, replica):
        node.kill(loses_power=True)
    start_nodes(voters[0], replica)
    assert first_read(cluster) == "new"


# --- elections that Redis would not hold ---------------------------------------------------------------


@any_files
def test_a_replica_that_crashed_moments_before_its_primary_waits(files):
    cluster, primary, replica, _ = start(files)
    cluster.ask(replica, "SAVE")
    cluster.run(200)
    replica.kill()
    cluster.ask_all(primary, [("SET", KEY, "new"), ("SAVE",)])
    primary.kill()
    replica.start()
    check_waits_for(cluster, primary, "new")


@pytest.mark.parametrize("is_late", [False, True], ids=["restarted", "late"])
def test_a_replica_that_has_outlived_a_primary_with_an_aof_waits(is_late):
    cluster, primary, replica, voters = start(
        EVERYSEC, cluster_replica_validity_factor=1, repl_ping_replica_period=1
    )
    cut_replication(cluster, primary, replica)
    cluster.ask(primary, "SET", KEY, "new")
    primary.kill()
    cluster.ask(replica, "CLIENT", "KILL", "TYPE", "master")
    cluster.network.heal()
    cluster.run(50)
    absent = voters if is_late else [replica]
    shut_down(cluster, *absent)
    cluster.run(4000)
    start_nodes(*absent)
    check_waits_for(cluster, primary, "new")


@pytest.mark.parametrize("is_rewritten", [False, True], ids=["increment", "base"])
@pytest.mark.parametrize("has_preamble", [False, True], ids=["commands", "preamble"])
def test_an_emptied_primary_with_an_aof_keeps_its_role_after_a_crash(is_rewritten, has_preamble):
    cluster, primary, replica, _ = start(EVERYSEC, aof_use_rdb_preamble=has_preamble)
    shut_down(cluster, replica)
    cluster.run(2 * NODE_TIMEOUT_MS)
    cluster.ask(primary, "FLUSHALL")
    if is_rewritten:
        cluster.ask(primary, "BGREWRITEAOF")
        cluster.run(500)
    primary.kill()
    replica.start()
    check_waits_for(cluster, primary, None)
    assert not len(replica.server.keyspace)
    assert not kept_key_counts(replica)


def test_a_working_replica_replaces_a_primary_whose_aof_ends_at_an_empty_moment():
    cluster, primary, _, _ = start(EVERYSEC)
    cluster.ask(primary, "FLUSHALL")
    cluster.run(2200)
    old_files = deepcopy(primary.storage.files)
    assert cluster.ask_all(primary, [("SET", KEY, "new"), ("WAIT", 1, 0)]) == ["OK", 1]
    primary.kill()
    primary.storage.files = old_files
    primary.start()
    assert first_read(cluster) == "new"


def test_a_replica_is_not_late_just_because_it_has_not_reached_a_new_primary():
    cluster = Cluster(1, (2, 0, 0), **EVERYSEC)
    primary, successor, replica = cluster.shards[0]
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 2, 0)]) == ["OK", 2]
    cut_replication(cluster, successor, replica)
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.view.myself.primary.id == successor.id, "the replica turns to it")
    cluster.run(200)
    primary.kill()
    successor.kill()
    assert first_read(cluster) == "old"


def test_a_late_majority_elects_a_replica_that_has_all_of_its_primarys_snapshot():
    cluster, primary, _, voters = start(
        SNAPSHOTS, cluster_replica_validity_factor=1, repl_ping_replica_period=1
    )
    for node in (*voters, primary):
        node.kill()
    cluster.run(4000)
    start_nodes(*voters)
    assert first_read(cluster) == "old"


# --- voters that have missed a run of the primary ------------------------------------------------------


def stop_before_a_failover(cluster, primary, *replicas):
    """Stop the replicas as soon as they know of the clean stop."""
    primary.terminate()
    shard = primary.view.myself.shard_id
    cluster.run_until(
        lambda: all(node.view.records[shard].is_saved for node in replicas), "they have heard", every_ms=1
    )
    shut_down(cluster, *replicas)
    assert not any(node.server.is_primary for node in replicas)


def test_a_replica_that_left_early_does_not_win_by_its_own_vote():
    cluster = Cluster(1, (2,), cluster_replicas_vote=True, repl_diskless_sync_delay=5, **EVERYSEC)
    primary, first, second = cluster.nodes
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 2, 0)]) == ["OK", 2]
    cluster.run(500)
    stop_before_a_failover(cluster, primary, first, second)
    start_nodes(primary, first)
    first_read(cluster)
    cluster.ask(primary, "SET", KEY, "new")
    stop_in_turn(cluster, first, primary)
    start_nodes(first, second)
    check_waits_for(cluster, primary, "new")


@any_files
def test_voters_that_were_stopped_replicas_elect_no_restarted_replica(files):
    cluster = Cluster(1, (1, 1, 1), **files)
    (primary, replica), (_, second), (_, third) = cluster.shards
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    stop_in_turn(cluster, second, third)
    stop_before_a_failover(cluster, primary, replica)
    primary.start()
    first_read(cluster)
    cluster.ask(primary, "SET", KEY, "new")
    shut_down(cluster, primary)
    for node in (second, third):
        node.start()
        cluster.run(2000)
        cluster.ask(node, "CLUSTER", "FAILOVER")
        cluster.run_until(lambda node=node: node.server.is_primary, "it has taken over")
    replica.start()
    check_waits_for(cluster, primary, "new")


# --- an empty shard ------------------------------------------------------------------------------------


@any_files
@pytest.mark.parametrize("replica_delay_ms", [0, 1000, 10_000])
def test_a_shard_that_was_emptied_while_its_replica_was_stopped_stays_empty(files, replica_delay_ms):
    cluster, primary, replica, _ = start(files)
    shut_down(cluster, replica)
    cluster.ask(primary, "DEL", KEY)
    shut_down(cluster, primary)
    primary.start()
    cluster.run(replica_delay_ms)
    replica.start()
    cluster.run(100)
    cluster.run_until(cluster.is_settled, "the replica has synced")
    cluster.run(500)
    assert [cluster.ask(node, "DBSIZE") for node in (primary, replica)] == [0, 0]
    assert kept_key_counts(replica) == []
    assert not any("without data" in entry for entry in map(str, cluster.ask(primary, "CLUSTER", "EVENTS")))


@any_files
def test_a_primary_that_stopped_empty_serves_without_waiting_for_its_replica(files):
    cluster, primary, replica, _ = start(files)
    shut_down(cluster, replica)
    cluster.ask(primary, "DEL", KEY)
    shut_down(cluster, primary)
    primary.start()
    cluster.run(3 * NODE_TIMEOUT_MS)
    assert serving(cluster) == [None]


@any_files
def test_an_empty_replica_with_every_write_takes_over_after_its_restart(files):
    cluster, primary, replica, _ = start(files)
    assert cluster.ask_all(primary, [("DEL", KEY), ("WAIT", 1, 0)]) == [1, 1]
    stop_in_turn(cluster, replica, primary)
    replica.start()
    assert first_read(cluster) is None


@any_files
def test_an_old_folder_from_an_empty_stop_does_not_wipe_the_replica(files):
    cluster, primary, _, _ = start(files, cluster_fast_failover="no")
    cluster.ask(primary, "DEL", KEY)
    shut_down(cluster, primary)
    old_folder = deepcopy(primary.storage.files)
    primary.start()
    first_read(cluster)
    assert cluster.ask_all(primary, [("SET", KEY, "new"), ("WAIT", 1, 0)]) == ["OK", 1]
    primary.kill()
    primary.storage.files = old_folder
    primary.start()
    assert first_read(cluster) == "new"


def test_a_primary_whose_keys_expired_during_its_stop_does_not_yield_to_an_older_copy():
    cluster, primary, replica, _ = start(SNAPSHOTS)
    shut_down(cluster, replica)
    cluster.ask(primary, "PEXPIRE", KEY, 2000)
    shut_down(cluster, primary)
    cluster.run(3000)
    start_nodes(primary, replica)
    assert first_read(cluster) is None


@any_files
def test_the_expiries_of_a_replaced_primary_do_not_make_its_copy_look_newer(files):
    cluster, former, successor, _ = start(files, shutdown_timeout=1)
    cluster.ask_all(former, [("SET", f"{{b}}{number}", "x", "PX", 8000) for number in range(20)])
    shut_down(cluster, former)
    cluster.run_until(lambda: successor.server.is_primary and successor.view.state_ok, "a failover")
    cluster.ask(successor, "FLUSHALL")
    cluster.ask(successor, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
    cluster.run(9000)
    former.start()
    cluster.run(500)
    stop_in_turn(cluster, former, successor)
    start_nodes(successor, former)
    assert first_read(cluster) is None
