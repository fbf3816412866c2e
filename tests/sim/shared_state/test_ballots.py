"""Changes on different nodes at the same time."""

from __future__ import annotations

import pytest

from shoal.node.server.cluster.shared_state.entries import Entry
from shoal.node.server.cluster.shared_state.shared_state import OVERTAKEN
from tests.sim.nodes.node import PORT, Node
from tests.sim.shared_state.sharing import Sharing, library, users_of


def patterns_of(node: Node) -> set[bytes]:
    return set(node.server.acl.users[b"app"].root.key_rules)


def edit(pattern: object) -> tuple[str, ...]:
    return "ACL", "SETUSER", "app", f"~{pattern}"


def stall_in_its_turn(cluster: Sharing, node: Node):
    """The node has made its change, and no other has it. Returns the client."""

    def cut_off(*_) -> None:
        if users_of(node):
            node.before_step = lambda *_: None
            cluster.isolate(node, port=PORT)

    node.before_step, client = cut_off, cluster.connect(node)
    client.send(edit("stalled"))
    cluster.run_until(lambda: users_of(node), "it makes its change")
    return client


@pytest.mark.parametrize("seed", range(3))
def test_concurrent_edits_of_one_user_all_take_effect_and_no_node_starves(seed):
    cluster = Sharing(seed, replicas=(1, 0, 0))
    clients = [cluster.connect(node) for node in cluster.nodes]
    for at, client in enumerate(clients):
        client.send(*[edit(f"{at}-{number}") for number in range(8)])
    cluster.run_until(lambda: any(len(each.replies) == 8 for each in clients), "one is done", every_ms=1)
    assert all(client.replies for client in clients)
    cluster.run_until(lambda: all(len(client.replies) == 8 for client in clients), "all reply")
    assert {reply for client in clients for reply in client.replies} == {"OK"}
    assert [len(patterns_of(node)) for node in cluster.nodes] == [32] * 4


def test_of_concurrent_libraries_with_the_same_function_one_is_refused():
    cluster = Sharing()
    loads = [(cluster.nodes[at], ("FUNCTION", "LOAD", library(f"lib{at}", at, "f"))) for at in range(2)]
    assert sum("already exists" in str(reply) for reply in cluster.ask_at_once(loads)) == 1


@pytest.mark.parametrize("stalled", range(3))
def test_a_node_that_stalls_loses_its_turn_and_undoes_nothing(stalled):
    cluster = Sharing(cluster_node_timeout=15_000)
    client, began_ms = stall_in_its_turn(cluster, cluster.nodes[stalled]), cluster.scheduler.now
    assert cluster.ask(cluster.nodes[stalled - 1], *edit("later")) == "OK"
    assert cluster.scheduler.now - began_ms < 2500
    cluster.network.heal()
    cluster.run_until(lambda: client.replies and cluster.is_equal(), "it replies")
    assert str(client.replies[0]) == OVERTAKEN and patterns_of(cluster.nodes[0]) == {b"~later"}


def test_a_node_that_restarts_ends_its_turn():
    cluster = Sharing(cluster_node_timeout=15_000)
    stall_in_its_turn(cluster, node := cluster.nodes[0])
    node.kill()
    cluster.network.heal()
    node.start()
    cluster.converge()
    began_ms = cluster.scheduler.now
    assert cluster.ask(cluster.nodes[1], *edit("later")) == "OK"
    assert cluster.scheduler.now - began_ms < 1000


def test_a_change_fails_if_another_write_replaces_it_without_a_turn():
    cluster = Sharing(cluster_node_timeout=15_000)
    client, store = stall_in_its_turn(cluster, cluster.nodes[0]), cluster.nodes[1].server.shared_state.store
    store.adopt([Entry(b"user", b"app", store.table.counter + 1, store.owner, b"", (b"~other",))])
    cluster.network.heal()
    cluster.run_until(lambda: client.replies, "it replies")
    assert str(client.replies[0]) == OVERTAKEN
