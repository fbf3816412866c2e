"""Durable mode without enough replicas: no write starts, other keys can be read, and waits end."""

import pytest

from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.commands.monitoring.info_sections import info_text
from tests.sim.durable.durable_shard import (
    KEY,
    SLOT,
    cut_replication,
    durable_cluster,
    first_read,
    send,
    wait_for_members,
)
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS

LIMIT_MS = NODE_TIMEOUT_MS + GRACE_MS
LONG_MS = 3 * LIMIT_MS
JOBS, SCORES, STREAM, EMPTY = (f"{{{KEY}}}{name}" for name in ("jobs", "scores", "stream", "empty"))
READ_GROUP = ("XREADGROUP", "GROUP", "group", "worker")


def shard_with_jobs(**directives):
    cluster, primary, replica = durable_cluster(1, appendonly=True, **directives)
    cluster.ask(primary, "RPUSH", JOBS, "job")
    cluster.ask(primary, "ZADD", SCORES, 1, "job")
    cluster.ask(primary, "XADD", STREAM, "1-1", "name", "job")
    cluster.ask(primary, "XGROUP", "CREATE", STREAM, "group", 0)
    return cluster, primary, replica


def pop_and_lose_replica(cluster, primary, replica):
    """Returns a client whose pop has run, but is not confirmed."""
    replica.pause()
    worker = send(cluster, primary, ("LPOP", JOBS))
    replica.kill()
    return worker


def test_the_held_reply_of_a_pop_outlasts_every_timeout():
    cluster, primary, replica = shard_with_jobs(repl_timeout=2, timeout=1)
    worker = pop_and_lose_replica(cluster, primary, replica)
    cluster.run(LONG_MS)
    assert worker.socket.is_open and not worker.replies
    replica.start()
    cluster.run_until(lambda: worker.replies, "the pop is confirmed")
    assert worker.replies == ["job"]


@pytest.mark.parametrize(
    "commands",
    [
        [("RPOP", JOBS), ("SET", KEY, "x")],
        [("MULTI",), ("ZPOPMIN", SCORES), ("EXEC",)],
        [("EVAL", "return redis.call('lpop', KEYS[1])", 1, JOBS)],
        [("SPOP", KEY)],
        [(*READ_GROUP, "NOACK", "STREAMS", STREAM, ">")],
        [("BLPOP", EMPTY, 0)],
    ],
)
def test_only_the_client_that_has_taken_an_element_waits_beyond_the_limit(commands):
    cluster, primary, replica = shard_with_jobs()
    cluster.ask(primary, "SADD", KEY, "job")
    replica.pause()
    worker = send(cluster, primary, *commands)
    others = [send(cluster, primary, each) for each in [("RPUSH", EMPTY, "job"), ("KEYS", "*")]]
    replica.kill()
    cluster.run(LIMIT_MS)
    assert [(each.replies, each.socket.is_open) for each in others] == [([], False)] * 2
    replica.start()
    cluster.run_until(lambda: len(worker.replies) == len(commands), "the pop is confirmed")
    assert "'job'" in str(worker.replies)


@pytest.mark.parametrize("is_killed", [False, True])
def test_every_other_wait_ends_within_the_limit(is_killed):
    cluster, primary, replica = shard_with_jobs(repl_timeout=60)
    cut_replication(cluster, primary, replica)
    started = send(cluster, primary, ("SET", KEY, "x"), ("GET", KEY))
    if is_killed:
        replica.kill()
    cluster.run(1200)
    waiting = [send(cluster, primary, each) for each in [("SET", KEY, "y"), ("LPOP", JOBS)]]
    assert "durable_status:unconfirmed" in cluster.ask(primary, "INFO", "replication")
    cluster.run(LIMIT_MS)
    assert (started.replies, started.socket.is_open) == ([], False)
    assert [str(each.replies[0]).split()[0] for each in waiting] == ["CLUSTERDOWN"] * 2


def test_a_shutdown_does_not_wait_for_an_absent_replica_to_confirm_another_write():
    cluster, primary, replica = shard_with_jobs()
    replica.pause()
    writer = send(cluster, primary, ("SET", KEY, "x"), ("GET", KEY))
    replica.kill()
    primary.terminate()
    cluster.run(1000)
    assert not primary.is_alive and writer.replies == []


@pytest.mark.parametrize(
    ("write", "changed"),
    [
        (("SET", KEY, "x"), {KEY}),
        (("LMOVE", JOBS, EMPTY, "LEFT", "LEFT"), {JOBS, EMPTY}),
        (("SORT", JOBS, "ALPHA", "STORE", EMPTY), {JOBS, EMPTY}),
        (("EVAL", f"redis.call('del', '{SCORES}')", 1, KEY), {SCORES}),
        (("DEL", KEY), set()),
        (("FLUSHALL",), {KEY, JOBS, SCORES, EMPTY}),
    ],
)
def test_the_keys_that_no_unconfirmed_write_has_changed_stay_readable(write, changed):
    cluster, primary, replica = shard_with_jobs()
    replica.pause()
    send(cluster, primary, write)
    replica.kill()
    cluster.run(1500)
    keys = [KEY, JOBS, SCORES, EMPTY]
    replies = cluster.ask_all(primary, [("EXISTS", key) for key in keys])
    assert {key for key, reply in zip(keys, replies, strict=True) if "CLUSTERDOWN" in str(reply)} == changed
    for read in [("KEYS", "*"), ("EVAL_RO", "return 1", 1, STREAM), ("SORT_RO", JOBS, "ALPHA")]:
        assert "CLUSTERDOWN" in str(cluster.ask_all(primary, [read]))


def test_a_read_of_a_changed_key_waits_behind_a_read_of_another():
    cluster, primary, replica = shard_with_jobs()
    cut_replication(cluster, primary, replica)
    send(cluster, primary, ("SET", KEY, "x"))
    cluster.run(1200)
    reader = send(cluster, primary, ("LLEN", JOBS))
    reader.send(("LLEN", JOBS), ("GET", KEY), ("LLEN", JOBS))
    cluster.run(500)
    assert reader.replies == [1]
    cluster.network.heal()
    cluster.run_until(lambda: reader.replies == [1, 1, "x", 1], "the write is confirmed")


def test_a_successor_serves_no_key_before_its_first_confirmation():
    cluster, primary, replica = shard_with_jobs()
    primary.kill()
    cluster.run_until(lambda: replica.server.is_primary, "a failover")
    cluster.run(1500)
    assert "CLUSTERDOWN" in str(cluster.ask_all(replica, [("LLEN", JOBS)]))


def test_a_shutdown_waits_for_the_replica_that_a_held_reply_needs():
    cluster, primary, replica = shard_with_jobs()
    worker = pop_and_lose_replica(cluster, primary, replica)
    cluster.run(1500)
    send(cluster, primary, ("SHUTDOWN",))
    cluster.run(2000)
    replica.start()
    cluster.run_until(lambda: not primary.is_alive, "it stops")
    cluster.run(100)
    assert worker.replies == ["job"]


def test_the_held_reply_of_a_client_that_is_gone_takes_no_memory():
    cluster, primary, replica = shard_with_jobs()
    pop_and_lose_replica(cluster, primary, replica)
    assert cluster.ask(primary, "CLIENT", "KILL", "TYPE", "normal") == 1
    cluster.run(300)
    assert "mem_held_replies:0" in info_text(primary.server, ["memory"])


def test_a_primary_that_is_cut_off_closes_held_clients_in_the_end():
    cluster, primary, *_ = durable_cluster()
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes])
    writer = send(cluster, primary, ("SET", KEY, "x"))
    cluster.run(GRACE_MS)
    assert writer.socket.is_open
    cluster.run(2 * NODE_TIMEOUT_MS)
    assert (writer.replies, writer.socket.is_open) == ([], False)


@pytest.mark.parametrize(
    "commands",
    [
        [("LPOP", JOBS)],
        [("BRPOP", JOBS, 0)],
        [("LMOVE", JOBS, EMPTY, "LEFT", "LEFT")],
        [("ZPOPMIN", SCORES)],
        [(*READ_GROUP, "STREAMS", STREAM, ">")],
        [("MULTI",), ("RPOP", JOBS), ("EXEC",)],
    ],
)
def test_a_pop_does_not_start_without_a_replica(commands):
    cluster, primary, replica = shard_with_jobs()
    worker = send(cluster, primary, *commands[:-1])
    replica.kill()
    cluster.run(20)
    changes = primary.server.keyspace.changes
    worker.send(commands[-1])
    cluster.run(LONG_MS if commands[-1][0] == "BRPOP" else LIMIT_MS - 1000)
    assert primary.server.keyspace.changes == changes and len(worker.replies) == len(commands) - 1
    replica.start()
    cluster.run_until(lambda: len(worker.replies) == len(commands), "the pop runs")
    assert "'job'" in str(worker.replies)


@pytest.mark.parametrize(
    "command", [("SET", KEY, "x"), ("RENAME", JOBS, EMPTY), ("EVAL", "redis.call('lpop', KEYS[1])", 1, JOBS)]
)
def test_another_write_does_not_start_either_and_is_refused(command):
    cluster, primary, replica = shard_with_jobs()
    replica.kill()
    cluster.run(20)
    writer = send(cluster, primary, command)
    cluster.run(1200)
    assert str(writer.replies[0]).startswith("NOREPLICAS")
    assert cluster.ask(primary, "LRANGE", JOBS, 0, -1) == ["job"]


def test_a_pop_for_another_shard_is_redirected_at_once():
    cluster, primary, replica = shard_with_jobs()
    pop_and_lose_replica(cluster, primary, replica)
    cluster.run(1500)
    assert str(send(cluster, primary, ("LPOP", "a")).replies[0]).startswith("MOVED")


def test_no_redirect_shows_that_a_key_has_left_before_that_is_confirmed():
    """The replica may take over with its copy, which would then replace a write on the target."""
    cluster, primary, replica = durable_cluster(1, others=(1, 0))
    target = cluster.shards[1][0]
    wait_for_members(cluster, cluster.shards[1])
    cluster.ask(primary, "SET", KEY, "old")
    cluster.ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", primary.id)
    cluster.ask(primary, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
    cut_replication(cluster, primary, replica)
    send(cluster, primary, ("MIGRATE", *target.address, KEY, 0, 1000))
    cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
    writer = send(cluster, primary, ("SET", KEY, "new"))
    assert writer.replies == []
    cluster.network.heal()
    cluster.run_until(lambda: writer.replies, "the deletion is confirmed")
    assert str(writer.replies[0]).startswith("ASK")


def test_a_waiting_pop_is_redirected_after_a_failover():
    cluster, primary, replica = shard_with_jobs()
    cut_replication(cluster, primary, replica)
    cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
    worker = send(cluster, primary, ("BLPOP", JOBS, 0))
    cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run_until(lambda: worker.replies, "the primary is demoted")
    assert str(worker.replies[0]).startswith("MOVED")
    cluster.network.heal()
    assert first_read(cluster) is None
    assert cluster.ask(replica, "LPOP", JOBS) == "job"


def test_blocking_pops_time_out_although_a_write_is_unconfirmed():
    cluster, primary, replica = shard_with_jobs()
    workers = [send(cluster, primary, ("BLPOP", EMPTY, 3))]
    pop_and_lose_replica(cluster, primary, replica)
    for command in [
        ("BZPOPMIN", SCORES, 3),
        ("BZMPOP", 3, 1, SCORES, "MIN"),
        (*READ_GROUP, "BLOCK", 3000, "STREAMS", STREAM, ">"),
    ]:
        cluster.run(20)
        workers.append(send(cluster, primary, command))
    assert "negative" in str(send(cluster, primary, ("BLPOP", EMPTY, -1)).replies)
    cluster.run(2000)
    assert [worker.replies for worker in workers] == [[]] * 4
    cluster.run(1100)
    assert [worker.replies for worker in workers] == [[None]] * 4


def test_a_blocked_read_times_out_although_a_write_is_unconfirmed():
    cluster, primary, replica = shard_with_jobs()
    reader = send(cluster, primary, ("XREAD", "BLOCK", 3000, "STREAMS", STREAM, "$"))
    pop_and_lose_replica(cluster, primary, replica)
    cluster.run(3000)
    assert reader.replies == [None]


@pytest.mark.parametrize("command", [("BLPOP", EMPTY, 1), ("XREAD", "BLOCK", 1000, "STREAMS", STREAM, "$")])
def test_a_timeout_does_not_acknowledge_an_unconfirmed_write_that_had_no_reply(command):
    cluster, primary, replica = shard_with_jobs()
    send(cluster, primary, ("MONITOR",))  # so that Python runs the commands in both builds
    replica.pause()
    writer = send(cluster, primary, ("CLIENT", "REPLY", "SKIP"), ("SET", KEY, "x"), command)
    replica.kill()
    cluster.run(3000)
    assert writer.replies == []
    replica.start()
    cluster.run_until(lambda: writer.replies, "the write is confirmed")


def test_blocked_pops_keep_their_order_and_their_deadline_across_an_outage():
    cluster, primary, replica = shard_with_jobs()
    first, second = (send(cluster, primary, ("BLPOP", EMPTY, 8)) for _ in range(2))
    deadline_ms = cluster.scheduler.now + 8000
    replica.kill()
    cluster.run(3000)
    replica.start()
    cluster.run_until(cluster.is_settled, "the replica is back")
    cluster.ask(primary, "RPUSH", EMPTY, "job")
    cluster.run(deadline_ms - 200 - cluster.scheduler.now)
    assert (first.replies, second.replies) == ([[EMPTY, "job"]], [])
    cluster.run(300)
    assert second.replies == [None]


def test_a_primary_reports_the_state_fail_while_its_writes_wait_for_a_stalled_replica():
    cluster, primary, replica = durable_cluster(1, cluster_node_timeout=10_000, appendonly=True)
    replica.pause()
    cluster.connect(primary).send(("SET", KEY, "waits"))
    cluster.run(2000)
    assert "cluster_state:fail" in cluster.ask(primary, "CLUSTER", "INFO")
    replica.resume()
    cluster.run(500)
    assert "cluster_state:ok" in cluster.ask(primary, "CLUSTER", "INFO")
