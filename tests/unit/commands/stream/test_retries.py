"""Idempotent producers and released entries: their expiry, their memory, and the ways to another node."""

from __future__ import annotations

import re
import tracemalloc
from types import SimpleNamespace

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.type_kit.nodes import Node, rest_of
from tests.modules.harness import DOCS, run_example
from tests.unit.server.client import World


def add(node, message, *options, producer="p", key="s"):
    return node("XADD", key, "IDMP", producer, message, *options, "*", "f", "v")


def info(node, key="s"):
    check_dataset(node.keyspace)
    found = node("XINFO", "STREAM", key, "FULL", "COUNT", 0)
    for group in found[b"groups"]:
        group[b"consumers"] = [consumer[b"name"] for consumer in group[b"consumers"]]
    return {name: value for name, value in found.items() if not name.startswith(b"radix")}


def fill(node, count):
    node("CONFIG", "SET", "stream-idmp-maxsize", 7000)
    ids = [add(node, number, "MAXLEN", count - 1) for number in range(count)]
    add(node, 1)
    node("XGROUP", "CREATE", "s", "g", "$")
    node("XNACK", "s", "g", "FATAL", "IDS", 4, ids[3], ids[1], ids[4], ids[2], "FORCE")
    node("XDEL", "s", ids[4])
    node("XCLAIM", "s", "g", "ann", 0, ids[4])
    return ids


def pass_time(node, milliseconds):
    node.server.begin_turn(node.keyspace.now_ms + milliseconds)


def test_the_examples_of_the_manual():
    run_example("reference/streams.md")
    (code,) = re.findall(r"```python\n(.*?)```", (DOCS / "reference/streams.md").read_text(), re.DOTALL)
    exec(code, {"client": SimpleNamespace(execute_command=Node(1))})


WAYS = {
    "snapshot": lambda old, new: new.load_snapshot(rest_of(old.start_snapshot())),
    "aof": lambda old, new: new.load_aof(old.take_aof()),
    "rewritten aof": lambda old, new: new.load_aof(rest_of(old.start_snapshot(as_commands=True))),
    "restore": lambda old, new: new("RESTORE", "s", 0, old("DUMP", "s")),
    "export": lambda old, new: new.load_export(rest_of(old.start_export())),
    "failover": lambda old, new: (new.follow(old)(), new("REPLICAOF", "NO", "ONE")),
}


@pytest.mark.slow
@pytest.mark.parametrize("count", [5, 1200])
@pytest.mark.parametrize("way", WAYS)
def test_the_state_reaches_a_node_with_other_directives(way, count):
    old, new = Node(1), Node(2)
    old.start_aof()
    new("CONFIG", "SET", "stream-idmp-maxsize", 1)
    ids = fill(old, count)
    WAYS[way](old, new)
    assert info(new) == info(old)
    assert [add(new, 0), add(new, count - 1)] == [ids[0], ids[-1]]
    claimed = new("XREADGROUP", "GROUP", "g", "bob", "CLAIM", 60_000, "STREAMS", "s", ">")[b"s"]
    assert [entry[0] for entry in claimed] == [ids[3], ids[1], ids[2]]


@pytest.mark.slow
def test_a_snapshot_and_a_copy_keep_the_state_of_their_moment():
    node, loaded = Node(1), Node(2)
    fill(node, 1200)
    node("COPY", "s", "copy")
    expected, snapshot = info(node), node.start_snapshot()
    start = snapshot.step(1000)
    add(node, "later")
    node("XAUTOCLAIM", "s", "g", "ann", 0, 0)
    assert info(node, "copy") == expected
    pass_time(node, 100_000)
    loaded.load_snapshot(start + rest_of(snapshot))
    assert info(loaded) == info(loaded, "copy") == expected


def test_a_message_expires_on_time_and_a_replica_with_a_slow_clock_follows():
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    catch_up()
    primary("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    primary("CONFIG", "SET", "stream-idmp-duration", 5)
    first = add(primary, "m")
    pass_time(primary, 4999)
    assert add(primary, "m") == first
    pass_time(primary, 1)
    second = add(primary, "m")
    catch_up()
    replica("REPLICAOF", "NO", "ONE")
    assert add(replica, "m") == second != first
    assert replica("XLEN", "s") == 2


def test_a_duplicate_from_redis_adds_nothing_even_if_its_message_is_forgotten():
    node = Node(1)
    node.load_aof(encode_commands([b"XADD s 1 f v".split(), b"XADD s IDMP p m * f v".split()]))
    assert node("XLEN", "s") == 1


@pytest.mark.slow
@pytest.mark.parametrize("producers", [20, 1000])
def test_messages_are_counted_and_freed_in_steps_even_after_a_rename(producers):
    node = Node(1)
    add(node, "first", "MAXLEN", 0, key="old")
    before = node.keyspace.data_bytes
    tracemalloc.start()
    for number in range(1000):
        add(node, number, "MAXLEN", 0, producer=f"p{number % producers}", key="old")
    used = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert node.keyspace.data_bytes - before == pytest.approx(used, rel=0.3)
    node("RENAME", "old", "s")
    node.turn()
    pass_time(node, 100_000)
    assert 0 < info(node)[b"iids-tracked"] < 1000
    for _ in range(20):
        node.turn()
    assert info(node)[b"pids-tracked"] == 0
    assert node.keyspace.data_bytes < before


def test_only_a_stream_with_such_state_needs_the_form_of_redis_8_8():
    def forms():
        payload = node("DUMP", "s")
        return payload[0], payload[-10], rest_of(node.start_snapshot())[:9]

    node, old, new = Node(1), (19, 10, b"REDIS0010"), (27, 14, b"REDIS0014")
    node("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    assert forms() == old
    entry_id = add(node, "m")
    assert forms() == new
    pass_time(node, 100_000)
    node("XREADGROUP", "GROUP", "g", "ann", "STREAMS", "s", ">")
    assert forms() == old
    node("XNACK", "s", "g", "FAIL", "IDS", 1, entry_id)
    pass_time(node, 100_000)
    assert forms() == new
    node("XACK", "s", "g", entry_id)
    assert forms() == old


def test_a_release_wakes_a_reader_that_claims_even_on_a_full_node():
    world = World()
    ann, bob = world.client(), world.client()
    entry_id = add(ann, "m")
    ann("XGROUP", "CREATE", "s", "g", 0)
    ann("XREADGROUP", "GROUP", "g", "ann", "STREAMS", "s", ">")
    bob.send(encode_command(b"XREADGROUP GROUP g bob BLOCK 0 CLAIM 60000 STREAMS s >".split()))
    ann("CONFIG", "SET", "maxmemory", 1)
    assert add(ann, "other").startswith("OOM")
    assert ann("XNACK", "s", "g", "SILENT", "IDS", 1, entry_id) == 1
    assert bob.received() == [[["s", [[entry_id, ["f", "v"], world.server.keyspace.now_ms, 0]]]]]


def test_a_script_of_a_limited_user_in_a_transaction_adds_once():
    node, loaded = Node(1), Node(2)
    node.start_aof()
    node("ACL", "SETUSER", "default", "-xidmprecord", "-xcfgset")
    node("MULTI")
    for value in "abb":
        node("EVAL", "return redis.call('XADD', KEYS[1], 'IDMPAUTO', 'p', '*', 'f', ARGV[1])", 1, "s", value)
    first, second, third = node("EXEC")
    assert first != second == third
    loaded.load_aof(node.take_aof())
    assert info(loaded) == info(node)


def test_the_directives_apply_from_the_start():
    client = World(stream_idmp_maxsize=1).client()
    assert len({add(client, message) for message in "abba"}) == 3
