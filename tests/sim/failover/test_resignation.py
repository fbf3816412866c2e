"""A primary that is alive but cannot serve: a broken disk, or a script that never ends."""

import pytest
from hiredis import ReplyError

from shoal.cluster.bus.messages import MessageType, Ping
from shoal.cluster.health import reports
from shoal.cluster.state.markers import Members
from shoal.node.runtime.disk import aof
from tests.sim.durable.durable_shard import KEY, cut_replication, send
from tests.sim.failover.unfit_primary import (
    ENDLESS,
    IO_ERROR,
    SHAPES,
    assert_nothing_happens,
    break_nodes_conf,
    fill_disk,
    fill_disks,
    logged,
    primaries,
    run_script,
    start,
)
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import BUS_PORT

ALLOWANCE_MS = 9 * NODE_TIMEOUT_MS
WRITE = "redis.call('SET', KEYS[1], 'half')"
every_shape = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)


def successor_among(cluster, nodes):
    cluster.run_until(lambda: primaries(nodes), "a replica takes over")
    cluster.run_until(cluster.is_settled, "the cluster settles")
    (successor,) = primaries(nodes)
    return successor


def events(node):
    return [entry.note.text for entry in node.cluster.machine.history.since(0)]


# --- disks -----------------------------------------------------------------------------------------------


@every_shape
@pytest.mark.parametrize("saves_nodes_conf", [True, False])
def test_a_primary_that_cannot_write_its_aof_hands_over_every_write(shape, saves_nodes_conf):
    cluster, primary, *replicas = start(**shape)
    primary.nodes_conf.error = None if saves_nodes_conf else IO_ERROR
    fill_disks(cluster, primary)
    assert_nothing_happens(cluster, primary, NODE_TIMEOUT_MS - 20)
    cluster.run(600)
    (successor,) = primaries([primary, *replicas])
    assert successor is not primary
    assert cluster.ask(successor, "GET", KEY) == "last"
    assert cluster.ask(successor, "SET", KEY, "after") == "OK"
    reason = "it cannot write the AOF: No space left on device"
    assert logged(cluster, reason)
    assert f"{primary.id} asked {successor.id} to take over, because {reason}" in events(primary)
    assert not any(node.view.nodes[primary.id].is_failing for node in cluster.nodes)


def test_the_former_primary_completes_its_aof_once_there_is_room():
    cluster, primary, replica = start(1)
    fill_disks(cluster, primary)
    successor_among(cluster, [replica])
    cluster.ask(replica, "DEL", "{b}none")  # its first write makes all nodes save nodes.conf
    cluster.run(10)
    offered, write = set(), primary.process.disk.write
    primary.process.disk.write = lambda fd, data: offered.add(len(data)) or write(fd, data)
    for digit in range(10):
        cluster.ask(replica, "APPEND", KEY, digit)
        cluster.run(10)
    assert len(offered) == 1, "a retry does not copy what has arrived since"
    primary.storage.free_bytes = None
    cluster.run(200)
    assert primary.server.aof.error is None
    cluster.network.cut([primary.host], [replica.host])
    primary.kill()
    primary.start()
    cluster.run(100)
    assert primary.server.keyspace.databases[0].peek(KEY.encode()) == b"last0123456789"


def test_the_former_primary_holds_a_limited_amount_of_writes_for_its_aof(monkeypatch):
    monkeypatch.setattr(aof, "MAX_UNWRITTEN_BYTES", 1000)
    cluster, primary, replica = start(1)
    fill_disks(cluster, primary)
    successor_among(cluster, [replica])
    for digit in range(10):
        cluster.ask(replica, "SET", KEY, str(digit) * 600)
        cluster.run(200)
        assert primary.server.aof.unwritten_bytes <= 1000
    primary.storage.free_bytes = None
    cluster.ask(primary, "BGREWRITEAOF")
    cluster.run_until(lambda: primary.server.aof.has_all_writes, "the rewrite ends")
    cluster.network.cut([primary.host], [replica.host])
    primary.kill()
    primary.start()
    cluster.run(100)
    assert primary.server.keyspace.databases[0].peek(KEY.encode()) == b"9" * 600


def test_a_primary_whose_snapshots_fail_resigns_only_if_that_stops_writes():
    cluster, primary, replica = start(
        1, appendonly=False, save=((3600, 1),), stop_writes_on_bgsave_error=False
    )
    primary.nodes_conf.remove_one_reserve()
    primary.storage.free_bytes = 0
    cluster.ask(primary, "BGSAVE")
    assert_nothing_happens(cluster, primary)
    cluster.ask(primary, "CONFIG", "SET", "stop-writes-on-bgsave-error", "yes")
    assert cluster.ask(successor_among(cluster, [replica]), "SET", KEY, "after") == "OK"


def test_a_short_disk_error_causes_no_failover():
    cluster, primary, *_ = start()
    for _ in range(3):
        fill_disks(cluster, primary)
        cluster.run(NODE_TIMEOUT_MS // 2)
        primary.storage.free_bytes = None
        assert_nothing_happens(cluster, primary, 300)


def test_a_primary_that_only_cannot_save_nodes_conf_keeps_serving():
    cluster, primary, *_ = start(cluster_durable_replicas=1)
    break_nodes_conf(cluster, primary)
    assert_nothing_happens(cluster, primary)
    assert cluster.ask(primary, "SET", KEY, "after") == "OK"


@every_shape
def test_if_all_disks_are_full_reads_go_on_until_one_has_room(shape):
    cluster, primary, first, second = start(**shape)
    fill_disks(cluster, primary, first, second)
    assert_nothing_happens(cluster, primary)
    assert cluster.ask(primary, "GET", KEY) == "last"
    with pytest.raises(ReplyError, match="MISCONF"):
        cluster.ask(primary, "SET", KEY, "refused")
    assert len(logged(cluster, "no replica is healthy")) == 1
    second.storage.free_bytes = None
    assert successor_among(cluster, [first, second]) is second


def test_sentinel_failover_chooses_no_replica_with_a_full_disk():
    cluster, primary, first, second = start(**SHAPES["single shard"])
    cluster.ask(second, "CONFIG", "SET", "replica-priority", 1)
    fill_disk(second)
    cluster.ask(primary, "SET", KEY, "last")
    cluster.run(300)
    cluster.ask(primary, "SENTINEL", "FAILOVER", "mymaster")
    assert successor_among(cluster, [first, second]) is first


def test_the_role_never_returns_to_a_node_whose_disk_is_still_full():
    cluster, primary, replica = start(1)
    fill_disks(cluster, primary)
    successor_among(cluster, [replica])
    fill_disks(cluster, replica)
    cluster.log.clear()
    assert_nothing_happens(cluster, replica)
    send(cluster, replica, ("SHUTDOWN", "NOSAVE", "FAILOVER"))
    assert not replica.is_alive and not logged(cluster, "Manual failover")


UNHEALTHY = {
    "no failover": lambda cluster, primary, replica: cluster.ask(
        replica, "CONFIG", "SET", "cluster-replica-no-failover", "yes"
    ),
    "paused": lambda cluster, primary, replica: cluster.ask(replica, "CLIENT", "PAUSE", 60_000),
    "cut off": cut_replication,
    "hung": lambda cluster, primary, replica: replica.pause(),
    "dead": lambda cluster, primary, replica: replica.kill(),
    "busy": lambda cluster, primary, replica: run_script(cluster, replica, ("EVAL_RO", ENDLESS, 0)),
    "cannot save nodes.conf": lambda cluster, primary, replica: break_nodes_conf(cluster, replica),
}


@pytest.mark.parametrize("harm", UNHEALTHY.values(), ids=UNHEALTHY)
def test_without_a_healthy_replica_nothing_changes(harm):
    cluster, primary, replica = start(1)
    harm(cluster, primary, replica)
    fill_disks(cluster, primary)
    assert_nothing_happens(cluster, primary, 4 * NODE_TIMEOUT_MS)
    assert not logged(cluster, "to take over")
    assert cluster.ask(primary, "GET", KEY) == "last"


def test_without_a_majority_that_can_vote_nothing_changes():
    cluster, primary, _ = start(1, others=(0,))
    break_nodes_conf(cluster, primary)
    fill_disks(cluster, primary)
    assert_nothing_happens(cluster, primary)
    assert logged(cluster, "too few voters")
    assert cluster.ask(primary, "GET", KEY) == "last"


@pytest.mark.parametrize("has_reserve", [False, True])
def test_a_durable_primary_stays_if_its_successor_could_confirm_nothing(has_reserve):
    """The successor would not even serve reads. Without hard links, the reserves last for two saves."""
    cluster, primary, replica = start(1, cluster_durable_replicas=1)
    primary.storage.free_bytes, primary.nodes_conf.error = 0, None if has_reserve else IO_ERROR
    cluster.ask(primary, "SET", KEY, "last")
    assert_nothing_happens(cluster, primary)
    assert cluster.ask(primary, "GET", KEY) == "last"
    primary.nodes_conf.error = None
    primary.storage.free_bytes = None
    cluster.ask(primary, "CLUSTER", "SAVECONFIG")  # allocates new reserves
    fill_disk(primary)
    assert cluster.ask(successor_among(cluster, [replica]), "SET", KEY, "after") == "OK"


def test_a_durable_primary_that_cannot_save_its_term_after_a_restart_is_replaced():
    cluster, primary, *replicas = start(
        cluster_durable_replicas=1, appendfsync="always", cluster_fast_failover="no"
    )
    primary.kill()
    primary.nodes_conf.error = IO_ERROR
    primary.start()
    cluster.run_until(lambda: primaries(replicas), "a replica takes over")
    cluster.run(500)
    (successor,) = primaries([primary, *replicas])
    assert cluster.ask(successor, "GET", KEY) == "before"
    assert cluster.ask(successor, "SET", KEY, "after") == "OK"


def test_the_members_that_another_shard_has_reported_do_not_prevent_a_handover():
    """With a layout, all nodes get the reports of a shard that has a broken node, and keep the last ones."""
    cluster, primary, *replicas = start(others=(0, 0), cluster_durable_replicas=1)
    other = cluster.shards[1][0]
    members = Members(frozenset({other.id, "f" * 40}), copies=1)
    report = reports.of(other.cluster.machine._context, other.view.myself)._replace(members=(members,))
    link_id = primary.view.nodes[other.id].connection.inbound_link
    primary.cluster.machine._context.reports[other.id] = report, link_id
    fill_disks(cluster, primary)
    assert cluster.ask(successor_among(cluster, replicas), "GET", KEY) == "last"


def test_reports_count_after_a_replica_has_closed_a_second_link():
    """It may open one for a handshake, while its first link stays."""
    cluster, primary, replica = start(1)
    extra = cluster.network.connect(replica.host, (primary.host, BUS_PORT))
    cluster.run(20)
    extra.send(Ping(MessageType.PING, replica.cluster.machine.header()))
    cluster.run(20)
    extra.close()
    fill_disks(cluster, primary)
    successor_among(cluster, [replica])


def test_a_handover_that_fails_is_repeated():
    cluster, primary, replica = start(1)
    fill_disks(cluster, primary)
    replica.nodes_conf.error = IO_ERROR  # it finds out when it asks for votes
    cluster.run(20 * NODE_TIMEOUT_MS)
    assert len(logged(cluster, "Manual failover requested")) == 1
    replica.nodes_conf.error = None
    assert cluster.ask(successor_among(cluster, [replica]), "GET", KEY) == "last"


@pytest.mark.parametrize("broken", [0, 1])
@pytest.mark.parametrize("is_ahead", [False, True])
def test_a_replica_with_a_full_disk_goes_last_only_among_equals(broken, is_ahead):
    cluster, primary, *replicas = start(repl_ping_replica_period=3600)
    full, other = replicas[broken], replicas[1 - broken]
    if is_ahead:
        cut_replication(cluster, primary, other)
    fill_disk(full)
    cluster.ask(primary, "SET", KEY, "last")
    cluster.run(300)
    primary.kill(loses_power=True)
    cluster.run_until(lambda: primaries(replicas), "a replica takes over")
    assert primaries(replicas) == [full if is_ahead else other]


# --- scripts ---------------------------------------------------------------------------------------------


def has_on_disk(node, text):
    return any(text in file.data for file in node.storage.files.values())


@every_shape
def test_an_endless_script_gets_its_allowance_and_its_writes_reach_nobody(shape):
    cluster, primary, *replicas = start(**shape)
    client = run_script(cluster, primary, ("EVAL", f"{WRITE} {ENDLESS}", 1, KEY))
    assert_nothing_happens(cluster, primary, ALLOWANCE_MS)
    successor = successor_among(cluster, replicas)
    assert not primary.is_alive and logged(cluster, "Restart this node")
    assert client.replies == []
    assert cluster.ask(successor, "GET", KEY) == "before"
    assert not any(has_on_disk(node, b"half") for node in cluster.nodes)
    primary.start()
    cluster.run(100)
    assert successor_among(cluster, [primary, *replicas]) is successor
    assert cluster.ask_all(primary, [("READONLY",), ("GET", KEY)])[1] == "before"


@pytest.mark.parametrize(
    "commands",
    [
        [("EVAL", ENDLESS, 1, KEY)],
        [("MULTI",), ("GET", KEY), ("EVAL_RO", ENDLESS, 1, KEY), ("EXEC",)],
        [
            ("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function() {ENDLESS} end)"),
            ("FCALL", "f", 1, KEY),
        ],
    ],
    ids=["script", "transaction", "function"],
)
def test_after_an_endless_script_without_writes_the_node_is_a_working_replica(commands):
    cluster, primary, replica = start(1)
    client = run_script(cluster, primary, *commands)
    successor_among(cluster, [replica])
    cluster.ask(replica, "SET", KEY, "after")
    cluster.run(100)
    assert "a replica has taken over" in str(client.replies[-1])
    assert cluster.ask_all(primary, [("READONLY",), ("GET", KEY)])[1] == "after"


@pytest.mark.parametrize("order", [1, -1])
def test_the_other_writes_of_a_transaction_reach_nobody(order):
    cluster, primary, replica = start(1)
    queued = [("SET", KEY, "half"), ("EVAL_RO", ENDLESS, 1, KEY)][::order]
    run_script(cluster, primary, ("MULTI",), *queued, ("EXEC",))
    cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    successor_among(cluster, [replica])
    assert not primary.is_alive
    assert not any(has_on_disk(node, b"half") for node in cluster.nodes)


FINITE = f"for i = 1, 1e6 do end {WRITE} return 'done'"


@pytest.mark.parametrize("succeeds", [True, False])
def test_a_script_does_not_end_while_writes_are_paused_for_a_failover(succeeds):
    """The replica takes over at the announced offset, so it would lack a write that was acknowledged."""
    cluster, primary, replica = start(1, cluster_manual_failover_timeout=20_000)
    client = run_script(cluster, primary, ("EVAL", FINITE, 1, KEY))
    replica.nodes_conf.error = IO_ERROR  # delays its request for votes
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run(3000 if succeeds else 19_000)
    assert client.replies == []
    if succeeds:
        replica.nodes_conf.error = None
        cluster.run(1000)
        cluster.ask(replica, "CLUSTER", "FAILOVER")
        assert cluster.ask(successor_among(cluster, [replica]), "GET", KEY) == "before"
        assert "done" not in client.replies
    else:
        cluster.run_until(lambda: client.replies == ["done"], "the script ends")


def test_a_manual_failover_does_not_end_a_node_whose_script_has_written():
    cluster, primary, replica = start(1)
    client = run_script(cluster, primary, ("EVAL", f"redis.call('SET', KEYS[1], 'early') {FINITE}", 1, KEY))
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: client.replies == ["done"], "the script ends")
    assert logged(cluster, "Ignoring the manual failover")
    assert primaries(cluster.shards[0]) == [primary]


def test_long_scripts_one_after_the_other_cause_no_failover():
    cluster, primary, _ = start(1, cluster_replica_validity_factor=3)
    for _ in range(3):
        run_script(cluster, primary, ("EVAL", ENDLESS, 0))
        assert_nothing_happens(cluster, primary, 2 * NODE_TIMEOUT_MS)
        cluster.ask(primary, "SCRIPT", "KILL")
        cluster.run_until(lambda: primary.server.scripts.busy is None, "the script ends", every_ms=1)


def test_the_debugger_causes_no_failover():
    cluster, primary, _ = start(1)
    run_script(cluster, primary, ("SCRIPT", "DEBUG", "SYNC"), ("EVAL", "local a = 1\nreturn a", 0))
    assert_nothing_happens(cluster, primary, 2 * ALLOWANCE_MS)


@pytest.mark.parametrize("name", ["three shards", "durable"])
def test_an_endless_script_without_a_healthy_replica_goes_on(name):
    cluster, primary, replica = start(1, **SHAPES[name], cluster_replica_validity_factor=2)
    run_script(cluster, primary, ("EVAL", f"{WRITE} {ENDLESS}", 1, KEY))
    replica.kill()
    assert_nothing_happens(cluster, primary, 4 * NODE_TIMEOUT_MS)
    with pytest.raises(ReplyError, match="BUSY"):
        cluster.ask(primary, "PING")
