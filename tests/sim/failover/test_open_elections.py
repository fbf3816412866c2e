"""No write is lost to a replica that wins its election after the voters have stopped."""

import pytest

from shoal.cli.errors import CliError
from tests.sim.conditions.asking import explain
from tests.sim.durable.durable_shard import EVERYSEC, KEY, durable_cluster, shut_down
from tests.sim.failover.stalled_candidate import (
    TIMEOUT_MS,
    stall_in_election,
    start_shards,
    wait_for_log,
    win_and_stop,
    win_unheard,
)
from tests.sim.nodes.tool import run_tool


def start_all(cluster, *nodes, then_ms=4000):
    for node in nodes:
        node.start()
    cluster.run(then_ms)


def accepts_write(cluster, node):
    return cluster.ask_all(node, [("SET", KEY, "new")]) == ["OK"]


def has_record(node):
    return b" mayHaveWon " in node.storage.files[node.nodes_conf.NAME].data


def test_the_old_primary_waits_for_a_winner_that_no_voter_has_heard():
    cluster, primary, replica, voters = win_unheard()
    start_all(cluster, primary, *voters, then_ms=5 * TIMEOUT_MS)
    assert not accepts_write(cluster, primary)
    root_cause = explain(cluster, primary)["findings"][0]
    assert (root_cause["cause"], root_cause["nodes"][0]) == ("open-election", replica.id)
    start_all(cluster, replica)
    assert primary.view.myself.is_replica
    assert accepts_write(cluster, replica)
    assert not any(map(has_record, voters))


def test_the_record_survives_further_restarts():
    cluster, primary, _, voters = win_unheard()
    start_all(cluster, *voters)
    shut_down(cluster, voters[0])
    voters[1].kill()
    start_all(cluster, primary, *voters)
    assert not accepts_write(cluster, primary)


def test_the_old_primary_serves_once_the_candidate_is_forgotten():
    cluster, primary, replica, voters = win_unheard()
    start_all(cluster, primary, *voters)
    for node in (primary, *voters):
        cluster.ask_all(node, [("CLUSTER", "FORGET", replica.id)])
    cluster.run(TIMEOUT_MS)
    assert accepts_write(cluster, primary)


def test_del_node_does_not_remove_a_possible_winner_without_force():
    cluster, primary, replica, voters = win_unheard()
    start_all(cluster, primary, *voters, then_ms=2 * TIMEOUT_MS)
    with pytest.raises(CliError, match="may have won"):
        run_tool(cluster, "del-node", replica.id)


@pytest.mark.parametrize("command", [None, "CLUSTER FAILOVER", "CLUSTER FAILOVER FORCE"])
def test_only_force_elects_the_sibling_of_a_possible_winner(command):
    cluster = start_shards((2, 0, 0))
    primary, *replicas = cluster.nodes[:3]
    voters = cluster.nodes[3:]
    candidate = stall_in_election(cluster, primary)
    (sibling,) = [node for node in replicas if node is not candidate]
    shut_down(cluster, sibling, *voters)
    win_and_stop(cluster, candidate)
    returning = [primary] if command == "CLUSTER FAILOVER" else []
    start_all(cluster, sibling, *voters, *returning, then_ms=2 * TIMEOUT_MS)
    if command:
        cluster.ask(sibling, *command.split())
    cluster.run(3 * TIMEOUT_MS)
    assert sibling.view.myself.owns_slots == (command == "CLUSTER FAILOVER FORCE")


def test_a_node_that_becomes_a_voter_during_the_stall_does_not_confirm_the_old_primary():
    cluster = start_shards((1, 1, 0))
    primary, candidate, voter, successor, last_voter = cluster.nodes
    stall_in_election(cluster, primary)
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: voter.view.myself.is_replica, "the voter is replaced")
    shut_down(cluster, voter, successor, last_voter)
    win_and_stop(cluster, candidate)
    start_all(cluster, primary, successor, voter, last_voter)
    assert not accepts_write(cluster, primary)


def test_a_primary_remembers_a_manual_failover_in_which_it_has_voted():
    """The other voter gets no request, so it would confirm the primary."""
    cluster = start_shards()
    primary, replica, voter, absent = cluster.nodes
    shut_down(cluster, absent)
    cluster.ask(primary, "CONFIG", "SET", "shutdown-timeout", 0)
    cluster.connect(replica).exchange([("CLUSTER", "FAILOVER")], lambda replies: None)
    wait_for_log(cluster, "Starting a failover")
    replica.pause()
    cluster.run(100)
    shut_down(cluster, primary, voter)
    win_and_stop(cluster, replica)
    start_all(cluster, primary, voter, absent)
    assert not accepts_write(cluster, primary)


def test_a_stopping_voter_learns_of_a_slightly_late_win():
    cluster = start_shards()
    primary, replica, *voters = cluster.nodes
    stall_in_election(cluster, primary)
    for voter in voters:
        voter.terminate()
    cluster.run(1000)
    replica.resume()
    cluster.run(300)
    assert not any(voter.is_alive or has_record(voter) for voter in voters)


def test_a_candidate_without_a_majority_leaves_no_record_and_delays_no_stop():
    """The second voter gets the request only after the first one has gone."""
    cluster = start_shards()
    primary, replica, first, second = cluster.nodes
    primary.terminate()
    wait_for_log(cluster, "Starting a failover")
    request = cluster.network.cut([replica.host], [second.host], one_way=True)
    cluster.run(100)
    first.terminate()
    cluster.run(300)
    assert not (first.is_alive or has_record(first))
    cluster.network.heal(request)
    cluster.run(500)
    assert replica.view.myself.is_replica
    shut_down(cluster, replica)
    start_all(cluster, primary, first)
    assert accepts_write(cluster, primary)


def test_a_record_of_a_minority_ends_when_the_primary_serves():
    cluster = start_shards()
    _, replica, first, second = cluster.nodes
    shut_down(cluster, second)
    cluster.connect(replica).exchange([("CLUSTER", "FAILOVER", "FORCE")], lambda replies: None)
    wait_for_log(cluster, "Starting a failover")
    replica.pause()
    cluster.run(100)
    shut_down(cluster, first)
    assert has_record(first)
    replica.kill()
    start_all(cluster, first, second)
    assert not has_record(first)


def test_a_silent_candidate_delays_a_stop_by_two_seconds():
    cluster = start_shards()
    primary, _, voter, _ = cluster.nodes
    stall_in_election(cluster, primary)
    voter.terminate()
    cluster.run(2300)
    assert not voter.is_alive


def test_a_candidate_that_is_still_flagged_after_its_restart_is_remembered():
    cluster = start_shards()
    primary, replica, *voters = cluster.nodes
    cluster.ask(replica, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    for node in (primary, replica):
        shut_down(cluster, node)
        cluster.run(TIMEOUT_MS + 1000)
    replica.start()
    wait_for_log(cluster, "Starting a failover")
    replica.pause()
    cluster.run(100)
    assert all(voter.view.nodes[replica.id].fail for voter in voters)
    shut_down(cluster, *voters)
    win_and_stop(cluster, replica)
    start_all(cluster, primary, *voters)
    assert not accepts_write(cluster, primary)


def test_a_node_that_was_down_and_replaces_a_voter_does_not_confirm_the_old_primary():
    cluster = start_shards((1, 1, 0))
    primary, candidate, voter, successor, last_voter = cluster.nodes
    shut_down(cluster, successor)
    stall_in_election(cluster, primary)
    shut_down(cluster, voter, last_voter)
    win_and_stop(cluster, candidate)
    start_all(cluster, voter, last_voter, successor)
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: voter.view.myself.is_replica, "the voter is replaced")
    start_all(cluster, primary)
    assert not accepts_write(cluster, primary)
    start_all(cluster, candidate)
    assert accepts_write(cluster, candidate)
    assert not any(map(has_record, cluster.nodes))


def test_a_durable_shard_does_not_wait_for_a_silent_candidate():
    cluster, primary, *replicas = durable_cluster(4, 2, **EVERYSEC, cluster_node_timeout=5000)
    assert accepts_write(cluster, primary)
    candidate = stall_in_election(cluster, primary)
    voters = cluster.nodes[5:]
    shut_down(cluster, *voters)
    candidate.kill()
    start_all(cluster, *voters, then_ms=25_000)
    assert any(accepts_write(cluster, node) for node in replicas if node is not candidate)


def test_a_replaced_primary_drops_its_record_when_its_successor_serves():
    """Otherwise it would wait for the candidate after a failback and a restart."""
    cluster = start_shards((2, 0, 0))
    primary, candidate, sibling, *_ = cluster.nodes
    cluster.ask(primary, "CONFIG", "SET", "shutdown-timeout", 0)
    cluster.connect(candidate).exchange([("CLUSTER", "FAILOVER")], lambda replies: None)
    wait_for_log(cluster, "Starting a failover")
    candidate.pause()
    cluster.run(100)
    shut_down(cluster, primary)
    assert has_record(primary)
    candidate.kill()
    cluster.run(6 * TIMEOUT_MS)
    assert accepts_write(cluster, sibling)
    start_all(cluster, primary)
    assert not has_record(primary)
