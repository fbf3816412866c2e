"""Nodes that join while an election's winner is down do not confirm the primary that it has replaced."""

import pytest

from tests.sim.durable.durable_shard import EVERYSEC, KEY, shut_down
from tests.sim.failover.stalled_candidate import stall_in_election, win_and_stop
from tests.sim.nodes.cluster import Cluster

TIMEOUT_MS = 3000


def start_cluster(*, by_list, seed=1, timeout_ms=TIMEOUT_MS):
    """Return a cluster whose first shard has a primary, a replica and KEY."""
    directives = {"cluster_replicas_vote": by_list, "cluster_require_full_coverage": False}
    replicas = (1, 2) if by_list else (1, 0, 0)
    cluster = Cluster(seed, replicas, **EVERYSEC, **directives, cluster_node_timeout=timeout_ms)
    primary, _, *voters = cluster.nodes
    cluster.run_until(lambda: len(primary.view.voter_ids) == len(voters) + 1 + by_list, "the voters are set")
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    cluster.run(500)
    return cluster


def replace_primary(*, by_list, is_heard):
    """Return a cluster in which the first shard's replica has won an election, and both are down."""
    cluster = start_cluster(by_list=by_list)
    primary, winner, *voters = cluster.nodes
    stall_in_election(cluster, primary)
    if is_heard:
        win_and_stop(cluster, winner)
    else:
        shut_down(cluster, *voters)
        win_and_stop(cluster, winner)
        for voter in voters:
            voter.start()
    cluster.network.power_off(primary.host)  # gossip names a node without slots only while it is dialed
    return cluster


def join(cluster, node, member):
    cluster.ask(node, "CLUSTER", "MEET", *member.address)


def has_final_list(node):
    return node.id in node.view.voter_ids and not node.view.voters.is_joint


def add_voters_by_list(cluster, member):
    newcomers = [cluster.add_node(f"10.0.9.{number}") for number in range(5)]
    for node in newcomers:
        join(cluster, node, member)
    cluster.run_until(lambda: all(map(has_final_list, newcomers)), "they vote")


def add_voter_by_election(cluster, member):
    newcomer = cluster.add_node("10.0.9.0")
    join(cluster, newcomer, member)
    cluster.run(500)
    cluster.ask(newcomer, "CLUSTER", "REPLICATE", member.id)
    cluster.run(1000)
    cluster.ask(newcomer, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: member.view.myself.is_replica, "the voter is replaced")


def give_address_away(cluster, winner):
    """Start another node at the address of the winner, which will return on a new one."""
    cluster.add_node(winner.host)
    winner.host = "10.0.8.0"
    members = cluster.shards[-1]
    cluster.run_until(lambda: all(node.view.nodes[winner.id].noaddr for node in members), "they notice")
    cluster.run(300)


def assert_no_write_is_lost(cluster, *, by_list):
    """Replace the voters and start the old primary. Then start the winner."""
    primary, winner, *old_voters = [node for shard in cluster.shards for node in shard]
    add_voters = add_voters_by_list if by_list else add_voter_by_election
    add_voters(cluster, old_voters[0])
    shut_down(cluster, *old_voters)
    primary.start()
    cluster.run(3 * TIMEOUT_MS + 500)
    is_acknowledged = cluster.ask_all(primary, [("SET", KEY, "new")]) == ["OK"]
    for node in (winner, *old_voters):
        node.start()
    cluster.run_until(lambda: primary.view.myself.is_replica and winner.view.state_ok, "the winner is back")
    assert cluster.ask(winner, "GET", KEY) == ("new" if is_acknowledged else "old")
    cluster.run_until(lambda: primary.cluster.machine._context.primary_link_up, "the old primary has synced")


@pytest.mark.parametrize("by_list", [True, False], ids=["by a list", "by an election"])
def test_new_voters_learn_the_claim_of_a_winner_without_an_address(by_list):
    cluster = replace_primary(by_list=by_list, is_heard=True)
    give_address_away(cluster, cluster.nodes[1])
    assert_no_write_is_lost(cluster, by_list=by_list)


@pytest.mark.parametrize("by_list", [True, False], ids=["by a list", "by an election"])
def test_new_voters_wait_for_a_possible_winner_that_they_have_never_met(by_list):
    cluster = replace_primary(by_list=by_list, is_heard=False)
    if by_list:
        give_address_away(cluster, cluster.nodes[1])
    assert_no_write_is_lost(cluster, by_list=by_list)


@pytest.mark.parametrize("by_list", [True, False], ids=["by a list", "by an election"])
@pytest.mark.parametrize("is_heard", [True, False], ids=["as the winner", "as a candidate"])
def test_new_voters_learn_of_a_replica_that_stalls_with_open_links(by_list, is_heard):
    """All other nodes stop before the stall has lasted a node timeout."""
    cluster = start_cluster(by_list=by_list, seed=2, timeout_ms=6000)
    primary, winner, *old_voters = cluster.nodes
    stall_in_election(cluster, primary)
    if is_heard:
        winner.resume()
        cluster.run(200)
        winner.pause()
    add_voters = add_voters_by_list if by_list else add_voter_by_election
    add_voters(cluster, old_voters[0])
    assert not any(node.view.nodes[winner.id].is_failing for node in old_voters)
    newcomers = [node for node in cluster.alive if node not in (winner, *old_voters)]
    shut_down(cluster, *old_voters, *newcomers)
    win_and_stop(cluster, winner)
    for node in (primary, *newcomers):
        node.start()
    for node in newcomers:
        join(cluster, node, primary)
    cluster.run(3000)
    assert cluster.ask_all(primary, [("SET", KEY, "new")]) != ["OK"]
