"""Key-by-key migrations that a failover or a lost reply interrupts."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

KEY, OTHER_KEY = f"{tag_of(0)}key", f"{tag_of(0)}other"


def open_slot(seed=0, **directives):
    cluster = Cluster(seed, (0, 1, 0), **directives)
    source, target, replica, _ = cluster.nodes
    cluster.ask(source, "SET", KEY, "value")
    cluster.ask_all(target, [("SET", tag_of(6000), "own"), ("SAVE",)])
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    return cluster, source, target, replica


def move_key(cluster, source, target, *options):
    cluster.ask(source, "MIGRATE", *target.address, KEY, 0, 1000, *options)
    cluster.run(200)


@pytest.mark.parametrize("seed", range(6))
def test_a_restarted_target_does_not_take_the_slot_from_its_successor(seed):
    cluster, source, target, replica = open_slot(seed)
    move_key(cluster, source, target)
    target.kill()
    cluster.run_until(lambda: replica.server.is_primary, "a failover", every_ms=1)
    target.start()
    (reply,) = cluster.ask_all(target, [("CLUSTER", "SETSLOT", 0, "NODE", target.id)])
    assert str(reply) == "ERR Please use SETSLOT only with masters."
    cluster.run_until(cluster.is_settled, "the nodes agree")
    assert cluster.ask_all(replica, [("ASKING",), ("GET", KEY)]) == ["OK", "value"]


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_restarted_target_without_a_successor_takes_the_slot(is_alone):
    cluster, source, target, _ = open_slot(cluster_replica_no_failover=True)
    move_key(cluster, source, target)
    for node in cluster.nodes if is_alone else [target]:
        node.kill()
    target.start()
    assert cluster.ask(target, "CLUSTER", "SETSLOT", 0, "NODE", target.id) == "OK"


@pytest.mark.parametrize("informs_successor", [False, True])
@pytest.mark.parametrize("bumps", range(3))
@pytest.mark.parametrize("seed", range(4))
def test_an_isolated_target_that_took_the_slot_follows_its_successor(seed, bumps, informs_successor):
    cluster, source, target, replica = open_slot(seed)
    move_key(cluster, source, target)
    others = [node.host for node in cluster.nodes if node is not target]
    cluster.network.cut([target.host], others)
    cluster.network.cut(others, [target.host])
    cluster.run_until(lambda: replica.server.is_primary, "a failover")
    for node in (source, replica)[:bumps]:
        cluster.run(200)
        assert cluster.ask(node, "CLUSTER", "BUMPEPOCH").startswith("BUMPED")
    for node in [target, source] + [replica] * informs_successor:
        (reply,) = cluster.ask_all(node, [("CLUSTER", "SETSLOT", 0, "NODE", target.id)])
        assert (reply == "OK") == (node is not source)
    cluster.network.heal()
    cluster.run(3000)
    assert not target.server.is_primary
    assert run_tool(cluster, "fix", "--yes", "--force")[0] == 0
    cluster.run_until(cluster.is_settled, "the nodes agree")
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "value"


def test_a_transaction_is_redirected_only_when_all_its_keys_have_left():
    cluster, source, target, _ = open_slot()
    transaction = [("MULTI",), ("APPEND", OTHER_KEY, "!"), ("APPEND", KEY, "!"), ("EXEC",)]
    for options, last_reply in ((["COPY"], "TRYAGAIN"), ([], "ASK")):
        move_key(cluster, source, target, *options)
        replies = [str(reply).split()[0] for reply in cluster.ask_all(source, transaction)]
        assert replies == ["OK", "QUEUED", "QUEUED", last_reply]


@pytest.mark.parametrize("order", ["target first", "source first", "in a transaction"])
def test_setslot_node_has_taken_effect_when_the_source_answers(order):
    cluster, source, target, _ = open_slot()
    move_key(cluster, source, target)
    assign = ("CLUSTER", "SETSLOT", 0, "NODE", target.id)
    if order == "target first":  # the change before it delays the announcement of the claim
        cluster.ask_all(target, [("CONFIG", "SET", "cluster-announce-hostname", "target"), assign])
    commands = [("MULTI",), assign, ("EXEC",)] if order == "in a transaction" else [assign]
    *_, done, redirect, nodes = cluster.ask_all(source, [*commands, ("GET", KEY), ("CLUSTER", "NODES")])
    assert done in ("OK", ["OK"])
    assert str(redirect) == f"MOVED 0 {target.host}:6379"
    assert "->-" not in nodes
    cluster.ask(target, *assign)
    cluster.run_until(cluster.is_settled, "the nodes agree")
    assert cluster.ask(target, "GET", KEY) == "value"


def test_a_source_that_gives_away_its_last_slot_answers_ok():
    cluster = Cluster(0, (0, 0), (1, 16383))
    source, target = cluster.nodes
    assert cluster.ask(source, "CLUSTER", "SETSLOT", 0, "NODE", target.id) == "OK"
    assert cluster.ask(source, "ROLE")[0] == "slave"


def test_a_slot_keeps_its_owner_if_the_target_dies_before_it_announces_its_claim():
    cluster, source, target, replica = open_slot()
    move_key(cluster, source, target)
    assign = ("CLUSTER", "SETSLOT", 0, "NODE", target.id)
    cluster.network.cut([target.host], [node.host for node in cluster.nodes])
    cluster.ask(target, *assign)
    target.kill(loses_power=True)
    cluster.network.heal()
    assert str(*cluster.ask_all(source, [assign])).startswith("ERR Slot 0 was not reassigned")
    cluster.run_until(cluster.is_settled, "the replica takes over")
    assert str(*cluster.ask_all(source, [("GET", KEY)])) == f"ASK 0 {replica.host}:6379"
    assert cluster.ask_all(replica, [("ASKING",), ("GET", KEY)]) == ["OK", "value"]


def test_no_key_is_lost_if_the_target_restarts_when_only_the_source_has_its_claim():
    cluster = Cluster(0, (0, 0, 0), appendonly=True)
    source, target, third = cluster.nodes
    cluster.ask(source, "SET", KEY, "value")
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    move_key(cluster, source, target)
    cluster.ask(target, "CLUSTER", "BUMPEPOCH")
    cluster.run(200)
    delay_announcement = ("CONFIG", "SET", "cluster-announce-hostname", "target")
    cluster.ask_all(target, [delay_announcement, ("CLUSTER", "SETSLOT", 0, "NODE", target.id)])
    cluster.run_until(lambda: not source.view.migrating, "the claim arrives", every_ms=1)
    assert third.view.slot_owner[0].id == source.id
    target.kill()
    target.start()
    cluster.run(5000)
    assert run_tool(cluster, "fix", "--yes", "--force")[0] == 0
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "value"
