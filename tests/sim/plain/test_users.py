"""Logins and permissions through the plain port."""

import pytest

from tests.sim.plain.plain_cluster import A, B, C, PlainCluster

WRITE_B = "return redis.call('set', '{a}secret', 1)"


@pytest.fixture
def cluster():
    cluster = PlainCluster()
    rules = ("on", ">password", f"~{A}", f"~{C}", "+get", "+set", "+mget", "+eval", "+multi", "+exec")
    cluster.ask(cluster.entry, "ACL", "SETUSER", "app", *rules)
    return cluster


def logged_in(cluster):
    client = cluster.plain()
    assert client("AUTH", "app", "password") == "OK"
    return client


def test_the_rules_of_the_entry_apply_even_inside_a_script_on_the_owner(cluster):
    client = logged_in(cluster)
    assert client.pipeline(f"SET {A} 1", f"MGET {A} {C}") == ["OK", ["1", None]]
    assert client("MGET", A, B).startswith("NOPERM")
    assert "ACL failure in script" in client("EVAL", WRITE_B, 1, A)
    assert len(cluster.ask(cluster.entry, "ACL", "LOG")) == 1


def test_a_change_of_the_user_applies_to_the_next_command(cluster):
    client = logged_in(cluster)
    assert "ACL failure" in client("EVAL", WRITE_B, 1, A)
    cluster.ask(cluster.entry, "ACL", "SETUSER", "app", "~{a}secret", "-get")
    assert client("EVAL", WRITE_B, 1, A) == "OK"
    assert client("GET", A).startswith("NOPERM")
    cluster.ask(cluster.entry, "ACL", "DELUSER", "app")
    cluster.run(20)
    assert not client.is_open


def protect(cluster, *rules):
    for node in cluster.nodes:
        cluster.ask(node, "ACL", "SETUSER", "nodes", "on", ">between", *rules)
        cluster.ask(
            node, "CONFIG", "SET", "masteruser", "nodes", "masterauth", "between", "requirepass", "pw"
        )


def test_a_client_must_log_in_although_the_link_has(cluster):
    protect(cluster, "+@all", "~*", "&*")
    known, stranger = cluster.plain(), cluster.plain()
    assert known.pipeline("AUTH pw", f"SET {A} 1") == ["OK", "OK"]
    assert stranger("GET", A) == "NOAUTH Authentication required."
    assert known.pipeline("RESET", f"GET {A}")[1] == "NOAUTH Authentication required."


def test_a_link_gives_the_nodes_user_no_permission_that_it_lacks(cluster):
    protect(cluster, "+psync", "+replconf", "+ping")
    reply = cluster.plain().pipeline("AUTH pw", f"SET {A} 1")[1]
    assert reply.startswith(f"ERR {cluster.owner(A).host}:6379 refuses this node's masteruser")
    assert not len(cluster.owner(A).server.keyspace)


def test_a_client_cannot_send_the_commands_of_a_link(cluster):
    client = cluster.plain()
    assert "not available" in client("PLAIN-LINK", cluster.owner(B).id, 1, 2, "TOUCH", "default")
    assert "unknown command" in client("PLAIN-FENCE")
