"""Durable mode, one situation at a time. The simulator's seeds mix them."""

import pytest
from hiredis import ReplyError

from tests.sim.durable.durable_shard import (
    KEY,
    SLOT,
    add_replica,
    cut_replication,
    durable_cluster,
    first_read,
    send,
    serving,
    wait_for_members,
)

# --- replies -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "commands",
    [
        [("LRANGE", KEY, 0, -1), ("PING",), ("QUIT",)],
        [("MULTI",), ("LLEN", KEY), ("EXEC",)],
        [("EVAL", "return redis.call('llen', KEYS[1])", 1, KEY)],
        [("KEYS", "*"), ("CLIENT", "ID")],
        [("BLPOP", KEY, 0)],
        [("CLUSTER", "COUNTKEYSINSLOT", SLOT)],
    ],
)
def test_no_reply_shows_a_write_before_a_replica_has_it(commands):
    cluster, primary, replica = durable_cluster(1)
    cut_replication(cluster, primary, replica)
    writer, reader = send(cluster, primary, ("RPUSH", KEY, "x")), send(cluster, primary, *commands)
    assert writer.replies == reader.replies == []
    assert "durable_waiting_clients:2" in cluster.ask(primary, "INFO", "replication")
    cluster.network.heal()
    cluster.run(100)
    assert writer.replies == [1]
    assert len(reader.replies) == len(commands)
    assert reader.socket.is_open == (commands[-1] != ("QUIT",))


def test_a_blocked_client_and_later_commands_wait_in_order():
    cluster, primary, replica = durable_cluster(1)
    reader = send(cluster, primary, ("BLPOP", KEY, 0))
    cut_replication(cluster, primary, replica)
    send(cluster, primary, ("RPUSH", KEY, "x"))
    reader.send(("CLIENT", "SETNAME", "later"))
    cluster.run(100)
    assert reader.replies == []
    cluster.network.heal()
    cluster.run(100)
    assert reader.replies == [[KEY, "x"], "OK"]


@pytest.mark.parametrize(("needed", "replies"), [(1, ["OK"]), (2, [])])
def test_the_directive_says_how_many_replicas_confirm(needed, replies):
    cluster, primary, slow, _ = durable_cluster(2, needed)
    cut_replication(cluster, primary, slow)
    assert send(cluster, primary, ("SET", KEY, "x")).replies == replies


def test_without_replicas_confirmed_data_stays_readable():
    cluster, primary, replica = durable_cluster(1)
    cluster.ask(primary, "SET", KEY, "confirmed")
    replica.kill()
    cluster.run(1500)
    with pytest.raises(ReplyError, match="NOREPLICAS"):
        cluster.ask(primary, "SET", KEY, "refused")
    assert cluster.ask(primary, "GET", KEY) == "confirmed"


def test_an_unconfirmed_write_stops_the_shard_until_a_replica_is_back():
    cluster, primary, replica = durable_cluster(1)
    replica.pause()
    writer = send(cluster, primary, ("SET", KEY, "unconfirmed"))
    replica.kill()
    cluster.run(1500)
    assert (writer.replies, writer.socket.is_open) == ([], True)
    with pytest.raises(ReplyError, match="CLUSTERDOWN Too few replicas"):
        cluster.ask(primary, "GET", KEY)
    replica.start()
    assert first_read(cluster) == "unconfirmed"
    assert writer.replies == ["OK"]


def test_a_replaced_primary_acknowledges_nothing_when_it_resumes():
    cluster, primary, *replicas = durable_cluster()
    primary.pause()
    writer = send(cluster, primary, ("SET", KEY, "late"))
    cluster.run_until(lambda: any(node.server.is_primary for node in replicas), "a failover")
    primary.resume()
    cluster.run_until(cluster.is_settled, "it follows")
    assert "OK" not in writer.replies
    assert first_read(cluster) is None


# --- failovers and restarts ----------------------------------------------------------------------------


def test_a_replica_that_lacks_a_write_cannot_win():
    cluster, primary, behind, ahead = durable_cluster()
    cut_replication(cluster, primary, behind)
    cluster.ask(primary, "SET", KEY, "confirmed")
    primary.kill(loses_power=True)
    ahead.pause()
    cluster.ask(behind, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run(8000)
    assert not behind.server.is_primary
    assert any("there is no answer from" in line and ahead.id in line for line in cluster.log)
    ahead.resume()
    assert first_read(cluster) == "confirmed"
    assert ahead.server.is_primary


def test_a_replica_that_restarted_does_not_vouch_for_another():
    cluster, primary, behind, ahead = durable_cluster()
    cluster.network.cut([primary.host], [behind.host])
    cluster.ask(primary, "SET", KEY, "confirmed")
    primary.pause()
    ahead.kill()
    ahead.start()
    cluster.run(8000)
    assert not (behind.server.is_primary or ahead.server.is_primary)
    primary.resume()
    cluster.network.heal()
    assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("replicas", [1, 2])
def test_a_primary_that_restarts_with_old_data_is_replaced(has_snapshot, replicas):
    cluster, primary, *_ = durable_cluster(replicas, cluster_fast_failover="no")
    cluster.ask(primary, "SET", KEY, "old")
    if has_snapshot:
        cluster.ask(primary, "SAVE")
    cluster.ask(primary, "SET", KEY, "new")
    primary.kill()
    primary.start()
    assert first_read(cluster) == "new"
    assert not primary.server.is_primary


@pytest.mark.parametrize("base", [None, "rdb", "aof"])
def test_after_a_power_failure_the_shard_waits_for_its_most_recent_node(base):
    cluster, primary, behind, ahead = durable_cluster(
        appendonly=True, appendfsync="always", aof_use_rdb_preamble=base != "aof"
    )
    cut_replication(cluster, primary, behind)
    cluster.ask(primary, "SET", KEY, "confirmed")
    if base:
        cluster.ask(ahead, "BGREWRITEAOF")
        cluster.run(500)
    for node in (primary, behind, ahead):
        node.kill(loses_power=True)
    cluster.network.heal()
    primary.storage.files = {"nodes.conf": primary.storage.files["nodes.conf"]}
    primary.start()
    behind.start()
    cluster.run(6000)
    assert serving(cluster) == []
    ahead.start()
    assert first_read(cluster) == "confirmed"


def test_a_promise_survives_a_restart():
    _, _, replica = durable_cluster(1)
    promised = replica.view.promised_term
    replica.kill(loses_power=True)
    assert promised.number and replica.nodes_conf.load().promised_term == promised


@pytest.mark.parametrize("replicas", [1, 2])
def test_a_manual_failover_breaks_no_connection(replicas):
    cluster, primary, replica, *_ = durable_cluster(replicas)
    writer = cluster.connect(primary)
    for sent in range(200):
        writer.send(("INCR", KEY))
        if sent == 20:
            cluster.connect(replica).send(("CLUSTER", "FAILOVER"))
        cluster.run(1)
    cluster.run_until(lambda: len(writer.replies) == 200, "all commands are answered")
    counts = [reply for reply in writer.replies if not str(reply).startswith("MOVED")]
    assert counts == list(range(1, int(cluster.ask(replica, "GET", KEY)) + 1))


@pytest.mark.parametrize("needed", [0, 1])
def test_a_read_behind_a_paused_write_is_redirected_too(needed):
    cluster, primary, replica = durable_cluster(1, needed)
    cluster.connect(replica).send(("CLUSTER", "FAILOVER"))
    cluster.run_until(lambda: primary.server.pause.until_ms, "writes are paused", every_ms=1)
    replica.pause()
    client = send(cluster, primary, ("SET", KEY, "x"), ("GET", KEY))
    replica.resume()
    cluster.run_until(lambda: len(client.replies) == 2, "the pause ends")
    assert [str(reply).split()[0] for reply in client.replies] == ["MOVED", "MOVED"]


def test_takeover_overrides_the_rule():
    cluster, primary, survivor, other = durable_cluster()
    cluster.ask(primary, "SET", KEY, "confirmed")
    cluster.run(100)
    primary.kill(loses_power=True)
    other.kill(loses_power=True)
    cluster.ask(survivor, "CLUSTER", "FAILOVER", "TAKEOVER")
    wait_for_members(cluster, [survivor, add_replica(cluster, survivor)])
    assert first_read(cluster) == "confirmed"


# --- members and settings ------------------------------------------------------------------------------


def test_a_new_replica_replaces_a_failed_member():
    cluster, primary, replica, lost = durable_cluster()
    lost.kill()
    wait_for_members(cluster, [primary, replica, add_replica(cluster, primary)])
    cluster.ask(primary, "SET", KEY, "confirmed")
    primary.kill()
    assert first_read(cluster) == "confirmed"


def test_the_only_replica_is_replaced_once_it_is_forgotten():
    cluster, primary, lost = durable_cluster(1)
    lost.kill()
    new = add_replica(cluster, primary)
    cluster.run(3000)
    assert send(cluster, primary, ("SET", KEY, "x")).replies != ["OK"]
    cluster.ask(primary, "CLUSTER", "FORGET", lost.id)
    wait_for_members(cluster, [primary, new])
    assert cluster.ask(primary, "SET", KEY, "x") == "OK"


def test_the_mode_can_be_switched_while_the_shard_runs():
    cluster, primary, replica = durable_cluster(1, needed=0)
    writer = cluster.connect(primary)
    for _ in range(2):
        for node in (replica, primary):
            cluster.ask(node, "CONFIG", "SET", "cluster-durable-replicas", 1)
            writer.send(("INCR", KEY))
        wait_for_members(cluster, [primary, replica])
        cut_replication(cluster, primary, replica)
        writer.send(("INCR", KEY))
        cluster.run(100)
        assert len(writer.replies) % 3 == 2
        for node in (primary, replica):
            cluster.ask(node, "CONFIG", "SET", "cluster-durable-replicas", 0)
        cluster.network.heal()
        cluster.run(500)
    assert writer.replies == [1, 2, 3, 4, 5, 6]
    assert not primary.nodes_conf.load().promised_term.number


def test_slots_do_not_move_to_a_shard_that_cannot_confirm_them():
    cluster, source, _ = durable_cluster(1, others=(1, 0))
    target, replica = cluster.shards[1]
    cluster.ask(source, "SET", KEY, "confirmed")
    replica.kill()
    cluster.run(3000)
    move = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)
    cluster.ask(source, *move)
    cluster.run(3000)
    assert cluster.owner_of(SLOT) is source
    replica.start()
    cluster.run_until(cluster.is_settled, "the migration ends")
    cluster.ask_all(source, [move])
    cluster.run_until(cluster.is_settled, "the slot moves")
    assert cluster.ask(target, "GET", KEY) == "confirmed"
