"""Durable mode with stale views, changed settings and nodes that hold no data."""

import pytest
from hiredis import ReplyError

from shoal.cluster import exchange
from shoal.cluster.bus.messages import MessageType
from shoal.node.server.durable import confirmations
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from tests.sim.durable.durable_shard import (
    KEY,
    SLOT,
    add_replica,
    cut_replication,
    durable_cluster,
    first_read,
    send,
    serving,
    set_mode,
    wait_for_members,
)

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


# --- stale views ---------------------------------------------------------------------------------------


def test_a_candidate_waits_for_a_member_that_only_the_failed_primary_knows():
    cluster, primary, behind = durable_cluster(1)
    cluster.network.cut([behind.host], ["10.0.9.9"])
    ahead = add_replica(cluster, primary)
    wait_for_members(cluster, [primary, behind, ahead])
    cut_replication(cluster, primary, behind)
    cluster.ask(primary, "SET", KEY, "confirmed")
    ahead.pause()
    primary.kill()
    cluster.run_until(lambda: behind.view.nodes[primary.id].fail, "the primary is marked as failed")
    primary.start()
    cluster.run(4000)
    assert not behind.server.is_primary
    cluster.network.heal()
    ahead.resume()
    assert first_read(cluster) == "confirmed"


def test_a_replaced_primary_that_takes_its_slots_back_is_replaced_again():
    cluster, old, *replicas = durable_cluster()
    cluster.network.cut([old.host], [node.host for node in cluster.nodes])
    cluster.run_until(lambda: any(node.server.is_primary for node in replicas), "a failover")
    cluster.run(3000)
    cluster.ask(next(node for node in replicas if node.server.is_primary), "SET", KEY, "confirmed")
    old.view.current_epoch += 10
    cluster.ask(old, "CLUSTER", "BUMPEPOCH")
    old.cluster.dropped_message_type = MessageType.MODULE  # it misses the new term
    cluster.network.heal()
    cluster.run_until(lambda: not any(node.server.is_primary for node in replicas), "the slots return")
    cluster.run(100)
    old.cluster.dropped_message_type = None
    cluster.run_until(lambda: serving(cluster) == ["confirmed"], "the write is served", every_ms=500)


@pytest.mark.parametrize("retry_ms_per_node", [100, 10_000], ids=["small", "as in a large cluster"])
def test_nodes_that_have_marked_each_other_as_failed_do_not_outbid_each_other_without_pause(
    monkeypatch, retry_ms_per_node
):
    cluster, primary, replica = durable_cluster(1, cluster_node_timeout=15000)
    monkeypatch.setattr(exchange, "RETRY_MS_PER_NODE", retry_ms_per_node)
    replica.cluster.dropped_message_type = MessageType.FAILOVER_AUTH_ACK
    primary.cluster.dropped_message_type = MessageType.PONG
    for view, peer in ((replica.view, primary), (primary.view, replica)):
        view.set_failure(view.nodes[peer.id], fail=True)
        view.nodes[peer.id].failure.failed_at_ms = cluster.scheduler.now
    cluster.run(1000)
    term = replica.view.promised_term
    assert 1 < term.number < 5
    cluster.run(2500)  # a rival gets at least a quarter of the node timeout
    assert replica.view.promised_term == term


# --- turning the mode on and off -----------------------------------------------------------------------


def test_the_mode_can_be_switched_on_the_primary_alone():
    cluster, primary, _ = durable_cluster(1)
    set_mode(cluster, 0, primary)
    cluster.ask(primary, "SET", KEY, "while off")
    set_mode(cluster, 1, primary)
    assert first_read(cluster) == "while off"


@pytest.mark.parametrize("restarts", [False, True])
def test_a_replica_that_was_down_while_the_mode_was_off_is_behind(restarts):
    cluster, primary, replica = durable_cluster(1)
    cluster.ask(replica, "SAVE")
    replica.kill()
    set_mode(cluster, 0, primary)
    cluster.ask(primary, "SET", KEY, "while off")
    if restarts:
        cluster.ask(primary, "SAVE")
        primary.kill()
        replica.start()
        cluster.run(4000)
        primary.start()
    else:
        set_mode(cluster, 1, primary)
        replica.start()
    assert first_read(cluster) == "while off"


def test_a_snapshot_from_an_earlier_period_of_the_mode_is_behind():
    cluster, primary, replica = durable_cluster(1, cluster_fast_failover="no")
    for _ in range(20):
        cluster.ask(primary, "SET", KEY, "old")
    cluster.ask(primary, "SAVE")
    set_mode(cluster, 0, primary, replica)
    set_mode(cluster, 1, replica, primary)
    cluster.ask(primary, "SET", KEY, "new")
    primary.kill()
    primary.start()
    assert first_read(cluster) == "new"


def test_a_primary_that_restarts_empty_to_turn_the_mode_on_is_replaced():
    cluster, primary, replica = durable_cluster(1, needed=0, cluster_fast_failover="no")
    cluster.ask(primary, "SET", KEY, "unmarked")
    set_mode(cluster, 1, replica)
    cluster.run(500)
    primary.kill()
    primary._directives["cluster_durable_replicas"] = 1
    primary.start()
    assert first_read(cluster) == "unmarked"


def test_lowering_the_directive_needs_the_old_quorum_and_no_client_waits_for_it():
    cluster, primary, replica, lost = durable_cluster(2, needed=2)
    lost.kill()
    set_mode(cluster, 1, replica, primary)
    cluster.run(2000)
    (reply,) = send(cluster, primary, ("SET", KEY, "x")).replies
    assert isinstance(reply, ReplyError)
    cluster.ask(primary, "CLUSTER", "FORGET", lost.id)
    wait_for_members(cluster, [primary, replica])
    assert cluster.ask(primary, "SET", KEY, "x") == "OK"


# --- empty nodes ---------------------------------------------------------------------------------------


def test_an_unused_node_accepts_what_tools_send_but_no_key():
    cluster, *_ = durable_cluster(1)
    node = cluster.add_node("10.0.8.8")
    cluster.run(3000)
    commands = [("FLUSHALL",), ("FUNCTION", "LOAD", LIBRARY), ("CLUSTER", "COUNTKEYSINSLOT", SLOT)]
    assert cluster.ask_all(node, commands) == ["OK", "library", 0]
    cluster.ask(node, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    cluster.run_until(lambda: node.view.state_ok, "the node serves")
    assert cluster.ask_all(node, [("SET", KEY, "x")]) != ["OK"]


def test_a_shard_without_replicas_refuses_an_import():
    cluster, source, _ = durable_cluster(1, others=(1, 1, 0), slot_counts=(8192, 4096, 4096, 0))
    (target,) = cluster.shards[-1]
    cluster.ask(source, "SET", KEY, "confirmed")
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)
    cluster.run_until(cluster.is_settled, "the migration ends")
    assert "cluster-durable-replicas" in str(cluster.ask(source, "CLUSTER", "GETSLOTMIGRATIONS"))
    assert cluster.ask(source, "GET", KEY) == "confirmed"


# --- planned changes -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("needed", "rdb_only"), [(0, 1), (1, 0)])
def test_a_slot_that_opens_during_a_backup_stays_open_after_a_failover(needed, rdb_only):
    cluster, source, replica = durable_cluster(1, needed, others=(1, 0))
    target = cluster.shards[1][0]
    cluster.ask(source, "SET", KEY, "confirmed")
    cluster.ask(source, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
    backup = send(cluster, source, ("REPLCONF", "capa", "eof", "rdb-only", rdb_only))
    backup.socket.on_data = lambda data: None
    backup.send(("SYNC",))
    cluster.ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
    assert cluster.ask(source, "MIGRATE", *target.address, KEY, 0, 1000) == "OK"
    source.kill()
    source.start()
    cluster.run_until(lambda: replica.server.is_primary and cluster.is_settled(), "a failover")
    with pytest.raises(ReplyError, match="ASK"):
        cluster.ask(replica, "GET", KEY)


@pytest.mark.parametrize("options", [(), ("FAILOVER",)])
def test_a_shutdown_answers_every_write_that_it_keeps(options):
    cluster, primary, *_ = durable_cluster()
    writer = cluster.connect(primary)
    for sent in range(100):
        writer.send(("INCR", KEY))
        if sent == 20:
            cluster.connect(primary).send(("SHUTDOWN", *options))
        cluster.run(1)
    cluster.run_until(lambda: not primary.is_alive, "it stops")
    assert int(first_read(cluster)) == max(reply for reply in writer.replies if isinstance(reply, int))


@pytest.mark.parametrize("options", [(), ("SAVE",), ("FAILOVER",)])
@pytest.mark.parametrize("was_paused", [False, True])
def test_a_write_in_the_same_turn_as_a_shutdown_is_answered(options, was_paused):
    cluster, primary, replica, _ = durable_cluster(cluster_manual_failover_timeout=300, shutdown_timeout=1)
    if was_paused:
        cluster.network.cut([primary.host], [replica.host], one_way=True)
        send(cluster, replica, ("CLUSTER", "FAILOVER"))
    assert cluster.ask_all(primary, [("INCR", KEY), ("SHUTDOWN", *options)]) == [1]


@pytest.mark.parametrize("error", [None, OSError("Input/output error")])
def test_a_slot_migrates_only_if_a_restart_would_remember_it(error):
    cluster, source, replica = durable_cluster(1, others=(1, 0))
    target = cluster.shards[1][0]
    cluster.ask(source, "CLUSTER", "SAVECONFIG")  # this delays the next routine save
    source.nodes_conf.error = error
    (reply,) = cluster.ask_all(source, [("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)])
    cluster.run(10)
    assert (
        (reply == "OK") == (SLOT in source.view.migrating) == (SLOT in replica.view.migrating) == (not error)
    )
    source.kill(loses_power=True)
    source.start()
    assert (SLOT in source.view.migrating) == (not error)


# --- waiting -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("subcommand", ["LIST", "DUMP"])
def test_an_unconfirmed_library_is_not_shown(subcommand):
    cluster, primary, replica = durable_cluster(1)
    cut_replication(cluster, primary, replica)
    assert send(cluster, primary, ("FUNCTION", "LOAD", LIBRARY)).replies == []
    assert send(cluster, primary, ("FUNCTION", subcommand)).replies == []


@pytest.mark.parametrize("event", ["new replica", "removal", "greater quorum", "reconnection", "expiry"])
def test_a_shard_without_a_write_quorum_serves_all_reads_until_a_client_has_written(event):
    needed = 2 if event == "reconnection" else 1
    cluster, primary, lost, *_ = durable_cluster(needed, needed)
    cluster.ask(primary, "SET", KEY, "confirmed")
    if event == "expiry":
        cluster.ask(primary, "SET", f"{{{KEY}}}brief", "x", "PX", 500)
    if event == "greater quorum":
        set_mode(cluster, 2, lost, primary)
    else:
        lost.kill()
    if event == "new replica":
        add_replica(cluster, primary)
    elif event == "removal":
        cluster.forget(lost)
    elif event == "reconnection":
        cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
    for _ in range(30):
        assert send(cluster, primary, ("KEYS", KEY), ("GET", KEY)).replies == [[KEY], "confirmed"]
    assert cluster.ask(primary, "GET", f"{{{KEY}}}brief") is None
    with pytest.raises(ReplyError, match="NOREPLICAS"):
        cluster.ask(primary, "SET", KEY, "refused")


def test_keys_that_are_evicted_during_an_outage_use_no_more_memory(monkeypatch):
    monkeypatch.setattr(confirmations, "MAX_WAITING_TIMES", 5)
    cluster, primary, replica = durable_cluster(1, maxmemory_policy="allkeys-random")
    cluster.ask_all(primary, [("SET", f"{{{KEY}}}{number}", "x" * 100_000) for number in range(20)])
    replica.kill()
    for count in range(18, 8, -1):
        cluster.ask(primary, "CONFIG", "SET", "maxmemory", EMPTY_SERVER_BYTES + count * 100_000)
        cluster.run(200)
    assert len(primary.server.durable.confirmations._unconfirmed) == 5
    replica.start()
    assert first_read(cluster) is None
