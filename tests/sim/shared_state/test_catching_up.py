"""Nodes that restart, join, leave, or get the directive later."""

from __future__ import annotations

import pytest

from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.server.metrics.readiness import why_not_ready
from tests.sim.nodes.node import PORT
from tests.sim.shared_state.sharing import APP, FILE, Sharing, key_of, libraries_of, library, users_of

LOAD = ("FUNCTION", "LOAD", library("lib"))
POLICY = ("CLUSTER", "CONFIG-SET", "maxmemory-policy", "allkeys-lfu")


def has_all(node) -> bool:
    state = users_of(node), set(libraries_of(node)), node.server.config.maxmemory_policy
    return state == ({"app"}, {"lib"}, "allkeys-lfu")


@pytest.mark.smoke
@pytest.mark.parametrize("directives", [{}, {"appendonly": True}, {"requirepass": "pw", "masterauth": "pw"}])
def test_the_state_survives_a_power_failure_of_all_nodes(directives):
    cluster = Sharing(replicas=(1, 0, 0), **directives)
    cluster.ask_all(cluster.nodes[0], [APP, LOAD, POLICY])
    for node in cluster.nodes:
        node.kill(loses_power=True)
    for node in cluster.nodes:
        node.start()
    cluster.converge()
    assert all(map(has_all, cluster.nodes))


def test_a_node_that_has_missed_a_deletion_holds_the_login_until_it_knows():
    cluster = Sharing(cluster_require_full_coverage=False)
    node = cluster.nodes[0]
    cluster.ask(node, *APP)
    node.kill()
    cluster.ask(cluster.nodes[1], "ACL", "DELUSER", "app")
    cluster.isolate(node, port=PORT)
    node.start()
    client = cluster.connect(node)
    client.send(("AUTH", "app", "secret"))
    cluster.run(500)
    assert users_of(node) == {"app"} and not client.replies
    cluster.network.heal()
    cluster.run_until(lambda: client.replies, "it replies")
    assert str(client.replies[0]).startswith("WRONGPASS")


def test_only_the_own_password_in_its_place_lets_a_login_pass_the_hold():
    cluster = Sharing(requirepass="pw", masterauth="pw")
    node = cluster.nodes[0]
    node.kill()
    cluster.isolate(node, port=PORT)
    node.start()
    passing = [
        ("AUTH", "pw"),
        ("AUTH", "default", "pw"),
        ("HELLO", 2, "AUTH", "default", "pw", "SETNAME", "a"),
    ]
    held = [("AUTH", "pw", "a"), ("AUTH", "a", "b", "pw"), ("HELLO", 2, "AUTH", "a", "b", "SETNAME", "pw")]
    clients = {login: cluster.connect(node) for login in passing + held}
    for login, client in clients.items():
        client.send(login)
    cluster.run(500)
    assert [login for login, client in clients.items() if client.replies] == passing


@pytest.mark.parametrize("revoke", [("DELUSER", "app"), ("SETUSER", "app", "resetpass", ">new")])
def test_a_node_that_cannot_catch_up_serves_no_key_and_then_drops_outdated_logins(revoke):
    cluster = Sharing(cluster_require_full_coverage=False)
    node, key = cluster.nodes[0], key_of(cluster.nodes[0])
    cluster.ask(node, *APP)
    node.kill()
    cluster.ask(cluster.nodes[1], "ACL", *revoke)
    cluster.isolate(node, port=PORT)
    node.start()
    cluster.run(5000)
    client = cluster.connect(node)
    client.send(("AUTH", "app", "secret"), ("GET", key), ("KEYS", "*"), ("EVAL", "return 1", 0))
    cluster.run_until(lambda: len(client.replies) == 4, "it replies")
    assert all("has not caught up" in str(reply) for reply in client.replies[1:])
    assert why_not_ready(node.server) == "catching up with the shared state"
    assert "cluster_shared_state:catching-up" in cluster.ask(node, "CLUSTER", "INFO")
    assert any("No keys are served until a majority answers" in line for line in cluster.log)
    cluster.network.heal()
    cluster.converge()
    assert cluster.ask(node, "GET", key) is None and not client.socket.is_open


def test_a_new_node_drops_outdated_logins_although_it_knows_no_voter_yet():
    cluster = Sharing(replicas=(1, 0, 0), masteruser="default", masterauth="pw")
    replica, new = cluster.shards[0][1], cluster.add_node("10.0.9.0")
    cluster.ask(replica, "ACL", "SETUSER", "default", ">pw")
    cluster.network.cut([new.host], [shard[0].host for shard in cluster.shards], None)
    client = cluster.connect(new)
    cluster.ask(new, "CLUSTER", "MEET", *replica.address)
    cluster.run_until(lambda: not new.server.acl.default.is_open, "it has the password")
    cluster.run(100)
    assert not new.view.size and not client.socket.is_open


def test_an_old_snapshot_does_not_revive_a_library():
    cluster = Sharing(replicas=(0, 0, 0))
    node = cluster.nodes[0]
    cluster.ask_all(node, [LOAD, ("SAVE",), ("FUNCTION", "DELETE", "lib")])
    node.kill()
    node.start()
    assert cluster.refusal(node, "FCALL", "lib", 0) == "ERR Function not found"


def test_a_replica_that_takes_over_loads_what_its_primary_has_missed():
    cluster = Sharing(replicas=(1, 0, 0))
    primary, replica, other, _ = cluster.nodes
    primary.kill()
    cluster.ask(other, *LOAD)
    cluster.converge()
    assert cluster.ask(replica, "FCALL", "lib", 1, key_of(replica)) == 1


def test_a_node_that_starts_hears_a_working_node_even_if_the_voters_know_less():
    cluster = Sharing(replicas=(1, 0, 0))
    first, replica, second, third = cluster.nodes
    cluster.ask(first, *APP)
    third.kill()
    cluster.ask(first, "ACL", "DELUSER", "app")
    for node in first, second:
        node.kill()
        del node.storage.files[FILE]
    cluster.isolate(replica, port=PORT)
    for node in first, second, third:
        node.start()
    cluster.run(300)
    assert not third.server.shared_state.has_caught_up
    cluster.network.heal()
    cluster.run_until(lambda: third.server.shared_state.has_caught_up, "it catches up", every_ms=1)
    assert not users_of(third)


def test_a_new_node_gets_everything_and_cannot_impose_what_it_was_told_before():
    cluster = Sharing()
    cluster.ask_all(cluster.nodes[0], [APP, LOAD, POLICY])
    new = cluster.add_node("10.0.9.0")
    for _ in range(5):
        cluster.ask_all(new, [("ACL", "SETUSER", "app", "nopass"), ("ACL", "SETUSER", "own")])
    assert new.cluster.machine.settings.awaits_shared_state
    cluster.join(new)
    cluster.run_until(cluster.has_caught_up, "it catches up")
    assert not new.cluster.machine.settings.awaits_shared_state
    assert cluster.refusal(new, "AUTH", "app", "wrong").startswith("WRONGPASS")
    assert set(libraries_of(new)) == {"lib"} and new.server.config.maxmemory_policy == "allkeys-lfu"
    cluster.run(3000)
    assert users_of(cluster.nodes[0]) == {"app"}


def test_a_new_node_that_takes_over_does_not_load_what_it_was_told_before():
    cluster = Sharing()
    primary, new = cluster.nodes[0], cluster.add_node("10.0.9.0")
    cluster.ask(new, *LOAD)
    cluster.join(new)
    cluster.ask(new, "CLUSTER", "REPLICATE", primary.id)
    cluster.converge()
    cluster.ask(new, "CLUSTER", "FAILOVER")
    cluster.run(3000)
    assert new.view.myself.is_primary and not any(map(libraries_of, cluster.nodes))


def test_what_an_initial_primary_was_told_before_it_had_slots_is_shared():
    cluster = Sharing(replicas=(0,))
    (first,) = cluster.nodes
    cluster.ask(first, "CLUSTER", "RESET", "HARD")
    assert cluster.ask_all(first, [APP, LOAD, POLICY]) == ["OK", "lib", "OK"]
    first.kill()
    first.start()
    cluster.ask(first, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    cluster.join(second := cluster.add_node("10.0.9.0"))
    cluster.converge()
    assert has_all(second)


@pytest.mark.parametrize("how", ["reset", "lost nodes.conf"])
def test_a_node_does_not_take_its_entries_to_another_cluster(how):
    cluster = Sharing()
    cluster.ask(cluster.nodes[0], *APP)
    stranger = cluster.add_node("10.0.9.0")
    cluster.ask(stranger, "CLUSTER", "ADDSLOTS", 0)
    for _ in range(5):
        cluster.ask(stranger, "ACL", "DELUSER", "app")
    if how == "reset":
        cluster.ask(stranger, "CLUSTER", "RESET")
    else:
        stranger.kill()
        stranger.storage.erase(keep=[FILE])
        stranger.start()
    cluster.join(stranger)
    cluster.converge()
    assert users_of(stranger) == {"app"}


def test_the_former_peers_of_a_node_that_was_reset_give_it_no_entries():
    cluster = Sharing(replicas=(1, 0, 0))
    cluster.ask(former := cluster.nodes[1], "CLUSTER", "RESET")
    cluster.ask(cluster.nodes[0], *APP)
    cluster.run(3000)
    assert not users_of(former)


def test_a_damaged_file_stops_the_start_and_can_be_deleted():
    cluster = Sharing()
    node = cluster.nodes[0]
    cluster.ask_all(node, [APP, LOAD, POLICY])
    node.kill()
    node.storage.files[FILE].data[-5] ^= 1
    with pytest.raises(LoadingFailed, match=f"Cannot read {FILE}: it is damaged.*Delete it"):
        node.start()
    node.kill()
    del node.storage.files[FILE]
    node.start()
    cluster.converge()
    assert has_all(node)


def test_turning_it_on_merges_nothing_and_interrupts_nothing():
    cluster = Sharing(cluster_shared_state=False)
    first, second, third = cluster.nodes
    cluster.ask_all(first, [("ACL", "SETUSER", "old"), LOAD])
    turn_on = ("CONFIG", "SET", "cluster-shared-state", "yes")
    assert cluster.ask_all(first, [turn_on, ("GET", key_of(first))]) == ["OK", None]
    assert "10.0.1.0:6379 does not have cluster-shared-state yes" in cluster.refusal(first, *APP)
    cluster.ask(second, *turn_on)
    cluster.ask(first, *APP)
    assert [users_of(node) for node in cluster.nodes] == [{"old", "app"}, {"app"}, set()]
    cluster.ask(third, *turn_on)
    cluster.run(3000)
    assert users_of(third) == {"app"} and not libraries_of(third)
    cluster.ask_all(first, [("ACL", "SETUSER", "old"), ("FUNCTION", "LOAD", "REPLACE", library("lib"))])
    assert cluster.is_equal()


def test_a_node_that_restarts_among_nodes_without_the_directive_serves():
    cluster = Sharing()
    for node in cluster.nodes[1:]:
        cluster.ask(node, "CONFIG", "SET", "cluster-shared-state", "no")
    cluster.nodes[0].kill()
    cluster.nodes[0].start()
    cluster.run_until(lambda: cluster.is_settled() and cluster.has_caught_up(), "it serves")
    assert cluster.ask(cluster.nodes[0], "GET", key_of(cluster.nodes[0])) is None


def test_turning_it_off_answers_a_waiting_change():
    cluster = Sharing(cluster_node_timeout=15_000)
    cluster.isolate(node := cluster.nodes[0], port=PORT)
    client = cluster.connect(node)
    client.send(APP)
    cluster.run(100)
    cluster.ask(node, "CONFIG", "SET", "cluster-shared-state", "no")
    cluster.run(100)
    assert str(client.replies[0]).startswith("CLUSTERDOWN Nothing was changed")
