"""No write is lost to a replica that wins its election late, and no shard waits for one that took none."""

import pytest

from shoal.cli.errors import CliError
from tests.sim.conditions.asking import explain
from tests.sim.durable.durable_shard import EVERYSEC, KEY, durable_cluster, shut_down
from tests.sim.failover.stalled_candidate import (
    TIMEOUT_MS,
    stall_in_election,
    stall_in_manual_failover,
    start_shards,
    win_and_stop,
    win_unheard,
    win_with_the_only_vote,
)
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.tool import run_tool


def start_all(cluster, *nodes, then_ms=4000):
    for node in nodes:
        node.start()
    cluster.run(then_ms)


def accepts_write(cluster, node, value="new"):
    return cluster.ask_all(node, [("SET", KEY, value)]) == ["OK"]


def assert_write_outlasts(cluster, writer, winner):
    """The writer takes a write. The winner then returns, and follows it."""
    assert accepts_write(cluster, writer)
    start_all(cluster, winner)
    assert winner.view.myself.primary.id == writer.id
    assert cluster.ask(writer, "GET", KEY) == "new"


# --- a winner that no majority has heard, and that therefore has no writes -----------------------------


def test_the_old_primary_is_reelected_if_no_voter_has_heard_the_winner():
    cluster, primary, winner, voters = win_unheard()
    start_all(cluster, primary, *voters)
    assert primary.view.myself.config_epoch > winner.view.myself.config_epoch
    assert_write_outlasts(cluster, primary, winner)


def test_the_voters_remember_the_election_over_further_restarts():
    cluster, primary, winner, voters = win_unheard()
    start_all(cluster, *voters)
    shut_down(cluster, voters[0])
    voters[1].kill()
    start_all(cluster, primary, *voters)
    assert_write_outlasts(cluster, primary, winner)


def test_a_winner_without_a_majority_acknowledges_no_write():
    cluster = start_shards()
    primary, winner, *voters = cluster.nodes
    client = cluster.connect(winner)
    stall_in_election(cluster, primary)
    shut_down(cluster, *voters)
    winner.resume()
    cluster.run(50)
    assert winner.view.myself.owns_slots
    replies = []
    client.exchange([("SET", KEY, "new")], replies.extend)
    cluster.run(2 * TIMEOUT_MS)
    assert [str(reply).split()[0] for reply in replies] == ["CLUSTERDOWN"]


def test_a_late_winner_takes_no_write_once_the_old_primary_is_reelected():
    cluster = start_shards()
    primary, winner, *_ = cluster.nodes
    client = cluster.connect(winner)
    stall_in_election(cluster, primary)
    replies = []
    client.exchange([("SET", KEY, "late")], replies.extend)
    start_all(cluster, primary, then_ms=3000)
    assert accepts_write(cluster, primary)
    winner.resume()
    cluster.run(1000)
    assert [str(reply).split()[0] for reply in replies] == ["MOVED"]
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "new"


def test_a_sibling_with_every_write_does_not_wait_for_a_winner_that_no_voter_has_heard():
    cluster = start_shards((2, 0, 0))
    primary, *replicas = cluster.nodes[:3]
    voters = cluster.nodes[3:]
    winner = stall_in_election(cluster, primary)
    (sibling,) = [node for node in replicas if node is not winner]
    shut_down(cluster, sibling, *voters)
    win_and_stop(cluster, winner)
    start_all(cluster, sibling, *voters, then_ms=2 * TIMEOUT_MS)
    assert_write_outlasts(cluster, sibling, winner)


@pytest.mark.parametrize("was_down", [False, True], ids=["it ran", "it was down"])
def test_a_node_that_replaces_a_voter_knows_of_the_election(was_down):
    cluster = start_shards((1, 1, 0))
    primary, winner, voter, successor, last_voter = cluster.nodes
    if was_down:
        shut_down(cluster, successor)
    stall_in_election(cluster, primary)
    if was_down:
        start_all(cluster, successor, then_ms=1500)
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: voter.view.myself.is_replica, "the voter is replaced")
    shut_down(cluster, voter, successor, last_voter)
    win_and_stop(cluster, winner)
    start_all(cluster, primary, successor)
    assert not accepts_write(cluster, primary)
    start_all(cluster, last_voter, then_ms=TIMEOUT_MS)
    assert_write_outlasts(cluster, primary, winner)


def test_a_primary_remembers_a_manual_failover_in_which_it_has_voted():
    """The third voter gets no request, so it alone would confirm the primary."""
    cluster = start_shards()
    primary, winner, voter, absent = cluster.nodes
    shut_down(cluster, absent)
    stall_in_manual_failover(cluster, primary, winner)
    shut_down(cluster, primary, voter)
    win_and_stop(cluster, winner)
    start_all(cluster, primary, absent)
    assert not accepts_write(cluster, primary)
    start_all(cluster, voter, then_ms=TIMEOUT_MS)
    assert_write_outlasts(cluster, primary, winner)


def test_a_silent_candidate_does_not_delay_a_stop():
    cluster = start_shards()
    primary, _, voter, _ = cluster.nodes
    stall_in_election(cluster, primary)
    voter.terminate()
    cluster.run(300)
    assert not voter.is_alive


def test_a_running_primary_is_reelected_after_an_election_that_failed():
    """Otherwise it would need all other voters at its next start, or the candidate."""
    cluster = start_shards()
    primary, candidate, _, absent = cluster.nodes
    stall_in_manual_failover(cluster, primary, candidate)
    candidate.kill()
    cluster.run(7000)
    shut_down(cluster, absent, primary)
    start_all(cluster, primary)
    assert accepts_write(cluster, primary)


# --- a winner that has taken over the old primary's vote -----------------------------------------------


def write_with_one_voter():
    """The winner takes a write with the second voter. Only the old primary and the first voter return."""
    cluster = start_shards()
    primary, winner, first, second = cluster.nodes
    stall_in_election(cluster, primary)
    shut_down(cluster, first)
    winner.resume()
    cluster.run(50)
    assert accepts_write(cluster, winner, "the winner's")
    shut_down(cluster, winner, second)
    start_all(cluster, primary, first, then_ms=2 * TIMEOUT_MS)
    return cluster


@pytest.mark.parametrize("returning", [1, 3], ids=["the winner returns", "the other voter returns"])
def test_the_old_primary_and_a_voter_that_missed_the_win_are_no_majority(returning):
    cluster = write_with_one_voter()
    primary, winner, *_ = cluster.nodes
    assert not accepts_write(cluster, primary)
    causes = {finding["cause"]: finding["nodes"][0] for finding in explain(cluster, primary)["findings"]}
    assert causes["open-election"] == winner.id
    start_all(cluster, cluster.nodes[returning], then_ms=2 * TIMEOUT_MS)
    assert primary.view.myself.is_replica
    start_all(cluster, *[node for node in cluster.nodes if not node.is_alive], then_ms=TIMEOUT_MS)
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "the winner's"


def test_only_force_gives_up_a_possible_winner():
    cluster = write_with_one_voter()
    primary, winner, first, _ = cluster.nodes
    with pytest.raises(CliError, match="may have won"):
        run_tool(cluster, "del-node", winner.id)
    for node in (primary, first):
        cluster.ask(node, "CONFIG", "SET", "cluster-require-full-coverage", "no")
        cluster.ask(node, "CLUSTER", "FORGET", winner.id)
    cluster.run(2 * TIMEOUT_MS)
    assert accepts_write(cluster, primary)


def test_the_only_voter_waits_for_the_replica_that_it_has_voted_for():
    cluster, primary, winner = win_with_the_only_vote()
    start_all(cluster, primary, then_ms=2 * TIMEOUT_MS)
    assert not accepts_write(cluster, primary)
    start_all(cluster, winner)
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "the winner's"


def test_the_only_voter_does_not_wait_for_a_candidate_that_it_has_seen_exit():
    cluster = Cluster(0, (1,), cluster_node_timeout=TIMEOUT_MS, **EVERYSEC)
    primary, candidate = cluster.nodes
    cluster.ask(candidate, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: primary.view.last_vote_epoch, "it has voted", every_ms=1)
    candidate.kill()
    cluster.run(200)
    shut_down(cluster, primary)
    start_all(cluster, primary)
    assert_write_outlasts(cluster, primary, candidate)


def test_a_voter_whose_replica_may_have_won_does_not_confirm_a_record():
    """The replica and the third voter would form a majority that still takes the record for closed."""
    cluster = Cluster(
        1, (1, 1, 0), **EVERYSEC, cluster_node_timeout=TIMEOUT_MS, cluster_require_full_coverage=False
    )
    primary, replica, voter, winner, third = cluster.nodes
    shut_down(cluster, replica, primary)
    start_all(cluster, primary)
    stall_in_election(cluster, voter)
    shut_down(cluster, primary, third)
    win_and_stop(cluster, winner)
    start_all(cluster, primary, voter)
    replies = []
    cluster.connect(primary).exchange([("SET", KEY, "new")], replies.extend)
    cluster.run(2000)
    assert not replies
    start_all(cluster, third)
    assert replies == ["OK"]


def test_a_durable_shard_does_not_wait_for_a_silent_candidate():
    cluster, primary, *replicas = durable_cluster(4, 2, **EVERYSEC, cluster_node_timeout=5000)
    assert accepts_write(cluster, primary)
    candidate = stall_in_election(cluster, primary)
    voters = cluster.nodes[5:]
    shut_down(cluster, *voters)
    candidate.kill()
    start_all(cluster, *voters, then_ms=25_000)
    assert any(accepts_write(cluster, node) for node in replicas if node is not candidate)
