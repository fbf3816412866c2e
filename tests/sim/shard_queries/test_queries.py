"""`Call.ask_shards`, one situation at a time, with a command that lists the keys of all shards."""

from __future__ import annotations

from itertools import chain

import pytest

from shoal import plugin
from shoal.node.server.cluster.shard_queries import scope
from tests.sim.durable.durable_shard import cut_replication, durable_cluster, send
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import PORT
from tests.sim.shard_queries.commands import error_of, open_slot

pytestmark = pytest.mark.smoke

SLOTS = (0, 1, 6000, 16000)
KEYS = sorted(f"{tag_of(slot)}{name}" for slot in SLOTS for name in "abc")
FIRST = [f"{tag_of(0)}{name}" for name in "abc"]


@pytest.fixture(autouse=True)
def _declare(_forget_declarations):
    described = {"group": "module", "since": "1.0.0", "complexity": "O(N)", "summary": "A toy."}

    @plugin.command("TOY.KEYS", arity=-1, flags=plugin.Flag.READONLY, **described)
    def keys(call, *options):
        def part():
            return list(filter(call.key_filter(), call.db.keys()))

        def merge(answers):
            found = sorted(chain(*answers), key=len if b"BUG" not in options else int)
            return sorted(found) if answers.is_complete else [b"partial", *sorted(found)]

        is_partial = b"PARTIAL" in options
        return call.ask_shards(plugin.ShardQuery((b"TOY.KEYS",), part, merge, allows_partial=is_partial))


def filled(replicas=(0, 0, 0), **directives):
    cluster = Cluster(1, replicas, **directives)
    for slot in SLOTS:
        cluster.ask_all(cluster.owner_of(slot), [("SET", f"{tag_of(slot)}{name}", 1) for name in "abc"])
    cluster.run(50)
    return cluster


def test_every_node_answers_for_all_shards_and_in_order():
    cluster = filled((1, 0, 0))
    for node in cluster.nodes:
        assert cluster.ask_all(node, [("TOY.KEYS",), ("PING",), ("TOY.KEYS",)]) == [KEYS, "PONG", KEYS]


def test_one_shard_needs_no_connection_even_in_a_transaction():
    cluster = filled((1,))
    for node in cluster.nodes:
        replies = cluster.ask_all(node, [("READONLY",), ("MULTI",), ("TOY.KEYS",), ("EXEC",)])
        assert replies[-1] == [KEYS]
        assert not node.server.slot_migrations.links.by_id


def test_a_transaction_and_a_script_cannot_wait_for_other_shards():
    cluster = filled()
    replies = cluster.ask_all(cluster.nodes[0], [("MULTI",), ("TOY.KEYS",), ("PING",), ("EXEC",)])
    assert "needs other nodes" in str(replies[-1][0]) and replies[-1][1] == "PONG"
    assert "needs other nodes" in error_of(cluster, cluster.nodes[0], "EVAL", "redis.call('TOY.KEYS')", 0)


# --- moving slots --------------------------------------------------------------------------------------


@pytest.mark.parametrize("asked_late", range(2))
def test_a_key_that_moves_between_two_answers_counts_once(asked_late):
    cluster = filled()
    source, target, coordinator = cluster.nodes
    open_slot(cluster, 0, source, target)
    cluster.ask(source, "MIGRATE", *target.address, FIRST[0], 0, 1000)
    cluster.ask(source, "MIGRATE", *target.address, FIRST[1], 0, 1000, "COPY")
    cluster.network.cut([coordinator.host], [cluster.nodes[asked_late].host], PORT)
    client = send(cluster, coordinator, ("TOY.KEYS",))
    cluster.ask(source, "MIGRATE", *target.address, FIRST[2], 0, 1000)
    cluster.network.heal()
    cluster.run(100)
    assert client.replies == [KEYS]


@pytest.mark.parametrize("asked_late", range(2))
def test_a_slot_that_moves_between_two_answers_counts_once(asked_late):
    cluster = filled()
    source, target, coordinator = cluster.nodes
    cluster.network.cut([coordinator.host], [cluster.nodes[asked_late].host], PORT)
    client = send(cluster, coordinator, ("TOY.KEYS",))
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    cluster.run_until(lambda: target.view.slot_owner[0].is_myself, "the slot moves")
    cluster.network.heal()
    cluster.run(300)
    assert client.replies == [KEYS]


def test_stray_keys_do_not_count():
    cluster = filled()
    source, target, _ = cluster.nodes
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "MIGRATE", *target.address, FIRST[0], 0, 1000, "COPY")
    assert cluster.ask(source, "TOY.KEYS") == KEYS
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "STABLE")
    assert cluster.ask(source, "TOY.KEYS") == KEYS


def test_an_open_slot_with_too_many_keys_gives_an_error(monkeypatch):
    monkeypatch.setattr(scope, "MAX_LISTED_KEYS", 2)
    cluster = filled()
    source, target, _ = cluster.nodes
    open_slot(cluster, 0, source, target)
    assert error_of(cluster, target, "TOY.KEYS").endswith("in time: 10.0.0.0:6379 cannot serve slot 0")
    cluster.ask(source, "MIGRATE", *target.address, FIRST[0], 0, 1000)
    assert cluster.ask(target, "TOY.KEYS") == KEYS


# --- failures ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("loses_power", [False, True])
def test_a_query_waits_for_a_failover(loses_power):
    cluster = filled((1, 0, 0), cluster_node_timeout=500)
    primary, _, coordinator, _ = cluster.nodes
    assert cluster.ask(coordinator, "TOY.KEYS") == KEYS
    primary.kill(loses_power=loses_power)
    assert cluster.ask(coordinator, "TOY.KEYS") == KEYS


def test_a_late_shard_gives_an_error_or_partial_results():
    cluster = filled()
    first, late, _ = cluster.nodes
    cluster.network.cut([first.host], [late.host], PORT)
    error = error_of(cluster, first, "TOY.KEYS")
    assert error == "TRYAGAIN Not all shards have answered in time: no reply from 10.0.1.0:6379"
    others = [key for key in KEYS if not key.startswith(tag_of(6000))]
    assert cluster.ask(first, "TOY.KEYS", "PARTIAL") == ["partial", *others]
    cluster.network.heal()
    assert cluster.ask(first, "TOY.KEYS") == KEYS


@pytest.mark.parametrize("needs_all_slots", [True, False])
def test_a_dead_shard_gives_an_error_at_once(needs_all_slots):
    cluster = filled(cluster_require_full_coverage=needs_all_slots)
    first, dead, _ = cluster.nodes
    dead.kill()
    cluster.run(3000)
    error, partial = send(cluster, first, ("TOY.KEYS",), ("TOY.KEYS", "PARTIAL")).replies
    assert str(error).startswith("CLUSTERDOWN ")
    assert str(partial) == str(error) if needs_all_slots else len(partial) == 1 + 9


def test_a_client_that_leaves_is_forgotten():
    cluster = filled()
    first, late, _ = cluster.nodes
    cluster.network.cut([first.host], [late.host], PORT)
    send(cluster, first, ("TOY.KEYS",)).socket.close()
    cluster.run(200)
    assert first.server.shard_queries.advance() is None and not first.server.blocked
    cluster.network.heal()
    cluster.ask(late, "DEL", f"{tag_of(6000)}a")
    assert len(cluster.ask(first, "TOY.KEYS")) == len(KEYS) - 1


def test_no_answer_shows_a_write_before_a_replica_has_it():
    cluster, primary, replica = durable_cluster(1, others=(1,))
    cluster.run(1000)
    cut_replication(cluster, primary, replica)
    writer = send(cluster, primary, ("SET", "b", 1))
    readers = [send(cluster, node, ("TOY.KEYS",)) for node in (primary, cluster.shards[1][0])]
    assert [client.replies for client in (writer, *readers)] == [[], [], []]
    cluster.network.heal()
    cluster.run(100)
    assert [client.replies for client in readers] == [[["b"]]] * 2


def test_an_answer_beyond_the_limit_and_a_failed_merge_give_errors():
    cluster = filled()
    first, second, _ = cluster.nodes
    assert "internal error" in error_of(cluster, first, "TOY.KEYS", "BUG")
    cluster.ask(second, "SET", tag_of(6000) + "k" * 1_500_000, 1)
    assert len(cluster.ask(first, "TOY.KEYS")) == len(KEYS) + 1
    cluster.ask(first, "CONFIG", "SET", "client-query-buffer-limit", "1mb")
    assert "exceeds client-query-buffer-limit" in error_of(cluster, first, "TOY.KEYS")


# --- permissions ---------------------------------------------------------------------------------------


def test_the_rules_of_the_client_apply_on_shards_that_do_not_know_its_user():
    cluster = filled()
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "requirepass", "secret")
    user = ("ACL", "SETUSER", "ada", "on", ">word", "+toy.keys", "%R~*a", "%W~*b")
    commands = [("AUTH", "secret"), user, ("TOY.KEYS",), ("AUTH", "ada", "word"), ("TOY.KEYS",)]
    replies = cluster.ask_all(cluster.nodes[0], commands)
    assert replies[2:] == [KEYS, "OK", [key for key in KEYS if key.endswith("a")]]


@pytest.mark.parametrize("taken", ["-psync", "-toy.keys", "resetkeys", "off"])
def test_a_masteruser_that_lacks_a_permission_gives_an_error_and_no_shorter_result(taken):
    cluster = filled()
    for node in cluster.nodes:
        cluster.ask(node, "ACL", "SETUSER", "node", "on", ">word", "+psync", "+toy.keys", "%R~*")
        cluster.ask(node, "CONFIG", "SET", "masteruser", "node", "masterauth", "word")
    first, second, third = cluster.nodes
    assert cluster.ask(first, "TOY.KEYS") == KEYS
    cluster.ask(second, "ACL", "SETUSER", "node", taken)
    assert error_of(cluster, third, "TOY.KEYS").startswith("ERR 10.0.1.0:6379 refuses this node's masteruser")


@pytest.mark.parametrize(
    "arguments",
    [("OWNED", b"short", 0, 0), ("OTHER", bytes(2048), 0, 0), ("OWNED", bytes(2048), 1, 0)],
    ids=["bitmap", "mode", "count"],
)
def test_a_malformed_scope_is_refused(arguments):
    cluster = Cluster(1, (0,))
    (node,) = cluster.nodes
    assert error_of(cluster, node, "SHARD-SCOPE", node.id, *arguments) == "ERR syntax error"
    assert "Another node" in error_of(cluster, node, "SHARD-SCOPE", "0" * 40, *arguments)
