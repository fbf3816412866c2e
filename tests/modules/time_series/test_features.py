"""Time series with the other features of a node and of a cluster."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.resp.writer import encode_command
from shoal.plugin import KeyIndex
from shoal.type_kit.nodes import Node
from tests.differential.twin import Ours
from tests.modules.harness import ask, replies
from tests.sim.durable.durable_shard import durable_cluster
from tests.sim.nodes.cluster import Cluster, tag_of

RULE = [
    ("TS.CREATE", "raw"),
    ("TS.CREATE", "sums"),
    ("TS.CREATERULE", "raw", "sums", "AGGREGATION", "sum", 10),
]


def labeled(key, *labels):
    return ("TS.ADD", key, 1, 1, "LABELS", "kind", "x", *labels)


# --- replicas and directives ---------------------------------------------------------------------------


def test_a_replica_gets_the_clock_and_the_directives_of_its_primary():
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    catch_up()
    replica("CONFIG", "SET", "ts-compaction-policy", "min:1h:1d", "ts-duplicate-policy", "min")
    settings = {
        "ts-compaction-policy": "max:10m:1h;AVG:1M:0m:5s", "ts-duplicate-policy": "sum",
        "ts-encoding": "uncompressed", "ts-chunk-size-bytes": 64, "ts-retention-policy": 5000,
        "ts-ignore-max-time-diff": 2, "ts-ignore-max-val-diff": 0.5,
    }  # fmt: skip
    primary("CONFIG", "SET", *(word for setting in settings.items() for word in setting))
    primary("TS.CREATE", "created")
    for _ in range(3):
        primary("TS.ADD", "added", "*", 1, "LABELS", "kind", "x")
        primary("TS.MADD", "added", "*", 2, "missing", "*", 1, "created", "*", "x", "created", "*", 1)
        primary("TS.INCRBY", "counter", 1)
        replica.turn()
        catch_up()
    assert replica("DEBUG", "DIGEST") == primary("DEBUG", "DIGEST")
    assert replica("TS.QUERYINDEX", "kind=x", "aggregation!=") == [b"added_AVG_60000_5000", b"added_MAX_10"]
    assert [value for _, value in replica("TS.RANGE", "added_MAX_10", "-", "+")] == [3, 3]
    assert replica("TS.INFO", "added_MAX_10")[b"retentionTime"] == 3_600_000
    info = replica("TS.INFO", "created")
    names = (
        b"rules duplicatePolicy chunkType chunkSize retentionTime ignoreMaxTimeDiff ignoreMaxValDiff".split()
    )
    assert [info[name] for name in names] == [{}, b"sum", b"uncompressed", 64, 5000, 2, 0.5]


def test_a_series_from_an_old_file_follows_the_duplicate_policy_of_the_primary():
    primary, replica = Node(1), Node(2)
    primary("TS.ADD", "a", 1, 1)
    primary.keyspace.databases[0].stored(b"a").policy = None
    catch_up = replica.follow(primary)
    catch_up()
    primary("CONFIG", "SET", "ts-duplicate-policy", "sum")
    primary("TS.ADD", "a", 1, 2)
    primary("TS.MADD", "a", 1, 4, "a", 1, 8)
    catch_up()
    assert replica("TS.GET", "a") == [1, 15]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *[
            ("ts-compaction-policy", text)
            for text in ("max", "max:1m", "top:1m:1h", "max:0m:1h", "max:1:1h", "é:1m:1m")
        ],
        ("ts-compaction-policy", "max:9999999999999999999d:1h"),
        ("ts-chunk-size-bytes", 52),
        ("ts-ignore-max-val-diff", "nan"),
    ],
)
def test_a_wrong_directive_is_refused(name, value):
    assert "CONFIG SET failed" in str(ask(Ours(), "CONFIG", "SET", name, value))


def test_a_command_that_fails_creates_no_key():
    server = Ours()
    ask(server, "CONFIG", "SET", "ts-compaction-policy", "max:1m:1h")
    commands = [("TS.INCRBY", "a", "x"), ("TS.INCRBY", "a", 1, "TIMESTAMP", -1), ("TS.ADD", "a", 1, "1x")]
    commands += [("TS.DECRBY", "a", 1, "TIMESTAMP"), ("TS.ADD", "a", 1, 1, "RETENTION", "x")]
    assert {kind for kind, _ in replies(server, commands)} == {b"-"}
    assert ask(server, "DBSIZE") == 0


# --- one node ------------------------------------------------------------------------------------------


def test_the_labels_follow_every_change_of_the_keys():
    server = Ours()
    assert not server.server.keyspace.databases[0].indexes.filters
    replies(server, [*map(labeled, "abcdefg"), ("DEL", "a"), ("SET", "b", 1), ("RENAME", "c", "renamed")])
    replies(
        server, [("COPY", "d", "copy"), ("MOVE", "e", 1), ("PEXPIREAT", "f", 1), ("TS.ALTER", "g", "LABELS")]
    )
    assert ask(server, "TS.QUERYINDEX", "kind=x") == [b"copy", b"d", b"renamed"]
    ask(server, "SWAPDB", 0, 1)
    assert ask(server, "TS.QUERYINDEX", "kind=x") == [b"e"]
    check_dataset(server.server.keyspace)
    ask(server, "FLUSHALL", "ASYNC")
    assert ask(server, "TS.QUERYINDEX", "kind=x") == []
    assert server.server.keyspace.data_bytes == 0


def test_an_index_of_all_values_hears_of_samples_although_the_labels_do_not():
    class Everything(KeyIndex):
        def put(self, key, value):
            heard.append(key)

    server, heard = Ours(), []
    replies(server, [labeled("a")])
    server.server.keyspace.add_index(Everything)
    heard.clear()
    replies(server, [("TS.ADD", "a", 2, 1)])
    assert heard == [b"a"]


@pytest.mark.slow
def test_a_full_node_evicts_series_with_their_labels_and_rules():
    server = Ours()
    ask(server, "CONFIG", "SET", "ts-compaction-policy", "max:1m:0m")
    limit = int(ask(server, "INFO", "memory").split(b"used_memory:")[1].split()[0]) + 200_000
    ask(server, "CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")
    for time in range(3):
        for n in range(150):
            assert ask(server, "TS.ADD", f"key:{n}", time, 1, "LABELS", "kind", "x", "number", n) == time
    assert server.server.keyspace.evicted
    assert ask(server, "TS.QUERYINDEX", "kind=x") == sorted(ask(server, "KEYS", "*"))
    check_dataset(server.server.keyspace)
    ask(server, "CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 1)
    key = ask(server, "RANDOMKEY")
    assert str(ask(server, "TS.ADD", key, 9, 1)).startswith("OOM")
    assert ask(server, "TS.DEL", key, "-", "+") >= 0


BY_LABELS = (
    "TS.QUERYINDEX kind=x",
    "TS.MGET FILTER kind=x",
    "TS.MRANGE - + FILTER kind=x",
    "TS.MREVRANGE - + FILTER kind=x",
)


def test_a_query_that_matches_a_forbidden_series_is_refused():
    server = Ours()
    replies(server, [*map(labeled, ("mine", "shared"))])
    ask(server, "ACL", "SETUSER", "ada", "on", "nopass", "~mine", "%R~shared", "%W~inbox", "+@timeseries")
    ask(server, "AUTH", "ada", "")
    assert ask(server, "TS.QUERYINDEX", "kind=x") == [b"mine", b"shared"]
    grouped = "TS.MRANGE - + FILTER kind=x GROUPBY kind REDUCE sum"
    assert ask(server, *grouped.split()) == [[b"kind=x", [], [[1, b"2"]]]]
    assert ask(server, "TS.ADD", "inbox", 1, 1, "LABELS", "kind", "x") == 1
    for query in (*BY_LABELS, grouped):
        assert "NOPERM" in str(ask(server, *query.split()))
    assert ask(server, "TS.ADD", "inbox", 2, 1) == 2
    for command in (
        ("TS.CREATERULE", "mine", "shared", "AGGREGATION", "sum", 1),
        ("TS.CREATERULE", "inbox", "mine", "AGGREGATION", "sum", 1),
        ("TS.INCRBY", "inbox", 1),
        ("TS.MADD", "mine", 2, 1, "secret", 2, 1),
        ("GET", "mine"),
    ):
        assert str(ask(server, *command)).startswith("NOPERM"), command


def test_a_write_to_a_destination_notifies_and_aborts_a_watching_transaction():
    server = Ours()
    listener = server.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
    server.server.receive(listener, encode_command([b"PSUBSCRIBE", b"__keyspace*"]))
    replies(server, [("CONFIG", "SET", "notify-keyspace-events", "Kd"), *RULE])
    for time, result in ((1, []), (11, None)):
        assert (
            replies(server, [("WATCH", "sums"), ("TS.ADD", "raw", time, 1), ("MULTI",), ("EXEC",)])[-1][1]
            == result
        )
    replies(server, [("TS.INCRBY", "raw", 1, "TIMESTAMP", 12), ("TS.DEL", "raw", 1, 1), ("TS.ALTER", "raw")])
    ask(server, "TS.DELETERULE", "raw", "sums")
    events = [word[3:] for word in b"".join(listener.out).decode().split() if word.startswith("ts.")]
    assert events == [
        *("create", "create", "createrule:src", "createrule:dest", "add", "add:dest", "add", "incrby", "del"),
        *("alter", "deleterule:src", "deleterule:dest"),
    ]


def test_a_script_and_a_transaction_get_samples():
    server = Ours()
    replies(server, [*RULE, ("TS.MADD", "raw", 1, 0.5, "raw", 11, 2), labeled("a")])
    script = "redis.setresp(tonumber(ARGV[1])) local value = redis.call('TS.RANGE', KEYS[1], '-', '+')[1][2]"
    script += " return value.ok or tostring(value.double)"
    assert [ask(server, "EVAL", script, 1, "sums", protocol) for protocol in (2, 3)] == [b"5E-1", b"0.5"]
    replies(
        server,
        [("MULTI",), ("TS.MGET", "FILTER", "kind=x"), ("TS.RANGE", "a", "-", "+"), ("TS.ADD", "a", 2, 2)],
    )
    assert ask(server, "EXEC") == [[[b"a", [], [1, b"1"]]], [[1, b"1"]], 2]


# --- a cluster -----------------------------------------------------------------------------------------

SLOTS = (0, 6000, 16000)
RAW, SUMS = f"{tag_of(0)}raw", f"{tag_of(0)}sums"


def with_rule(cluster):
    commands = [("TS.CREATE", RAW), ("TS.CREATE", SUMS, "LABELS", "kind", "sums")]
    commands += [("TS.CREATERULE", RAW, SUMS, "AGGREGATION", "sum", 10), ("TS.MADD", RAW, 1, 1, RAW, 11, 1)]
    cluster.ask_all(cluster.owner_of(0), commands)
    return cluster


def sums_of(cluster):
    ((_, _, samples),) = cluster.ask(
        cluster.alive[-1], "TS.MRANGE", "-", "+", "LATEST", "FILTER", "kind=sums"
    )
    return dict(samples)


def test_every_node_answers_as_one_server_with_all_series_would():
    cluster, single = Cluster(1, (1, 0, 0)), Ours()
    for slot in SLOTS:
        for room in range(2):
            key = f"{tag_of(slot)}{room}"
            commands = [("TS.CREATE", key, "LABELS", "kind", "x", "room", room)]
            commands += [("TS.ADD", key, time, slot + time / 4) for time in range(room, 40 * bool(slot), 3)]
            cluster.ask_all(cluster.owner_of(slot), [tuple(map(str, command)) for command in commands])
            replies(single, commands)
    for query in (
        "TS.QUERYINDEX kind=x room!=0",
        "TS.MGET SELECTED_LABELS room other FILTER kind=x",
        "TS.MRANGE 5 30 WITHLABELS AGGREGATION max 2 EMPTY FILTER kind=x",
        "TS.MREVRANGE - + COUNT 3 WITHLABELS AGGREGATION avg 10 FILTER kind=x GROUPBY room REDUCE sum",
    ):
        expected = ask(single, *query.split())
        assert expected
        for node in cluster.nodes:
            assert repr(cluster.ask(node, *query.split())) == repr(expected).replace("b'", "'")


def test_a_forbidden_series_on_any_shard_refuses_the_query():
    cluster = Cluster(1, (0, 0, 0))
    mine, secret = f"{tag_of(0)}mine", f"{tag_of(16000)}secret"
    login = [("ACL", "SETUSER", "ada", "on", "nopass", "~*mine", "+@timeseries"), ("AUTH", "ada", "any")]
    cluster.ask_all(cluster.owner_of(0), [labeled(mine)])
    for node in cluster.nodes:
        assert cluster.ask_all(node, [*login, ("TS.QUERYINDEX", "kind=x")])[-1] == [mine]
    cluster.ask_all(cluster.owner_of(16000), [labeled(secret)])
    for node in cluster.nodes:
        for reply in cluster.ask_all(node, [*login, *map(str.split, BY_LABELS)])[2:]:
            assert str(reply).startswith("NOPERM")


def test_a_masteruser_needs_only_psync_and_all_keys():
    cluster = with_rule(Cluster(1, (0, 0, 0)))
    for node in cluster.nodes:
        cluster.ask(node, "ACL", "SETUSER", "node", "on", ">word", "+psync", "~*")
        cluster.ask(node, "CONFIG", "SET", "masteruser", "node", "masterauth", "word")
    assert sums_of(cluster) == {0: "1", 10: "1"}
    node, query = cluster.owner_of(0), ("TS.QUERYINDEX", "kind=sums")
    scope = ("SHARD-SCOPE", node.id, "OWNED", bytes(2048), 0, 0)
    _, unscoped, _, write = cluster.ask_all(node, [("AUTH", "node", "word"), query, scope, ("DEL", RAW)])
    assert str(unscoped).startswith("NOPERM") and str(write).startswith("NOPERM")
    cluster.ask(node, "ACL", "SETUSER", "node", "resetkeys")
    assert "refuses this node's masteruser" in str(cluster.ask_all(cluster.alive[-1], [query]))


def test_a_rule_needs_one_slot_and_the_default_rules_stay_in_it():
    cluster = Cluster(1, (0, 0, 0))
    node = cluster.owner_of(key_slot(b"plain"))
    cluster.ask(node, "CONFIG", "SET", "ts-compaction-policy", "max:1s:1h")
    cluster.ask_all(node, [labeled("plain"), labeled("{plain}.tagged")])
    expected = ["{plain}.tagged_MAX_1000", "{plain}_MAX_1000"]
    assert cluster.ask(node, "TS.QUERYINDEX", "aggregation=MAX") == expected
    (error,) = cluster.ask_all(node, [("TS.CREATERULE", "plain", "other", "AGGREGATION", "sum", 1)])
    assert str(error).startswith("CROSSSLOT")


def test_a_rule_moves_with_its_slot():
    cluster = with_rule(Cluster(1, (0, 1, 0)))
    source, target = cluster.owner_of(0), cluster.owner_of(6000)
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    cluster.ask(source, "TS.ADD", RAW, 12, 1)
    cluster.run_until(lambda: target.view.slot_owner[0].is_myself, "the slot moves")
    cluster.ask(target, "TS.ADD", RAW, 21, 1)
    cluster.run(300)
    assert sums_of(cluster) == {0: "1", 10: "2", 20: "1"}


@pytest.mark.slow
@pytest.mark.parametrize("first", [RAW, SUMS])
def test_a_rule_loses_nothing_when_its_keys_move_one_by_one(first):
    cluster = with_rule(Cluster(1, (0, 0, 0)))
    source, target = cluster.owner_of(0), cluster.owner_of(6000)
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    cluster.ask(source, "MIGRATE", *target.address, first, 0, 1000)
    for time in (12, 21, 31):
        assert (
            cluster.ask_all(target if first == RAW else source, [("ASKING",), ("TS.ADD", RAW, time, 1)])[1]
            == time
        )
    cluster.ask(source, "MIGRATE", *target.address, SUMS if first == RAW else RAW, 0, 1000)
    for node in (target, source):
        cluster.ask(node, "CLUSTER", "SETSLOT", 0, "NODE", target.id)
    cluster.run(300)
    cluster.ask(target, "TS.ADD", RAW, 32, 1)
    assert sums_of(cluster) == {0: "1", 10: "2", 20: "1", 30: "2"}


def test_in_durable_mode_a_failover_keeps_the_open_bucket():
    cluster = with_rule(durable_cluster()[0])
    old = cluster.owner_of(0)
    cluster.ask(old, "TS.ADD", RAW, 12, 1)
    old.kill()
    cluster.run_until(lambda: cluster.is_settled() and cluster.owner_of(0) is not old, "a failover")
    cluster.ask(cluster.owner_of(0), "TS.ADD", RAW, 21, 1)
    assert sums_of(cluster) == {0: "1", 10: "2", 20: "1"}


# --- repeated queries ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("COUNT 1", [[1], [2]]),
        ("filter_by_ts 1 3", [[1, 3], [3]]),
        ("align start AGGREGATION sum 2", [[1, 3], [2]]),
    ],
)
def test_the_same_options_apply_to_each_interval(options, expected):
    node = Node(1)
    for time in (1, 2, 3):
        node("TS.ADD", "s", time, 1)
    ranges = [node("TS.RANGE", "s", start, "+", *options.split()) for start in (1, 2)]
    assert [[time for time, _ in samples] for samples in ranges] == expected
