"""`shoal del-node`, killed at each step and run again."""

from __future__ import annotations

from contextlib import suppress
from itertools import count

import pytest

from shoal.cli.errors import CliError
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import ToolKilled, run_tool
from tests.sim.tool.reruns import Invocation, check_converges, end_state


def state_and_redirects(cluster):
    commands = [("GET", tag_of(0)), ("CONFIG", "GET", "cluster-replica-no-failover")]
    commands.append(("CONFIG", "GET", "cluster-allow-replica-migration"))
    return end_state(cluster), [str(cluster.ask_all(node, commands)) for node in cluster.alive]


def address_of(node):
    return "{}:{}".format(*node.address)


@pytest.mark.parametrize("protocol", [(), ("--key-by-key",)], ids=["atomic", "key by key"])
def test_the_removal_of_a_primary_converges(protocol):
    def prepare():
        follows = not protocol  # the tool then has a directive to restore
        cluster = Cluster(0, (1, 0, 0), slot_counts=(2, 8191, 8191), cluster_allow_replica_migration=follows)
        leaving = cluster.shards[0][0]
        cluster.ask_all(leaving, [("SET", tag_of(slot), slot) for slot in range(2)])
        return Invocation(cluster, "del-node", [leaving.id, "--yes", *protocol], first=cluster.shards[1][0])

    cluster = check_converges(prepare, describe=state_and_redirects)
    assert [shard[0].view.myself.slot_count for shard in cluster.shards] == [0, 8192, 8192]


@pytest.mark.parametrize("durable_replicas", [0, 1])
def test_a_drained_primary_copies_no_data_of_another_shard(durable_replicas):
    cluster = Cluster(0, (1, 1, 1), appendonly=True, cluster_durable_replicas=durable_replicas)
    leaving, replica = cluster.shards[0]
    cluster.ask(leaving, "SET", tag_of(0), "kept")
    roles = set()
    leaving.after_turn = lambda node: roles.add(node.view.myself.is_primary)
    status, report = run_tool(cluster, "del-node", leaving.id, "--yes", first=cluster.shards[1][0])
    assert (status, roles) == (0, {True})
    assert not any("writes" in text for text in report["warnings"])
    assert cluster.ask(replica, "CONFIG", "GET", "cluster-allow-replica-migration")[1] == "yes"


@pytest.mark.parametrize("spelling", ["address", "name", "ID, through itself"])
def test_the_removal_of_a_replica_converges(spelling):
    def prepare():
        cluster = Cluster(0, (1, 0))
        primary, replica = cluster.shards[0]
        cluster.ask(replica, "CONFIG", "SET", "cluster-announce-hostname", "leaving")
        cluster.run_until(lambda: primary.view.nodes[replica.id].hostname, "the name is known")
        texts = {"address": address_of(replica), "name": f"leaving:{replica.address[1]}"}
        seed = primary if spelling in texts else replica
        return Invocation(cluster, "del-node", [texts.get(spelling, replica.id)], first=seed)

    check_converges(prepare, pauses_ms=(20, 2000), describe=state_and_redirects)


def test_a_replica_does_not_take_over_between_its_check_and_its_removal():
    cluster = Cluster(0, (1, 0, 0), appendonly=True, cluster_fast_failover="yes")
    primary, replica, voter, _ = cluster.nodes
    cluster.ask_all(primary, [("SET", tag_of(0), "kept"), ("WAIT", 1, 0)])
    roles = []

    def crash_before_forget(sent):
        if b"FORGET" in sent and not roles:
            primary.kill()
            cluster.run(500)
            roles.append(replica.view.myself.is_primary)
            primary.start()
        return False

    with suppress(CliError):
        run_tool(cluster, "del-node", replica.id, first=voter, kill_after=crash_before_forget)
    assert roles == [False]
    assert cluster.ask(replica, "CONFIG", "GET", "cluster-replica-no-failover")[1] == "no"
    cluster.run_until(lambda: primary.view.state_ok, "the primary serves again")
    assert cluster.ask(primary, "GET", tag_of(0)) == "kept"


def test_without_the_list_of_forgotten_nodes_the_address_finishes_a_removal():
    cluster = Cluster(0, (1,))
    primary, replica = cluster.nodes
    cluster.ask(primary, "ACL", "SETUSER", "default", "-cluster|forgotten")
    cluster.ask(primary, "CLUSTER", "FORGET", replica.id)
    assert run_tool(cluster, "del-node", address_of(replica))[0] == 0
    assert len(replica.view.nodes) == 1


def test_a_node_that_never_was_a_member_is_an_error():
    cluster = Cluster(0, (1, 0))
    assert run_tool(cluster, "del-node", cluster.shards[0][1].id)[0] == 0
    stranger = cluster.add_node("10.9.9.9")
    shared_port = stranger.address[1]
    for text in (stranger.id, address_of(stranger), shared_port):
        with pytest.raises(CliError, match="no node"):
            run_tool(cluster, "del-node", text)


def test_a_second_run_leaves_the_node_alone_once_it_is_in_use_again():
    cluster = Cluster(0, (1,))
    replica = cluster.nodes[1]
    removal = Invocation(cluster, "del-node", [replica.id])
    with pytest.raises(ToolKilled):
        removal.run(kill_after=lambda sent: b"RESET\r\n" in sent)
    cluster.run(100)
    cluster.ask(replica, "CLUSTER", "ADDSLOTS", 0)
    removal.run()
    assert replica.view.myself.slot_count == 1


@pytest.mark.parametrize("is_running", [True, False])
def test_a_finished_removal_cannot_be_repeated(is_running):
    cluster = Cluster(0, (1,))
    removal = Invocation(cluster, "del-node", [cluster.nodes[1].id])
    if not is_running:
        cluster.nodes[1].kill()
    removal.run()
    with pytest.raises(CliError, match="no node"):
        removal.run()


def remove_after(event, build, *, forgets=0):
    """Run `shoal del-node` on the first replica, with an event after its checks and that many FORGETs.

    Returns the cluster and the tool's refusal, if there is one.
    """
    twin, cluster, requests = build(), build(), []
    run_tool(twin, "del-node", twin.shards[0][1].id, kill_after=requests.append)
    last_check = next(index for index, sent in enumerate(requests) if b"FORGET\r\n" in sent)
    request_numbers = count(1)

    def intervene(sent):
        if next(request_numbers) == last_check + forgets:
            cluster.run(20)
            event(cluster, *cluster.shards[0])
        return False

    try:
        run_tool(cluster, "del-node", cluster.shards[0][1].id, kill_after=intervene)
    except CliError as refusal:
        return cluster, str(refusal)
    return cluster, ""


def shard_with_a_key():
    cluster = Cluster(0, (1, 0, 0), cluster_blacklist_ttl=5)
    cluster.ask_all(cluster.shards[0][0], [("SET", tag_of(0), "kept"), ("WAIT", 1, 0)])
    return cluster


def assert_is_served_by(cluster, owner):
    cluster.run(100)
    assert all(shard[0].view.slot_owner[0].id == owner.id for shard in cluster.shards[1:])
    assert cluster.ask(owner, "SET", tag_of(0), "new", "GET") == "kept"


def test_a_replica_that_is_promoted_before_it_is_forgotten_stays_a_member():
    def take_over(cluster, primary, replica):
        cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.run_until(lambda: not primary.view.myself.is_primary, "the primary has heard of it")

    cluster, refusal = remove_after(take_over, shard_with_a_key)
    assert "keeps it" in refusal
    assert_is_served_by(cluster, cluster.shards[0][1])


@pytest.mark.parametrize("head_start_ms", [0, 1, 3, 6])
def test_a_manual_failover_during_the_removal_either_fails_or_stops_the_tool(head_start_ms):
    def fail_over(cluster, primary, replica):
        cluster.ask(replica, "CLUSTER", "FAILOVER")
        cluster.run(head_start_ms)

    cluster, refusal = remove_after(fail_over, shard_with_a_key)
    assert_is_served_by(cluster, cluster.shards[0][bool(refusal)])


def test_a_replica_whose_primary_hands_over_and_stops_during_the_removal_stays_a_member():
    def hand_over(cluster, primary, replica):
        cluster.connect(primary).send(("SHUTDOWN", "FAILOVER"))
        cluster.run_until(lambda: not primary.is_alive, "it stops")

    def build():
        cluster = shard_with_a_key()
        cluster.ask(
            cluster.shards[0][1], "ACL", "SETUSER", "default", "-config|set"
        )  # or the tool prevents it
        return cluster

    cluster, refusal = remove_after(hand_over, build)
    assert "is not empty" in refusal
    assert_is_served_by(cluster, cluster.shards[0][1])


def test_the_advised_meet_brings_back_a_replica_that_has_taken_over_after_it_was_forgotten():
    def take_over(cluster, primary, replica):
        primary.kill()
        cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")

    cluster, refusal = remove_after(take_over, shard_with_a_key, forgets=1)
    replica, other = cluster.shards[0][1], cluster.shards[1][0]
    cluster.run(15_000)
    assert not other.view.state_ok
    cluster.ask(replica, *refusal.partition("send it ")[2].rstrip(".").split())
    cluster.run_until(lambda: all(node.view.state_ok for node in cluster.alive), "all slots are served")
    assert cluster.ask(replica, "GET", tag_of(0)) == "kept"


def test_the_advice_covers_a_former_primary_that_takes_writes_too():
    cluster = Cluster(0, (1,), cluster_blacklist_ttl=5)
    primary, replica = cluster.nodes

    def take_over_once_forgotten(sent):
        if b"FORGET\r\n" in sent and replica.view.myself.is_replica:
            cluster.run_until(lambda: replica.id not in primary.view.nodes, "the replica is forgotten")
            cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
        return False

    with pytest.raises(CliError, match=f"SAVE and stop {address_of(replica)}"):
        run_tool(cluster, "del-node", replica.id, kill_after=take_over_once_forgotten)
    cluster.run(7000)
    assert [cluster.ask(node, "SET", node.id, "value") for node in (primary, replica)] == ["OK", "OK"]
    assert cluster.ask(replica, "SAVE") == "OK"
    assert [cluster.ask(node, "KEYS", "*") for node in (primary, replica)] == [[primary.id], [replica.id]]
