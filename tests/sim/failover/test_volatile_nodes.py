"""An empty node waits only for others that can come back with data, and says for how long."""

from __future__ import annotations

import re

import pytest

from shoal.node.server.conditions.reporting import active_conditions
from tests.sim.conditions.asking import run_remedy, why
from tests.sim.durable.durable_shard import KEY, first_read, serving
from tests.sim.failover.restarts import SNAPSHOT, lose_data_files, start, stop
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster

START_MS = 2500
"""Any restarted primary takes up to two seconds to serve."""


def restart(node):
    node.kill()
    node.start()


def serves_soon(cluster, primary):
    cluster.run(START_MS)
    return primary.view.state_ok


def message(node):
    return {each.code: text for each, text in active_conditions(node.server)}.get("empty-primary", "")


@pytest.mark.parametrize("what_restarts", ["the primary", "it, cleanly", "the cluster", "it, at once"])
def test_a_cache_does_not_wait_for_a_replica_that_has_exited(what_restarts):
    cluster, primary, replica, voters = start({})
    replica.kill()
    if what_restarts != "it, at once":
        cluster.run(2 * NODE_TIMEOUT_MS)
    stop(cluster, primary) if what_restarts == "it, cleanly" else primary.kill()
    for voter in voters if what_restarts == "the cluster" else ():
        restart(voter)
    primary.start()
    assert serves_soon(cluster, primary)


def test_the_wait_ends_when_the_replica_with_the_data_exits():
    cluster, primary, replica, _ = start({}, cluster_replica_no_failover=True)
    restart(primary)
    assert not serves_soon(cluster, primary)
    assert message(primary).endswith("waits for a replica to take over")
    replica.kill()
    cluster.run(NODE_TIMEOUT_MS // 2)
    assert not primary.view.feigns_failure


def test_a_replica_whose_proxy_returns_before_the_primary_serves_takes_over():
    cluster, primary, replica, _ = start({})
    cluster.network.stop_proxy(replica.host)
    cluster.run(100)
    restart(primary)
    cluster.run(600)
    cluster.network.start_proxy(replica.host)
    assert first_read(cluster) == "old"


def test_a_running_sibling_takes_over_without_waiting_for_it():
    cluster = Cluster(0, (2,), cluster_fast_failover="no")
    primary, replica, sibling = cluster.nodes
    assert cluster.ask_all(primary, [("SET", KEY, 1), ("WAIT", 2, 0)]) == ["OK", 2]
    replica.kill()
    restart(primary)
    assert serves_soon(cluster, sibling) and cluster.ask(sibling, "GET", KEY) == "1"


def test_a_silent_replica_may_have_the_data_in_its_memory():
    cluster, primary, replica, _ = start({})
    replica.pause()
    restart(primary)
    assert not serves_soon(cluster, primary)
    replica.resume()
    cluster.run_until(cluster.is_settled, "the replica takes over")
    assert cluster.ask(replica, "GET", KEY) == "old"


@pytest.mark.parametrize(
    "commands",
    [
        [("SAVE",)],
        [("BGSAVE",)],
        [("SHUTDOWN", "SAVE")],
        [("CONFIG", "SET", "save", "3600 1"), ("SHUTDOWN",)],
        [("SAVE",), "restart"],
    ],
    ids=str,
)
def test_a_replica_with_a_snapshot_is_awaited(commands):
    cluster, primary, replica, _ = start({})
    for command in commands:
        if command == "restart":
            restart(replica)
        else:
            cluster.connect(replica).exchange([command], lambda replies: None)
        cluster.run(700)
    if replica.is_alive:
        replica.kill()
    restart(primary)
    assert not serves_soon(cluster, primary)
    replica.start()
    cluster.run_until(cluster.is_settled, "the replica takes over")
    assert cluster.ask(replica, "GET", KEY) == "old"


def wait_for_a_dead_replica(files, *, is_emptied):
    cluster, primary, replica, voters = start(files, cluster_node_timeout=3 * NODE_TIMEOUT_MS)
    replica.kill()
    cluster.run(4 * NODE_TIMEOUT_MS)
    if is_emptied:
        cluster.ask(primary, "FLUSHALL")
    primary.kill()
    if not is_emptied:
        lose_data_files(primary)
    primary.start()
    assert not serves_soon(cluster, primary)
    return cluster, primary, replica, voters[0]


each_wait = pytest.mark.parametrize("is_emptied", [False, True], ids=["lost files", "deleted keys"])


@each_wait
def test_the_time_left_is_true(is_emptied):
    cluster, primary, replica, _ = wait_for_a_dead_replica(SNAPSHOT, is_emptied=is_emptied)
    seconds = int(re.search(rf"waits up to (\d+) s more for {replica.id}", message(primary))[1])
    cluster.run(1000 * seconds - 1100)
    assert replica.id in message(primary)
    cluster.run(1300)
    assert replica.id not in message(primary)
    assert serves_soon(cluster, primary)


@each_wait
def test_the_printed_command_ends_the_wait(is_emptied):
    cluster, primary, _, voter = wait_for_a_dead_replica(SNAPSHOT, is_emptied=is_emptied)
    assert " s more for " in why(cluster, voter)["empty-primary"]["summary"]
    assert run_remedy(cluster, voter) == 0
    assert serves_soon(cluster, primary)


@each_wait
def test_so_does_the_command_that_the_node_names(is_emptied):
    cluster, primary, replica, _ = wait_for_a_dead_replica(SNAPSHOT, is_emptied=is_emptied)
    cluster.ask(primary, "CLUSTER", "FORGET", replica.id)
    assert serves_soon(cluster, primary)


def test_it_then_names_the_missing_majority():
    cluster, primary, _, _ = wait_for_a_dead_replica(SNAPSHOT, is_emptied=False)
    for node in cluster.alive[1:]:
        node.kill()
    cluster.run(15 * NODE_TIMEOUT_MS)
    assert "majority" in message(primary)


def stop_both(cluster, former, successor):
    stop(cluster, former)
    cluster.run_until(lambda: successor.server.is_primary, "the replica takes over")
    cluster.ask(successor, "SET", KEY, "new")
    stop(cluster, successor)


def test_a_cache_does_not_wait_for_a_successor_that_has_exited():
    cluster, former, successor, _ = start({})
    stop_both(cluster, former, successor)
    former.start()
    assert first_read(cluster) is None
    assert cluster.ask(former, "SET", KEY, "newer") == "OK"
    successor.start()
    cluster.run_until(cluster.is_settled, "the successor follows")
    assert serving(cluster) == ["newer"]


def test_it_remembers_that_through_another_restart():
    cluster, former, successor, _ = start({})
    stop_both(cluster, former, successor)
    former.start()
    cluster.run_until(lambda: former.view.myself.is_replica, "it hears of its successor")
    stop(cluster, former)
    former.start()
    assert first_read(cluster) is None


def test_a_cache_does_not_wait_for_a_leader_that_could_not_close_its_record():
    """That leader has not heard one voter since its start."""
    cluster, primary, replica, (_, unheard) = start({}, cluster_require_full_coverage=False)
    for node in (unheard, replica, primary):
        stop(cluster, node)
    primary.start()
    assert serves_soon(cluster, primary)
    assert cluster.ask(primary, "SET", KEY, "new") == "OK"
    stop(cluster, primary)
    cluster.run(200)
    unheard.start()
    replica.start()
    cluster.run_until(lambda: replica.view.myself.owns_slots, "the empty replica takes over")


@pytest.mark.parametrize("ending", ["SHUTDOWN SAVE", "a crash after SAVE", "a stall"])
def test_an_empty_former_primary_waits_for_a_successor_that_may_have_data(ending):
    cluster, former, successor, _ = start({})
    stop(cluster, former)
    cluster.run_until(lambda: successor.server.is_primary, "the replica takes over")
    if ending == "SHUTDOWN SAVE":
        cluster.connect(successor).send(("SHUTDOWN", "SAVE"))
    elif ending == "a stall":
        successor.pause()
    else:
        cluster.ask_all(successor, [("SET", KEY, "old"), ("SAVE",)])
        successor.kill()
    cluster.run(500)
    former.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert former.view.myself.is_replica
    successor.resume() if successor.is_alive else successor.start()
    assert first_read(cluster) == "old"


def test_an_empty_former_primary_waits_for_a_silent_sibling():
    cluster = Cluster(1, (2, 0, 0))
    former, successor, sibling, *_ = cluster.nodes
    assert cluster.ask_all(former, [("SET", KEY, "old"), ("WAIT", 2, 0)]) == ["OK", 2]
    sibling.pause()
    cluster.ask(former, "CONFIG", "SET", "shutdown-timeout", 0)
    stop_both(cluster, former, successor)
    former.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    assert former.view.myself.is_replica


@pytest.mark.parametrize("shutdown", [("SHUTDOWN",), ("SHUTDOWN", "NOSAVE")])
def test_an_empty_replica_waits_for_a_primary_that_has_got_files_in_its_absence(shutdown):
    cluster, primary, replica, _ = start({})
    stop(cluster, replica)
    cluster.run(3000)
    cluster.ask_all(primary, [("SET", KEY, "new"), ("SAVE",), ("SET", "{b}unsaved", 1)])
    cluster.connect(primary).send(shutdown)
    cluster.run(500)
    replica.start()
    cluster.run(7 * NODE_TIMEOUT_MS)
    primary.start()
    assert first_read(cluster) == "new"
