"""A shard waits for a node only if that was asked to write, and the first write tells a majority."""

from copy import deepcopy
from functools import partial

import pytest

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.health import records
from shoal.cluster.slots import key_slot
from tests.sim.durable.durable_shard import (
    EVERYSEC,
    KEY,
    SNAPSHOTS,
    cut_replication,
    first_read,
    serving,
    set_mode,
    shut_down,
)
from tests.sim.failover import restarts
from tests.sim.failover.restarts import start
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster
from tests.sim.nodes.node import BUS_PORT

any_files = pytest.mark.parametrize("files", [SNAPSHOTS, EVERYSEC], ids=["snapshot", "aof"])


stop_in_turn = partial(restarts.stop_in_turn, gap_ms=200)


def restart_idle(files, **directives):
    """Return a cluster whose first primary has restarted, and has not been asked to write since."""
    cluster, primary, replica, voters = start(files, cluster_fast_failover="no", **directives)
    shut_down(cluster, primary)
    primary.start()
    cluster.run_until(cluster.is_settled, "it serves")
    return cluster, primary, replica, voters


@any_files
@pytest.mark.parametrize("has_written", [False, True], ids=["idle", "written"])
def test_a_former_primary_leads_again_unless_its_successor_has_written(files, has_written):
    """No voter hears the successor stop."""
    cluster, former, successor, voters = start(files, cluster_fast_failover="yes")
    stop_in_turn(cluster, former)
    assert cluster.ask(successor, "GET", KEY) == "old"
    cluster.ask(successor, "PUBLISH", "channel", "no write")
    if has_written:
        cluster.ask(successor, "SET", KEY, "new")
    stop_in_turn(cluster, *voters, successor)
    for node in (former, *voters):
        node.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert serving(cluster) == ([] if has_written else ["old"])
    successor.start()
    assert first_read(cluster) == ("new" if has_written else "old")


def test_a_former_primary_that_hears_of_the_first_write_only_with_the_votes_does_not_win(monkeypatch):
    cluster, former, successor, voters = start(EVERYSEC, cluster_fast_failover="yes")
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: successor.server.is_primary and cluster.is_settled(), "the successor leads")
    stop_in_turn(cluster, former)
    cluster.ask(successor, "SET", KEY, "new")
    monkeypatch.setattr(records, "_record_to_relay", lambda view, receiver: None)  # no ping is in time
    successor.kill()
    former.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert former.view.messages_received[MessageType.FAILOVER_AUTH_ACK] == len(voters)
    assert serving(cluster) == []
    successor.start()
    assert first_read(cluster) == "new"


def test_a_former_primary_of_an_empty_shard_leads_again():
    cluster, former, successor, _ = start(SNAPSHOTS)
    cluster.ask(former, "DEL", KEY)
    stop_in_turn(cluster, former, successor)
    former.start()
    assert first_read(cluster) is None


def test_expiries_on_an_idle_successor_do_not_make_it_the_only_copy():
    cluster, former, successor, _ = start(SNAPSHOTS)
    cluster.ask(former, "SET", "{b}brief", 1, "PX", 1000)
    stop_in_turn(cluster, former)
    cluster.run_until(lambda: len(successor.server.keyspace) == 1, "the key expires")
    stop_in_turn(cluster, successor)
    former.start()
    assert first_read(cluster) == "old"


@any_files
def test_pings_to_a_sibling_do_not_leave_a_stopped_replica_behind(files):
    cluster = Cluster(1, (2, 0, 0), **files, repl_ping_replica_period=1)
    primary, replica, sibling, *_ = cluster.nodes
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 2, 0)]) == ["OK", 2]
    shut_down(cluster, replica)
    cluster.run(3000)
    cluster.ask(sibling, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    stop_in_turn(cluster, primary, sibling)
    replica.start()
    assert first_read(cluster) == "old"


def test_a_replica_that_has_crashed_with_every_write_in_its_aof_leads_after_a_clean_stop():
    cluster, primary, replica, _ = start(EVERYSEC)
    cluster.run(7000)  # its AOF records the position
    replica.kill()
    shut_down(cluster, primary)
    replica.start()
    assert first_read(cluster) == "old"


def test_a_replica_still_covers_the_record_after_many_idle_restarts():
    cluster, primary, replica, _ = start(EVERYSEC, cluster_fast_failover="no")
    for _ in range(34):
        shut_down(cluster, primary)
        primary.start()
        cluster.run(200)
        cluster.run_until(lambda: replica.cluster.machine._context.primary_link_up, "the replica syncs")
    shut_down(cluster, primary)
    assert first_read(cluster) == "old"


@pytest.mark.parametrize(
    "commands",
    [
        [("SET", KEY, "new")],
        [("FLUSHALL",)],
        [("MULTI",), ("SET", KEY, "new"), ("EXEC",)],
        [("EVAL", "return redis.call('SET', KEYS[1], 'new')", 1, KEY)],
    ],
    ids=lambda commands: commands[0][0],
)
def test_the_first_write_waits_for_a_majority_and_reads_do_not(commands):
    cluster, primary, _, voters = restart_idle(SNAPSHOTS, cluster_node_timeout=5000)
    for voter in voters:
        voter.pause()
    replies = []
    cluster.connect(primary).exchange(commands, replies.extend)
    cluster.run(1000)
    assert not replies
    assert cluster.ask(primary, "GET", KEY) == "old"
    voters[0].resume()
    cluster.run(50)
    assert len(replies) == len(commands) and not any(isinstance(reply, Exception) for reply in replies)
    voters[0].pause()
    assert cluster.ask(primary, "SET", KEY, "later") == "OK"


@pytest.mark.parametrize("how", ["reset", "forgotten", "reset and stopped"])
def test_no_write_waits_for_voters_that_no_longer_know_the_leader(how):
    """A script that takes a cluster apart flushes and resets one node after another."""
    cluster, primary, _, voters = restart_idle(SNAPSHOTS, cluster_require_full_coverage=False)
    if how == "reset and stopped":
        shut_down(cluster, voters.pop())
    for voter in voters:
        cluster.ask(voter, "CLUSTER", *(["FORGET", primary.id] if how == "forgotten" else ["RESET"]))
    refusal, *replies = cluster.ask_all(primary, [("SET", KEY, "new"), ("FLUSHALL",), ("CLUSTER", "RESET")])
    assert str(refusal).startswith("CLUSTERDOWN")
    assert replies == ["OK", "OK"]


def test_a_replaced_and_forgotten_primary_serves_nothing_while_its_successor_is_down():
    cluster, former, successor, voters = start(SNAPSHOTS)
    shut_down(cluster, former)
    cluster.run_until(lambda: successor.view.myself.owns_slots, "the replica takes over")
    cluster.run(500)
    for node in (successor, *voters):
        cluster.ask(node, "CLUSTER", "FORGET", former.id)
    cluster.ask(successor, "SET", KEY, "new")
    successor.kill()
    former.start()
    cluster.run(5000)
    assert str(cluster.ask_all(former, [("GET", KEY)])[0]).startswith("CLUSTERDOWN")


LOAD = "FUNCTION", "LOAD", "#!lua name=one\nredis.register_function('one', function() return 1 end)"


def restart_alone(files=SNAPSHOTS):
    """Return a cluster of which only the first primary runs, after all have stopped without a new write."""
    cluster, primary, replica, voters = restart_idle(files)
    shut_down(cluster, replica, *voters, primary)
    primary.start()
    cluster.run(200)
    return cluster, primary, replica, voters


def test_a_primary_without_a_majority_refuses_a_keyless_write_that_its_replica_could_undo():
    cluster, primary, _, _ = restart_alone()
    requests = [LOAD, ("MULTI",), LOAD, ("EXEC",), ("FUNCTION", "LIST"), ("EVAL", "return 1", 0)]
    alone, _, _, in_transaction, *others = cluster.ask_all(primary, requests)
    assert str(alone) == str(in_transaction) == "CLUSTERDOWN The cluster is down"
    assert others == [[], 1]


@pytest.mark.parametrize("header", ["", "#!lua\n"])
def test_so_does_its_script(header):
    cluster, primary, _, _ = restart_alone()
    script = f"{header}return redis.pcall('CLUSTER', 'FLUSHSLOT', {key_slot(KEY.encode())})"
    assert "CLUSTERDOWN" in str(cluster.ask_all(primary, [("EVAL", script, 0)]))
    assert cluster.ask(primary, "DBSIZE") == 1


@any_files
def test_a_flush_that_a_failover_undoes_is_reported(files):
    cluster, primary, replica, voters = restart_alone(files)
    assert cluster.ask(primary, "FLUSHALL") == "OK"
    shut_down(cluster, primary)
    for node in (replica, *voters):
        node.start()
    assert first_read(cluster) == "old"
    primary.start()
    cluster.run_until(cluster.is_settled, "the former primary has synced")
    assert primary.server.replication.lost_writes.last_report


def test_a_keyless_write_waits_for_the_voters_of_a_cluster_that_is_starting():
    cluster, primary, replica, voters = restart_alone()
    replies = []
    cluster.connect(primary).exchange([LOAD], replies.extend)
    cluster.run(200)
    for voter in voters:
        voter.start()
    cluster.run_until(lambda: replies, "the write runs")
    assert replies == ["one"]
    shut_down(cluster, *voters, primary)
    for node in (replica, *voters):
        node.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert serving(cluster) == []


def test_a_primary_without_a_majority_can_be_flushed_and_reset():
    cluster, primary, _, _ = restart_alone()
    requests = [("MULTI",), ("FLUSHDB",), ("EXEC",), ("FLUSHALL",), ("FUNCTION", "FLUSH")]
    assert cluster.ask_all(primary, requests) == ["OK", "QUEUED", ["OK"], "OK", "OK"]
    assert cluster.ask(primary, "CLUSTER", "RESET") == "OK"


def test_a_replica_that_the_bus_could_not_tell_of_a_clean_stop_has_left_early():
    cluster, primary, replica, voters = start(SNAPSHOTS)
    cluster.network.refuse({(primary.host, replica.host, BUS_PORT), (replica.host, primary.host, BUS_PORT)})
    cluster.run(3 * NODE_TIMEOUT_MS)
    cluster.ask(primary, "SET", KEY, "replicated")
    stop_in_turn(cluster, *voters, primary, replica)
    assert replica.view.has_left_early


def test_a_spell_of_durable_mode_does_not_open_the_record_without_a_majority():
    cluster, primary, replica, voters = restart_idle(EVERYSEC, cluster_node_timeout=5000)
    shut_down(cluster, replica, *voters)
    for needed in (1, 0):
        set_mode(cluster, needed, primary)
        cluster.run(300)
    replies = []
    cluster.connect(primary).exchange([("SET", KEY, "new")], replies.extend)
    cluster.run(300)
    assert not replies
    for voter in voters:
        voter.start()
    cluster.run_until(lambda: replies, "the write runs")
    assert replies == ["OK"]


def test_a_voter_that_loses_power_after_its_reply_still_has_the_open_record():
    cluster, primary, replica, (voter, absent) = restart_idle(EVERYSEC, cluster_node_timeout=5000)
    shut_down(cluster, replica, absent)
    cluster.ask(primary, "SET", KEY, "new")
    voter.kill(loses_power=True)
    shut_down(cluster, primary)
    for node in (replica, voter, absent):
        node.start()
    cluster.run(30_000)
    assert serving(cluster) == []


def test_the_first_write_waits_until_a_voter_can_save_the_open_record():
    cluster, primary, _, voters = restart_idle(SNAPSHOTS)
    for node in (primary, *voters):
        node.nodes_conf.error = OSError(28, "No space left on device")
    replies = []
    cluster.connect(primary).exchange([("SET", KEY, "new")], replies.extend)
    cluster.run(NODE_TIMEOUT_MS // 2)
    assert not replies and primary.cluster.machine.awaited_voters
    voters[0].nodes_conf.error = None
    cluster.run_until(lambda: replies, "the write runs")
    assert replies == ["OK"]


def test_a_first_write_that_no_voter_can_record_is_refused_after_a_node_timeout():
    cluster, primary, _, voters = restart_idle(SNAPSHOTS)
    for node in voters:
        node.nodes_conf.error = OSError(28, "No space left on device")
    began_ms = cluster.scheduler.now
    replies = cluster.ask_all(primary, [("SET", KEY, "new")] * 20)
    assert all(str(reply).startswith("CLUSTERDOWN") for reply in replies)
    assert cluster.scheduler.now - began_ms < 2 * NODE_TIMEOUT_MS
    assert cluster.ask(primary, "GET", KEY) == "old"
    assert "cluster_state:fail" in cluster.ask(primary, "CLUSTER", "INFO")


def test_a_primary_that_no_majority_can_replace_needs_none_for_its_first_write():
    cluster = Cluster(1, (1, 0), **SNAPSHOTS)
    primary, _, other = cluster.nodes
    cluster.ask(primary, "SET", KEY, "old")
    other.nodes_conf.error = OSError(28, "No space left on device")
    shut_down(cluster, primary)
    primary.start()
    cluster.run_until(lambda: primary.view.state_ok, "it serves")
    assert cluster.ask(primary, "SET", KEY, "new", "GET") == "old"


def test_a_shard_that_is_restored_from_before_two_failovers_takes_writes():
    cluster, primary, replica, _ = start(SNAPSHOTS)
    shard = replica, primary
    for node in shard:
        cluster.ask(node, "SAVE")
    backups = [deepcopy(node.storage.files) for node in shard]
    for node in shard:
        cluster.ask(node, "CLUSTER", "FAILOVER")
        cluster.run(3 * NODE_TIMEOUT_MS)
        assert cluster.ask(node, "SET", KEY, "later") == "OK"
    stop_in_turn(cluster, *shard)
    for node, files in zip(shard, backups, strict=True):
        node.storage.files = files
        node.start()
    cluster.run(5 * NODE_TIMEOUT_MS)
    assert cluster.ask(primary, "SET", KEY, "new", "GET") == "old"


@pytest.mark.parametrize("is_heard", [True, False])
def test_a_stop_closes_the_record_only_if_every_voter_is_known_to_keep_records(is_heard):
    """An unheard one may run an older release. The next opening would count it, and it would forget that."""
    cluster, primary, _, (_, absent) = restart_idle(SNAPSHOTS, cluster_require_full_coverage=False)
    shut_down(cluster, primary)
    if not is_heard:
        shut_down(cluster, absent)
    primary.start()
    cluster.run_until(lambda: primary.view.state_ok, "it serves")
    assert cluster.ask(primary, "SET", KEY, "new") == "OK"
    shut_down(cluster, primary)
    shard = primary.view.myself.shard_id
    assert primary.view.records[shard].is_closed == is_heard
    primary.start()
    cluster.run_until(lambda: primary.view.state_ok, "it serves again")
    assert primary.view.records[shard].is_closed == is_heard


def test_a_voter_that_has_missed_the_closed_record_saves_the_open_one_before_its_reply():
    cluster, primary, replica, (absent, voter) = start(
        EVERYSEC, cluster_fast_failover="no", cluster_node_timeout=5000
    )
    shut_down(cluster, voter, primary)
    primary.start()
    cluster.run_until(lambda: primary.view.state_ok, "it serves")
    cluster.run(500)
    shut_down(cluster, replica, absent)
    replies = []
    cluster.connect(primary).exchange([("SET", KEY, "new")], replies.extend)
    cluster.run(100)
    voter.start()
    cluster.run_until(lambda: replies, "the write runs", every_ms=1)
    voter.kill(loses_power=True)
    shut_down(cluster, primary)
    for node in (replica, absent, voter):
        node.start()
    cluster.run(15_000)
    primary.start()
    assert replies == ["OK"] and first_read(cluster) == "new"


@pytest.mark.parametrize("is_clean", [True, False], ids=["clean stop", "crash"])
def test_the_record_of_a_primary_does_not_hold_beyond_its_reset(is_clean):
    cluster, primary, replica, voters = restart_idle({"appendonly": True, "appendfsync": "always"})
    cluster.ask(primary, "FLUSHALL")
    stop_in_turn(cluster, primary)
    primary.start()
    cluster.run_until(cluster.is_settled, "it serves")
    shut_down(cluster, replica)
    slots = primary.view.myself.slot_ranges()[0]
    cluster.ask_all(primary, [("CLUSTER", "RESET", "SOFT"), ("CLUSTER", "ADDSLOTSRANGE", *slots)])
    for voter in voters:
        cluster.ask(primary, "CLUSTER", "MEET", *voter.address)
    cluster.run(6000)
    assert cluster.ask(primary, "SET", KEY, "new") == "OK"
    stop_in_turn(cluster, primary) if is_clean else primary.kill()
    replica.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert not serving(cluster)
    primary.start()
    assert first_read(cluster) == "new"


def test_a_running_replica_that_has_missed_a_whole_run_of_its_primary_waits():
    """The primary cannot reach it after its restart, so it does not hear the second stop."""
    cluster, primary, replica, voters = start(
        SNAPSHOTS, cluster_fast_failover="no", cluster_node_timeout=5000, shutdown_timeout=0
    )
    stop_in_turn(cluster, primary)
    cut_replication(cluster, primary, replica)
    cluster.network.cut([primary.host], [replica.host], BUS_PORT)
    primary.start()
    first_read(cluster)
    cluster.ask(primary, "SET", KEY, "new")
    stop_in_turn(cluster, *voters, primary)
    for voter in voters:
        voter.start()
    cluster.run(30_000)
    assert serving(cluster) == []


def test_a_clean_stop_is_recorded_although_two_primaries_had_one_shard_id():
    cluster, primary, replica, (other, _) = start(SNAPSHOTS)
    shared, own = primary.view.myself.shard_id, other.view.myself.shard_id
    shut_down(cluster, *cluster.nodes)
    for node in cluster.nodes:  # as Redis leaves it after a reset
        file = node.storage.files["nodes.conf"]
        file.data[:] = file.data.replace(f"shard-id={own}".encode(), f"shard-id={shared}".encode())
        node.start()
    cluster.run(5 * NODE_TIMEOUT_MS)
    assert cluster.ask(other, "FLUSHALL") == "OK"
    cut_replication(cluster, primary, replica)
    assert cluster.ask(primary, "SET", KEY, "new") == "OK"
    cluster.ask(primary, "CONFIG", "SET", "shutdown-timeout", 0)
    shut_down(cluster, primary)
    cluster.run(5 * NODE_TIMEOUT_MS)
    assert not replica.server.is_primary
    assert other.view.myself.shard_id != shared
