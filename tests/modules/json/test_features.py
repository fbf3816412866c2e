"""JSON with the other features of a node."""

from __future__ import annotations

import json
import sys

import pytest

from shoal.node.modules.json.filters import _compiled
from shoal.node.resp.writer import encode_command
from shoal.node.server.state.context import NodeStopped
from shoal.type_kit.nodes import Node
from tests.differential.twin import Ours
from tests.modules.harness import ask, replies
from tests.processes.durable.shards import CLUSTER, DURABLE, create, wait_until_ok
from tests.processes.migration import atomic
from tests.processes.nodes import running_cluster, running_nodes, wait_for_replica, wait_until

DOCUMENT = '{"a":[1,2],"b":true,"n":1,"s":"x"}'
WRITES = {
    "SET": ("$.n", 2), "MSET": ("$.n", 3), "MERGE": ("$", '{"m":1}'), "NUMINCRBY": ("$.n", 1),
    "NUMMULTBY": ("$.n", 2), "NUMPOWBY": ("$.n", 2), "TOGGLE": ("$.b",), "STRAPPEND": ("$.s", '"y"'),
    "ARRAPPEND": ("$.a", 3), "ARRINSERT": ("$.a", 0, 0), "ARRPOP": ("$.a",), "ARRTRIM": ("$.a", 1, 1),
    "CLEAR": ("$.a",), "DEL": ("$.m",),
}  # fmt: skip


def test_each_write_keeps_the_expiry_notifies_and_aborts_a_watching_transaction():
    server = Ours(notify_keyspace_events="Kd")
    listener = server.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
    replies(server, [("JSON.SET", "k", "$", DOCUMENT), ("EXPIRE", "k", 1000)])
    server.server.receive(listener, encode_command([b"SUBSCRIBE", b"__keyspace@0__:k"]))
    for name, arguments in [*WRITES.items(), ("SET", ("$", 1)), ("SET", (".", json.dumps([0] * 999)))]:
        listener.out.clear()
        missing = (f"JSON.{name}", "k", "$.no.such", *arguments[1:])
        assert replies(server, [("WATCH", "k"), missing, ("MULTI",), ("EXEC",)])[-1] == (b"*", [])
        write = (f"JSON.{name}", "k", *arguments)
        assert replies(server, [("WATCH", "k"), write, ("MULTI",), ("EXEC",)])[-1] == (b"*", None)
        assert b"".join(listener.out).split()[6:] == [f"json.{name.lower()}".encode()]
        assert ask(server, "TTL", "k") > 0


def test_a_category_and_key_patterns_limit_a_user():
    server = Ours()
    replies(server, [("ACL", "SETUSER", "ada", "on", "nopass", "~a", "%R~b", "+@json"), ("AUTH", "ada", "")])
    assert ask(server, "JSON.SET", "a", "$", 1) == b"OK"
    assert ask(server, "JSON.MGET", "a", "b", "$") == [b"[1]", None]
    assert len(ask(server, "JSON.DEBUG", "HELP")) == 2
    for command in ("JSON.MGET a c $", "JSON.MSET a $ 1 b $ 1", "JSON.DEBUG MEMORY c", "JSON.DEL b", "GET a"):
        assert str(ask(server, *command.split())).startswith("NOPERM")


@pytest.mark.slow
def test_a_full_node_refuses_growth_until_it_may_evict():
    server, text = Ours(maxmemory=2 << 20), json.dumps(["x" * 100] * 1000)
    assert replies(server, [("JSON.SET", key, "$", text) for key in range(30)])[-1][1].startswith(b"OOM")
    assert str(ask(server, "JSON.ARRAPPEND", 0, "$", 1)).startswith("OOM")
    assert ask(server, "JSON.CLEAR", 0) == ask(server, "JSON.DEL", 1, "$[0]") == 1
    assert ask(server, "JSON.ARRAPPEND", 0, "$", 1) == [1]
    ask(server, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert set(replies(server, [("JSON.SET", key, "$", text) for key in range(60)])) == {(b"+", b"OK")}
    assert 10 < ask(server, "DBSIZE") < 25


def test_without_re2_a_pattern_is_refused_and_a_replica_stops(monkeypatch):
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    primary("JSON.SET", "k", "$", '["ab","cd"]')
    catch_up()
    assert primary("JSON.DEL", "k", "$[?(@=~'a.')]") == 1
    _compiled.cache_clear()
    monkeypatch.setitem(sys.modules, "re2", None)
    server = Ours()
    ask(server, "JSON.SET", "k", "$", '["ab"]')
    assert "google-re2" in str(ask(server, "JSON.DEL", "k", "$[?(@=~'a.')]"))
    assert ask(server, "JSON.GET", "k") == b'["ab"]'
    with pytest.raises(NodeStopped, match="google-re2"):
        catch_up()


@pytest.mark.parametrize("pattern", ["y" * 5000 + "|x", "y{1001}|x", "(?x) x"], ids=["long", "count", "flag"])
def test_a_pattern_that_only_redis_can_compile_is_refused_but_an_earlier_aof_loads(pattern):
    delete = ["JSON.DEL", "k", f"$[?(@=~'{pattern}' || @==1)]"]
    server = Ours()
    ask(server, "JSON.SET", "k", "$", '["x",1]')
    assert "ERR the regular expression is" in str(ask(server, *delete))
    assert ask(server, "JSON.GET", "k", "$[?(@=~'(x' || @==1)]") == b"[1]"
    node = Node(1)
    node.load_aof(
        encode_command(b'JSON.SET k $ ["x",1]'.split()) + encode_command([*map(str.encode, delete)])
    )
    assert node("JSON.GET", "k") == b'["x"]'


def test_a_replica_gets_the_effects_of_scripts_transactions_and_newer_options():
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    catch_up()
    primary.start_aof()
    script = "redis.call('JSON.SET', KEYS[1], '$', ARGV[1]) return redis.call('JSON.GET', KEYS[1], '$.a')"
    assert primary("EVAL", script, 1, "k", DOCUMENT) == b"[[1,2]]"
    for command in (["MULTI"], *([f"JSON.{name}", "k", *rest] for name, rest in WRITES.items()), ["EXEC"]):
        primary(*command)
    primary("JSON.SET", "v", "$", "[0.123456789,2]", "FPHA", "BF16")
    assert primary("JSON.ARRPOP", "v", "FORMAT", "EXPAND", "$") == [2.0]
    primary("JSON.MSET", "k", "$.new", '{"a":1}', "k", "$.new.a", "[" * 127 + "]" * 127)
    catch_up()
    assert replica("JSON.MGET", "k", "v", ".") == [
        b'{"a":[],"b":false,"n":64,"s":"xy","new":{"a":1}}',
        b"[0.1235]",
    ]
    assert replica("DEBUG", "DIGEST") == primary("DEBUG", "DIGEST")
    assert not {b"FPHA", b"FORMAT"} & set(primary.take_aof().split())


def test_a_replica_pops_from_a_member_that_has_the_name_of_the_option():
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    primary("JSON.SET", "k", "$", '{"format":[1,2]}')
    catch_up()
    assert primary("JSON.ARRPOP", "k", "FORMAT", "STRINGS", "format", 0) == b"1"
    catch_up()
    assert replica("JSON.GET", "k") == b'{"format":[2]}'


def fill(node, number):
    rows = [{"id": each, "name": "x" * 50} for each in range(20_000)]
    node.ask("JSON.SET", "{tag}large", "$", json.dumps({"rows": rows}), "NX")
    node.ask("JSON.ARRINSERT", "{tag}large", "$.rows", 500, number)
    node.ask("JSON.MSET", f"{{tag}}{number}", "$", DOCUMENT, "{tag}large", "$.last", number)


@pytest.mark.processes
def test_durable_documents_survive_a_failover_and_a_restart(tmp_path):
    with running_nodes(tmp_path, 2, *CLUSTER, *DURABLE, "--appendonly", "yes") as nodes:
        create(nodes)
        wait_until_ok(nodes)
        primary, replica = nodes
        fill(primary, 1)
        replica.ask("CLUSTER", "FAILOVER")
        wait_until(lambda: primary.ask("ROLE")[0] == "slave", "the replica takes over")
        wait_until_ok(nodes)
        fill(replica, 2)
        primary.kill()
        primary.start()
        wait_until_ok(nodes)
        assert replica.ask("JSON.GET", "{tag}large", "$.rows[500,501]") == "[2,1]"
        assert primary.ask("DEBUG", "DIGEST") == replica.ask("DEBUG", "DIGEST")


@pytest.mark.processes
def test_documents_move_with_their_slot(tmp_path):
    with running_cluster(tmp_path, 2, 1) as nodes:
        slot = nodes[0].ask("CLUSTER", "KEYSLOT", "tag")
        source, target = nodes[1::-1] if slot >= 8192 else nodes[:2]
        fill(source, 1)
        digest = source.ask("DEBUG", "DIGEST")
        atomic.start(source, target, slot, slot)
        assert atomic.finish(source, target)["state"] == "success"
        wait_for_replica(target.port)
        assert [node.ask("DEBUG", "DIGEST") for node in nodes].count(digest) == 2
        assert target.ask("JSON.MGET", "{tag}1", "{tag}large", "$.last") == ["[]", "[1]"]
