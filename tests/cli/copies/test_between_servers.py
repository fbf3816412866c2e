"""`shoal import` and `shoal compare` between Redis, Valkey and Shoal."""

from __future__ import annotations

import os
from contextlib import ExitStack
from itertools import permutations

import pytest

from shoal.cli.commands import import_keys
from shoal.cli.transfer import clock, dataset, verifier
from shoal.cli.transfer.comparison import Comparison
from shoal.cli.values import chunks, comparison
from tests.cli.conftest import shoal
from tests.processes.nodes import Node, running_cluster, running_node
from tests.support.peers import REDIS7_SERVER, STACK88_SERVER, VALKEY9_SERVER, needs

PEERS = {"redis": STACK88_SERVER, "valkey": VALKEY9_SERVER, "redis7": REDIS7_SERVER}
pytestmark = [pytest.mark.processes, needs(*PEERS.values())]

JUNK_IN_NEW_MEMORY = "JE_MALLOC_CONF=junk:alloc"
"""A byte that a server saves without initializing it is then always junk, and not only now and then."""
FAR_MS = 4_000_000_000_000
MANY = " ".join(f"{number} m{number}" for number in range(600))
TWO_ENCODINGS = "x" * 16378
"""Servers disagree about how a listpack ends an element of this size."""
CORE = {
    "string": f"SET @ {'ab' * 2000}",
    "number": "SET @ 1815",
    "expiring": f"SET @ v PXAT {FAR_MS}",
    "list": f"RPUSH @ 1 b {TWO_ENCODINGS} c",
    "integers": "SADD @ 3 1 2",
    "set": "SADD @ c a b",
    "long set": f"SADD @ {MANY}",
    "hash": "HSET @ b 2 a 1",
    "long hash": f"HSET @ {MANY}",
    "zset": "ZADD @ 0.1 a 1e300 b -inf c",
    "long zset": f"ZADD @ {MANY}",
    "stream": f"XADD @ 1-1 f {TWO_ENCODINGS}; XADD @ 2-1 f v; XADD @ 3-1 f v; XGROUP CREATE @ g 0; "
    "XREADGROUP GROUP g reader COUNT 2 STREAMS @ >",
    "fields": f"HSET @ a 1 b 2; HPEXPIREAT @ {FAR_MS} FIELDS 1 a",
    "long fields": f"HSET @ {MANY}; HPEXPIREAT @ {FAR_MS} FIELDS 1 7",
}
NEWER = {
    "array": f"ARSET @ 5 {MANY}",
    "retries": "XADD @ IDMP producer message * f v",
    "json": 'JSON.SET @ $ {"a":[1,2.5],"b":true}',
    "series": "TS.CREATE @ LABELS room hall; " + "; ".join(f"TS.ADD @ {time} 0.1" for time in range(1, 12)),
    "bloom": "BF.ADD @ a",
    "cuckoo": "CF.ADD @ a",
    "sketch": "CMS.INITBYDIM @ 20 2; CMS.INCRBY @ a 1",
    "top": "TOPK.RESERVE @ 2; TOPK.ADD @ a",
    "digest": "TDIGEST.CREATE @; TDIGEST.ADD @ 1 2",
    "vectors": "VADD @ VALUES 2 1 0.3 a; VADD @ VALUES 2 0.7 1 b",
}
VALUES = CORE | NEWER
CHANGES = [
    *((name, "DEL @", "only_in_a") for name in VALUES),
    *((name, f"PEXPIREAT @ {FAR_MS + 5000}", "ttl") for name in VALUES),
    *((name, "DEL @; LPUSH @ a", "type") for name in ("string", "set", "hash", "zset", "stream", "json")),
    ("expiring", "PERSIST @", "ttl"),
    *(
        (name, change, "value")
        for name, changes in {
            "string": ["SETRANGE @ 3999 c", "APPEND @ a"],
            "number": ["SET @ 01815"],
            "list": ["LMOVE @ @ LEFT RIGHT", "LSET @ 3 C"],
            "integers": ["SADD @ 4"],
            "set": ["SREM @ a; SADD @ A"],
            "long set": ["SREM @ m599"],
            "hash": ["HSET @ a 2 b 1", "HEXPIRE @ 9000 FIELDS 1 a"],
            "long hash": ["HSET @ 599 x"],
            "zset": ["ZADD @ 0.10000000000000002 a"],
            "long zset": ["ZINCRBY @ 0.5 m599"],
            "stream": [
                *("XDEL @ 3-1", "XSETID @ 9-9", "XACK @ g 2-1", "XGROUP CREATE @ h 0"),
                *("XGROUP SETID @ g 3-1", "XGROUP CREATECONSUMER @ g idle", "XCLAIM @ g reader 0 1-1"),
            ],
            "fields": ["HPERSIST @ FIELDS 1 a"],
            "long fields": ["HEXPIRE @ 9000 FIELDS 1 7"],
            "array": ["ARSET @ 1204 x", "ARSEEK @ 3"],
            "json": ["JSON.SET @ $.b 1"],
            "series": ["TS.ADD @ 11 2 ON_DUPLICATE LAST", "TS.ALTER @ LABELS room attic"],
            "bloom": ["BF.ADD @ b"],
            "cuckoo": ["CF.ADD @ b"],
            "sketch": ["CMS.INCRBY @ a 1"],
            "top": ["TOPK.ADD @ b"],
            "digest": ["TDIGEST.ADD @ 3"],
            "vectors": ['VSETATTR @ b {"a":1}', "VREM @ b; VADD @ VALUES 2 1 1 b", "VREM @ a"],
        }.items()
        for change in changes
    ),
]


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    home = tmp_path_factory.mktemp("servers")
    with ExitStack() as stack:
        servers = {"shoal": stack.enter_context(running_node(home / "shoal", "--save", "3600 1"))}
        for name, program in PEERS.items():
            # These check each listpack that they get, and so refuse one that could crash them.
            command = ("env", JUNK_IN_NEW_MEMORY, str(program))
            strict = running_node(
                home / name, "--sanitize-dump-payload", "yes", "--save", "3600 1", command=command
            )
            servers[name] = stack.enter_context(strict)
        yield servers


@pytest.fixture
def servers(started, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(verifier, "_RECHECK_PAUSES_SECONDS", (0, 0, 0))
    for node in started.values():
        node.ask("FLUSHALL")
    return started


@pytest.fixture
def configure():
    """Changes a directive until the end of the test."""
    with ExitStack() as stack:

        def change(node, name, value):
            stack.callback(node.ask, "CONFIG", "SET", *node.ask("CONFIG", "GET", name))
            node.ask("CONFIG", "SET", name, value)

        yield change


def write(node: Node, scripts: dict[str, str]) -> None:
    for key, script in scripts.items():
        for command in script.split("; "):
            node.ask(*(key if word == "@" else word for word in command.split()))


def copy(source: Node, target: Node, *options: str):
    return shoal("import", target.address, "--from", source.address, *options)


def move(source: Node, target: Node, *options: str):
    return shoal("cli", "--cluster", "import", target.address, "--cluster-from", source.address, *options)


def differences(a: Node, b: Node, *options: str) -> dict[str, str]:
    done = shoal("compare", a.address, b.address, "--json", *options)
    listed = done.document["differences"]
    assert (done.status, done.document["different_keys"]) == (1 if listed else 0, len(listed))
    return {each["key"]: each["kind"] for each in listed}


def read_in_chunks(monkeypatch) -> None:
    monkeypatch.setattr(dataset, "_BATCH_BYTES", 2000)
    monkeypatch.setattr(dataset, "_LARGE_BYTES", 2000)
    monkeypatch.setattr(comparison, "PIPELINE_BYTES", 2000)
    monkeypatch.setattr(chunks, "_CHUNK_BYTES", 1500)


# --- import --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("names", list(permutations(["redis", "valkey", "shoal"], 2)), ids="-to-".join)
def test_all_core_types_go_between_any_two_servers(servers, names):
    source, target = map(servers.get, names)
    write(source, CORE)
    assert copy(source, target).lines[-1] == f"[OK] Imported {len(CORE)} keys."
    assert differences(source, target) == {}
    assert target.ask("PEXPIRETIME", "expiring") == FAR_MS
    assert target.ask("HPEXPIRETIME", "fields", "FIELDS", 2, "a", "b") == [FAR_MS, -1]
    assert target.ask("XPENDING", "stream", "g") == [2, "1-1", "2-1", [["reader", "2"]]]
    assert target.ask("XREVRANGE", "stream", "+", "-")[-1] == ["1-1", ["f", TWO_ENCODINGS]]


@pytest.mark.parametrize(("name", "lacking"), [("valkey", []), ("redis7", ["fields", "long fields"])])
def test_what_a_target_cannot_hold_is_named_and_stays_on_the_source(servers, name, lacking):
    source, target = servers["redis"], servers[name]
    write(source, VALUES)
    done = move(source, target, "--json")
    assert done.status == 1
    assert done.document["unsupported"] == sorted(source.ask("KEYS", "*")) == sorted([*NEWER, *lacking])
    assert "The target cannot hold array, which is an array" in done.document["errors"]
    assert target.ask("DBSIZE") == done.document["imported_keys"] == len(CORE) - len(lacking)


def test_a_restore_converts_and_names_the_same_keys(servers, tmp_path):
    source, target = servers["shoal"], servers["valkey"]
    write(source, CORE | {"array": NEWER["array"]})
    assert shoal("backup", source.address, tmp_path / "backup").status == 0
    done = shoal("restore", target.address, tmp_path / "backup", "--json")
    assert (done.status, done.document["unsupported"]) == (1, ["array"])
    assert differences(source, target) == {"array": "only_in_a"}


@pytest.mark.parametrize("limit", ["proto-max-bulk-len", "client-query-buffer-limit"])
@pytest.mark.parametrize("size", [2_500_000, 5_000_000], ids=["dumped", "in chunks"])
def test_a_value_above_a_limit_of_the_target_fails_with_both_names(servers, configure, limit, size):
    source, target = servers["redis"], servers["shoal"]
    source.ask("RPUSH", "photos", os.urandom(size))
    configure(target, limit, "1mb")
    done = copy(source, target)
    assert (done.status, "refuses photos" in done.err, limit in done.err) == (1, True, True)


@pytest.mark.parametrize("rules", ["+@all", "+info +restore"])
def test_strings_of_every_encoding_arrive_with_or_without_set(servers, rules):
    source, target = servers["redis"], servers["shoal"]
    values = [os.urandom(size) for size in (0, 1, 63, 64, 65, 1024, 1025, 16384)]
    values += [0, -1, 127, 128, -32769, 2**31 - 1, 2**31, "007", "a\r\nb", "a" * 30]
    for number, value in enumerate(values):
        source.ask("SET", number, value)
    target.ask("ACL", "SETUSER", "writer", "reset", "on", ">secret", "~*", *rules.split())
    assert copy(source, target, "--user", "writer", "-a", "secret").status == 0
    keys = list(map(str, range(len(values))))
    assert (target.ask("MGET", *keys), differences(source, target)) == (source.ask("MGET", *keys), {})
    for key in keys:
        target.ask("APPEND", key, "0")
    assert differences(source, target) == dict.fromkeys(keys, "value")


def test_a_string_that_only_the_target_compresses_is_updated(servers, configure, monkeypatch):
    async def write_and_delete(*arguments):
        source.ask("SET", "key", "new")
        await delete_copied(*arguments)

    source, target = servers["redis"], servers["valkey"]
    configure(source, "rdbcompression", "no")
    source.ask("SET", "key", "a" * 100)
    delete_copied = import_keys.delete_from_source
    monkeypatch.setattr(import_keys, "delete_from_source", write_and_delete)
    assert move(source, target).status == 0
    assert (source.ask("DBSIZE"), target.ask("GET", "key")) == (0, "new")


@pytest.mark.parametrize("names", [("redis", "shoal"), ("shoal", "valkey")], ids="-to-".join)
def test_counters_that_change_during_a_move_are_updated(servers, monkeypatch, names):
    async def write_and_delete(*arguments):
        for key in (*numbers, "both"):
            source.ask("INCR", key)
        target.ask("SET", "both", "07")
        await delete_copied(*arguments)

    source, target = map(servers.get, names)
    numbers = [0, -128, 128, -32769, 2**31 - 1, 2**31]
    write(source, {str(number): f"SET @ {number} EX 9000" for number in numbers} | {"both": "SET @ 7"})
    delete_copied = import_keys.delete_from_source
    monkeypatch.setattr(import_keys, "delete_from_source", write_and_delete)
    done = move(source, target, "--json")
    assert done.document["conflicts"] == source.ask("KEYS", "*") == ["both"]
    assert target.ask("MGET", *numbers) == [str(number + 1) for number in numbers]


def test_all_conflicts_are_counted_and_only_json_names_all(servers):
    source, target = servers["redis"], servers["valkey"]
    keys = sorted(map(str, range(25)))
    for node in (source, target):
        write(node, dict.fromkeys(keys, f"SET @ {node.port}"))
    assert copy(source, target, "--json").document["conflicts"] == keys
    done = copy(source, target)
    assert (done.out.count("BUSYKEY"), "Left out 25 keys" in done.out) == (10, True)


def test_a_conflict_does_not_hold_back_its_name_in_another_database(servers):
    source, target = servers["redis"], servers["shoal"]
    write(source, {"key": "SET @ 1; COPY @ @ DB 1"})
    target.ask("SET", "key", 2)
    report = copy(source, target, "--json").document
    assert (report["conflicts"], report["imported_keys"]) == (["key"], 1)


def test_compaction_rules_that_cannot_be_read_are_not_lost_silently(servers):
    source, target = servers["redis"], servers["shoal"]
    write(source, {"cpu": "TS.CREATE @; TS.CREATE peak; TS.CREATERULE @ peak AGGREGATION MAX 10"})
    source.ask("ACL", "SETUSER", "mover", "on", ">secret", "~*", "+@all", "-ts.info")
    login = ("--from-user", "mover", "--from-pass", "secret")
    copied = copy(source, target, *login)
    assert (copied.status, "may lack their rules" in copied.out) == (1, True)
    moved = move(source, target, *login)
    assert (moved.status, "compaction rules" in moved.err, source.ask("DBSIZE")) == (1, True, 2)


def test_a_replica_without_its_primarys_keys_is_no_silent_source(servers, configure):
    source, target = servers["valkey"], servers["shoal"]
    configure(source, "masterauth", "wrong")
    source.ask("REPLICAOF", "127.0.0.1", servers["redis"].port)
    try:
        refused = copy(source, target)
        assert (refused.status, "is a replica out of sync" in refused.err) == (1, True)
        compared = shoal("compare", source.address, target.address)
        assert (compared.status, "out of sync" in compared.out, "No difference" in compared.out) == (
            1,
            True,
            False,
        )
        assert copy(source, target, "--force").status == 0
    finally:
        source.ask("REPLICAOF", "NO", "ONE")


def test_a_key_keeps_its_ttl_if_the_clocks_differ(servers, monkeypatch):
    async def read_a_slow_clock(node):
        reading = await read_time(node)
        return reading._replace(offset=reading.offset - 9000) if node.address.port == source.port else reading

    source, target = servers["redis"], servers["shoal"]
    source.ask("SET", "key", "value", "EX", 1000)
    read_time = clock._read_time
    monkeypatch.setattr(clock, "_read_time", read_a_slow_clock)
    assert copy(source, target).status == 0
    assert target.ask("TTL", "key") > 9000


def test_every_database_of_a_valkey_cluster_is_copied(servers, tmp_path):
    target = servers["shoal"]
    with running_cluster(
        tmp_path, 2, 0, "--cluster-databases", "4", command=(str(VALKEY9_SERVER),)
    ) as shards:
        for node, key in zip(shards, "ba", strict=True):
            node.ask("SET", key, 0)
            node.ask("COPY", key, key, "DB", 3)
        assert copy(shards[0], target).lines[-1] == "[OK] Imported 4 keys."
        target.ask("COPY", "a", "beyond", "DB", 9)
        assert differences(shards[1], target) == {"beyond": "only_in_b"}


# --- compare -------------------------------------------------------------------------------------------


def test_exactly_the_planted_differences_are_named(servers, monkeypatch):
    a, b = servers["redis"], servers["shoal"]
    planted = {f"{name}: {change}": (VALUES[name], change, kind) for name, change, kind in CHANGES}
    write(a, VALUES | {key: script for key, (script, _, _) in planted.items()})
    assert copy(a, b).status == 0
    write(b, {key: change for key, (_, change, _) in planted.items()})
    extra = {f"extra {name}": script for name, script in NEWER.items()}
    write(b, extra)
    expected = {key: kind for key, (_, _, kind) in planted.items()} | dict.fromkeys(extra, "only_in_b")
    assert len(expected) == 100
    assert differences(a, b) == expected
    assert differences(a, b, "--match", "extra j*") == {"extra json": "only_in_b"}
    read_in_chunks(monkeypatch)
    assert differences(a, b) == expected


def test_equal_values_in_different_encodings_are_no_difference(servers, configure):
    a, b = servers["redis"], servers["valkey"]
    for name in ("hash-max-listpack", "set-max-listpack", "set-max-intset", "zset-max-listpack"):
        configure(b, f"{name}-entries", 0)
    configure(b, "rdbcompression", "no")
    configure(b, "list-max-listpack-size", 1)
    configure(b, "stream-node-max-entries", 1)
    write(a, CORE)
    write(b, CORE)
    for key in CORE.keys() - {"number", "expiring", "long zset"}:
        assert a.ask("DUMP", key)[:-10] != b.ask("DUMP", key)[:-10]
    assert differences(a, b) == {}


def test_suggestions_are_equal_in_any_order(servers):
    a, b = servers["redis"], servers["shoal"]
    words = "FT.SUGADD @ hello 0.1; FT.SUGADD @ help 2 PAYLOAD x; FT.SUGADD @ éclair 3; FT.SUGADD @ abc 1"
    changes = {"scores": "FT.SUGADD @ éclair 1; FT.SUGADD @ abc 3", "payload": "FT.SUGADD @ help 2 PAYLOAD y"}
    write(a, dict.fromkeys(["equal", *changes], words))
    copy(a, b)
    write(b, changes)
    assert differences(a, b) == dict.fromkeys(changes, "value")


def test_a_t_digest_with_one_observation_is_equal_to_its_copy(servers):
    a, b = servers["redis"], servers["shoal"]
    write(a, dict.fromkeys(["equal", "other"], "TDIGEST.CREATE @; TDIGEST.ADD @ 5"))
    copy(a, b)
    write(b, {"other": "TDIGEST.ADD @ 5"})
    assert differences(a, b) == {"other": "value"}


def test_a_top_k_with_the_empty_string_is_equal_to_its_copy(servers):
    a, b = servers["shoal"], servers["redis"]
    a.ask("TOPK.RESERVE", "top", 3)
    a.ask("TOPK.ADD", "top", "", "a")
    copy(a, b)
    assert differences(a, b) == {}


def test_large_values_are_never_read_whole(servers, monkeypatch):
    a, b = servers["redis"], servers["shoal"]
    write(
        a, {key: VALUES[key] for key in ("string", "long set", "long hash", "long zset", "stream", "array")}
    )
    copy(a, b)
    read_in_chunks(monkeypatch)
    a.ask("CONFIG", "RESETSTAT")
    assert differences(a, b) == {}
    assert not any(map(a.calls, ("dump", "get", "smembers", "hgetall", "zrange")))


def test_keys_that_change_meanwhile_are_compared_again(servers, monkeypatch):
    async def compare_and_write(*arguments):
        found = await compare_keys(*arguments)
        a.ask("INCR", "hot")
        b.ask("MSET", "late", 1, "new", 1)
        return found

    a, b = servers["redis"], servers["shoal"]
    a.ask("MSET", "hot", 1, "late", 1, "new", 1, "wrong\x1b", 1)
    b.ask("MSET", "hot", 0, "late", 0, "wrong\x1b", 0)
    compare_keys = Comparison.compare_keys
    monkeypatch.setattr(Comparison, "compare_keys", compare_and_write)
    assert shoal("compare", a.address, b.address).lines[-3:] == [
        "hot: another value, and keeps changing",
        "wrong\\x1b: another value",
        "[ERR] Found 2 differences in 4 keys.",
    ]


def test_each_side_has_its_own_login_and_a_forbidden_key_is_not_equal(servers):
    a, b = servers["redis"], servers["shoal"]
    for node, user, keys in ((a, "ada", "~*"), (b, "bob", "~open")):
        node.ask("MSET", "open", 1, "secret", 1)
        node.ask("ACL", "SETUSER", user, "on", f">{user}", keys, "+@read", "+info")
    logins = ("--user", "ada", "-a", "ada", "--b-user", "bob", "--b-pass", "bob")
    assert differences(a, b, *logins) == {"secret": "unreadable"}


@pytest.mark.parametrize("rule", ["-info -cluster -exists", "-scan"])
def test_a_refusal_names_its_side(servers, rule):
    a, b = servers["redis"], servers["shoal"]
    a.ask("SET", "key", 1)
    b.ask("ACL", "SETUSER", "eve", "on", ">eve", "~*", "+@all", *rule.split())
    done = shoal("compare", a.address, f"redis://eve:eve@{b.address}")
    assert (done.status, "NOPERM" in done.err, b.address in done.err) == (1, True, True)


def test_a_server_is_compared_with_itself_only_between_two_databases(servers):
    node = servers["shoal"]
    node.ask("SET", "key", 1)
    node.ask("COPY", "key", "key", "DB", 2)
    assert "lead to the same data" in shoal("compare", node.port, node.address).err
    done = shoal("compare", f"redis://{node.address}/0", f"redis://{node.address}/2")
    assert done.lines[-1] == "[OK] No difference in 1 key."


def test_the_dictionaries_of_redis_come_with_its_indexes(servers, configure):
    source, target = servers["redis"], servers["shoal"]
    configure(source, "repl-diskless-sync-delay", 0)
    source.ask("FT.CREATE", "teas", "SCHEMA", "kind", "TEXT")
    source.ask("FT.DICTADD", "names", "sencha")
    assert (copy(source, target).status, differences(source, target)) == (0, {})
    assert target.ask("FT.DICTDUMP", "names") == ["sencha"]
