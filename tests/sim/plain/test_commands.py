"""What becomes of each kind of command on the plain port."""

from hashlib import sha1

import pytest

from shoal.cluster.slots import home_slot, key_slot
from shoal.node.server.clients.client_list import UNBLOCKED
from shoal.node.server.config.config import Renaming
from shoal.node.server.plain.pipelines import MAX_REQUESTS
from tests.sim.nodes.client import Client
from tests.sim.nodes.node import PLAIN_PORT
from tests.sim.plain.plain_cluster import KEYS, A, B, C, PlainCluster, PlainConnection
from tests.sim.single_shard.shard import Shard


@pytest.fixture
def cluster():
    return PlainCluster()


def scan_all(client, *options, between=lambda: None):
    cursor, keys = "0", []
    while True:
        cursor, some = client("SCAN", cursor, *options)
        keys += some
        if cursor == "0":
            return keys
        assert int(cursor) < 1 << 53
        between()


def test_every_node_looks_like_a_standalone_primary(cluster):
    for node in cluster.shards[0]:
        client = cluster.plain(node=node)
        info, hello = client.info("INFO"), client("HELLO")
        assert (info["redis_mode"], info["role"], info["cluster_enabled"]) == ("standalone", "master", "0")
        assert {"standalone", "master"} <= {word for word in hello if isinstance(word, str)}
        assert client("ROLE")[0] == "master"
        assert client("CLUSTER", "SLOTS") == "ERR This instance has cluster support disabled"
        assert "client port" in client("PSYNC", "?", -1)


def test_a_key_is_stored_on_its_owner_and_the_usual_port_still_redirects(cluster):
    client = cluster.plain()
    for key in KEYS:
        assert client("SET", key, key) == "OK"
        assert cluster.ask(cluster.owner(key), "GET", key) == key
    assert str(cluster.ask_all(cluster.owner(A), [("GET", B)])[0]).startswith("MOVED")


def test_replies_keep_the_order_of_a_pipeline_that_is_longer_than_the_window(cluster):
    lines = [f"INCR {KEYS[at % 3]}" if at % 7 else f"ECHO {at}" for at in range(20)]
    lines += [f"INCR {KEYS[at % 3]}" for at in range(3 * MAX_REQUESTS)] + ["GET", "NOSUCH", f"GET {A}"]
    counts, expected = dict.fromkeys(KEYS, 0), []
    for name, argument in map(str.split, lines[:-3]):
        if name == "INCR":
            counts[argument] += 1
        expected.append(counts.get(argument, argument))
    *replies, arity, unknown, last = cluster.plain().pipeline(*lines)
    assert replies == expected
    assert "wrong number" in arity and "unknown command" in unknown and last == str(counts[A])


def test_a_protocol_error_comes_after_the_earlier_replies(cluster):
    socket, received = cluster.network.connect("127.0.0.1", (cluster.entry.host, PLAIN_PORT)), bytearray()
    socket.on_data = received.extend
    socket.send(b"INCR a\r\n*x\r\n")
    cluster.run_until(lambda: not socket.is_open, "the connection is closed")
    assert received == b":1\r\n-ERR Protocol error: invalid multibulk length\r\n"


def test_clients_of_one_identity_share_a_link(cluster):
    for client in [cluster.plain() for _ in range(5)]:
        client.pipeline(f"GET {A}", "DBSIZE", "INFO server", "MULTI", f"INCR {A}", "EXEC")
    assert cluster.links_on(cluster.owner(A)) == 1


def test_mget_and_its_kin_are_split():
    client = PlainCluster(cluster_plain_split_transactions=True).plain()
    assert client("MSET", A, 1, B, 2, C, 3, "{a}x", 4) == "OK"
    assert client("MGET", C, A, "none", B, "{a}x", A) == ["3", "1", None, "2", "4", "1"]
    assert client("EXISTS", A, B, A, "none") == 3
    assert client("DEL", A, B, A) == 2
    assert "wrong number" in client("MSET", A, 1, B)
    assert client("DBSIZE") == 2


@pytest.mark.parametrize(
    "line", [f"RENAME {A} {B}", f"MSETNX {A} 1 {B} 2", f"BLPOP {A} {B} 0", f"WATCH {A} {B}"]
)
def test_what_must_be_atomic_across_slots_gets_advice(cluster, line):
    (reply,) = cluster.plain().pipeline(line)
    assert reply.startswith("CROSSSLOT") and "database 1" in reply and "hash tag" in reply


@pytest.mark.parametrize("database", [0, 1])
def test_swapdb_is_refused_with_the_reason(cluster, database):
    assert "another shard" in cluster.plain(database)("SWAPDB", 0, 1)


def test_a_split_write_that_fails_in_part_says_so():
    cluster = PlainCluster(cluster_plain_split_transactions=True)
    cluster.ask(cluster.owner(A), "CONFIG", "SET", "maxmemory", 1)
    assert cluster.plain()("MSET", A, 1, "{a}x", 2).startswith("OOM")
    assert cluster.plain()("MSET", A, 1, B, 2).startswith("ERR The command has run only in part")


def test_commands_on_the_database_cover_all_shards_and_no_other_database(cluster):
    client, other = cluster.plain(), cluster.plain(1)
    other("SET", "job", 1)
    client.pipeline(f"SET {A} 1", f"SET {B} 2", f"SET {C} 3")
    assert sorted(client("KEYS", "*")) == sorted(scan_all(client)) == sorted(KEYS)
    assert {client("RANDOMKEY") for _ in range(30)} == set(KEYS)
    assert client.pipeline("FLUSHDB", "DBSIZE", "RANDOMKEY") == ["OK", 0, None]
    assert other("KEYS", "*") == ["job"]
    assert (client("FLUSHALL"), other("DBSIZE")) == ("OK", 0)


@pytest.mark.parametrize("database", [0, 1])
def test_a_scan_starts_a_slot_again_on_a_new_primary(cluster, database):
    client, names = cluster.plain(database), [f"{{{C}}}{number}" for number in range(600)]
    client("MSET", *[part for name in names for part in (name, 1)])
    assert sorted(scan_all(client, "COUNT", 50)) == sorted(names)
    calls = []

    def fail_over_once():
        calls.append(None)
        if len(calls) == 3:
            cluster.fail_over(cluster.owner(C))

    found = scan_all(client, "COUNT", 50, between=fail_over_once)
    assert set(found) == set(names) and len(found) > len(names)


def test_a_blocked_client_holds_up_nobody_and_its_next_command_waits(cluster):
    worker, other = cluster.plain(), cluster.plain()
    worker.send("BLPOP", A, 0)
    worker.send("SET", B, "after")
    assert other("GET", B) is None
    assert other("RPUSH", A, "job") == 1
    assert (worker.receive(), worker.receive()) == ([A, "job"], "OK")


def test_a_client_that_leaves_while_it_is_blocked_takes_no_element(cluster):
    worker, other = cluster.plain(), cluster.plain()
    worker.send("BLPOP", A, 0)
    cluster.run(50)
    worker.close()
    assert other.pipeline(f"RPUSH {A} job", f"LLEN {A}") == [1, 1]


@pytest.mark.parametrize(
    ("line", "how", "reply"),
    [(f"BLPOP {A} 0", "TIMEOUT", None), (f"BLPOP {A} 0", "ERROR", UNBLOCKED), ("WAIT 5 0", "TIMEOUT", 1)],
)
def test_client_unblock_ends_a_wait_on_the_primary(cluster, line, how, reply):
    worker, other = cluster.plain(), cluster.plain(1)
    number = worker("CLIENT", "ID")
    worker.send(*line.split())
    cluster.run(50)
    assert other.pipeline(*[f"CLIENT UNBLOCK {number} {how}"] * 2) == [1, 0]
    assert worker.receive() == reply
    assert worker.pipeline(f"RPUSH {A} job", f"LLEN {A}") == [1, 1]


def test_client_unblock_ends_a_wait_that_has_no_primary():
    cluster = PlainCluster(replicas=0)
    worker = cluster.plain()
    number = worker("CLIENT", "ID")
    cluster.owner(A).kill()
    cluster.run(3000)
    worker.send("BLPOP", A, 0)
    assert cluster.plain()("CLIENT", "UNBLOCK", number, "ERROR") == 1
    assert worker.receive() == UNBLOCKED


def test_a_link_of_an_earlier_run_is_not_mistaken_for_a_client_with_its_id(cluster):
    owner = cluster.owner(A)
    cluster.connect(owner).send(("BLPOP", A, 0))
    cluster.run(50)
    (number,) = [number for number, session in owner.server.sessions.items() if session.blocked]
    runs = ("0" * 40, owner.server.run_id)
    assert [cluster.ask(owner, "PLAIN-UNBLOCK", run, number, "TIMEOUT") for run in runs] == [0, 1]


def test_config_set_accepts_a_directive_that_has_no_effect(cluster):
    client = cluster.plain(1)
    assert client("CONFIG", "SET", "list-compress-depth", 2) == "OK"
    assert client("CONFIG", "GET", "list-compress-depth") == ["list-compress-depth", "2"]


def test_a_wait_follows_its_slot_and_keeps_its_timeout(cluster):
    patient, impatient = cluster.plain(), cluster.plain()
    began_ms = cluster.scheduler.now
    patient.send("BLPOP", A, 0)
    impatient.send("BLPOP", "{a}x", 5)
    cluster.run(3000)
    cluster.move(key_slot(A.encode()), cluster.owner(B))
    cluster.plain()("RPUSH", A, "job")
    assert (patient.receive(), impatient.receive()) == ([A, "job"], None)
    assert 5000 <= cluster.scheduler.now - began_ms < 5300


def test_a_read_of_a_stream_keeps_its_arguments_when_it_follows_its_slot(cluster):
    reader, writer = cluster.plain(), cluster.plain()
    writer("XGROUP", "CREATE", A, "block", "$", "MKSTREAM")
    reader.send("XREADGROUP", "COUNT", 1, "GROUP", "block", "me", "BLOCK", 60_000, "STREAMS", A, ">")
    cluster.move(key_slot(A.encode()), cluster.owner(B))
    writer("XADD", A, "1-1", "field", "value")
    assert reader.receive() == [[A, [["1-1", ["field", "value"]]]]]
    assert writer("XPENDING", A, "block")[-1] == [["me", "1"]]


def test_the_entry_uses_the_new_names_of_renamed_commands():
    names = ("MULTI", "EXEC", "SCRIPT", "SUBSCRIBE", "PING")
    renamings = [Renaming(name, f"MY{name}") for name in names]
    cluster = PlainCluster(0, renamed_commands=renamings, cluster_plain_split_transactions=True)
    client = cluster.plain()
    assert client.pipeline("MYMULTI", f"INCR {A}", f"INCR {B}", "MYEXEC")[-1] == [1, 1]
    assert client("EVAL", "return 7", 1, A) == 7
    assert client("EVALSHA", sha1(b"return 7").hexdigest(), 1, B) == 7
    assert client("MYSUBSCRIBE", "news") == ["subscribe", "news", 1]


def test_evalsha_finds_its_script_on_other_shards_and_after_a_failover(cluster):
    client, script = cluster.plain(), "return redis.call('incr', KEYS[1])"
    assert client("EVAL", script, 1, A) == 1
    digest = cluster.ask(cluster.owner(A), "SCRIPT", "LOAD", script)
    assert client("EVALSHA", digest, 1, C) == 1
    cluster.fail_over(cluster.owner(C))
    assert client.pipeline("MULTI", f"EVALSHA {digest} 1 {C}", "EXEC")[-1] == [2]
    assert client("SCRIPT", "FLUSH") == "OK"
    assert client("EVALSHA", digest, 1, B).startswith("NOSCRIPT")


def test_what_a_busy_server_answers_does_not_wait_behind_other_clients(cluster):
    stuck, operator = cluster.plain(1), cluster.plain(1)
    cluster.ask(cluster.home(1), "CLIENT", "PAUSE", 100_000, "WRITE")
    stuck.send("SET", A, "v")
    assert "running_script" in operator("FUNCTION", "STATS")
    assert operator("SCRIPT", "KILL").startswith("NOTBUSY")


def test_a_script_that_returns_a_redirect_is_not_sent_again(cluster):
    client, script = cluster.plain(), "redis.call('incr', KEYS[1]) return redis.error_reply('MOVED 1 x:1')"
    assert client("EVAL", script, 1, A) == "MOVED 1 x:1"
    assert client("GET", A) == "1"


def test_client_reply_silences_forwarded_commands():
    client = PlainCluster(cluster_plain_split_transactions=True).plain()
    for command in (("CLIENT", "REPLY", "SKIP"), ("INCR", A), ("INCR", A), ("CLIENT", "REPLY", "OFF")):
        client.send(*command)
    client.send("MSET", B, 1, C, 1)
    client.send("CLIENT", "REPLY", "ON")
    assert [client.receive(), client.receive(), client("GET", C)] == [2, "OK", "1"]


def test_wait_reports_nothing_for_a_write_to_a_former_primary(cluster):
    client = cluster.plain()
    assert client.pipeline(f"SET {A} 1", f"SET {C} 1", "WAIT 1 0") == ["OK", "OK", 1]
    client("SET", C, 2)
    cluster.fail_over(cluster.owner(C))
    assert client.pipeline("WAIT 1 0", "WAIT 1 0", f"SET {C} 3", "WAIT 1 0") == [0, 0, "OK", 1]


@pytest.mark.parametrize("is_shared", [False, True])
def test_config_set_and_functions_reach_all_shards(is_shared):
    cluster = PlainCluster(cluster_shared_state=is_shared)
    client = cluster.plain()
    library = "#!lua name=mine\nredis.register_function('one', function() return 1 end)"
    assert client("FUNCTION", "LOAD", library) == "mine"
    assert client("CONFIG", "SET", "maxmemory-policy", "allkeys-lru") == "OK"
    for key in KEYS:
        assert client("FCALL", "one", 1, key) == 1
        assert cluster.owner(key).server.config.maxmemory_policy == "allkeys-lru"
    assert "belongs to one node" in client("CONFIG", "SET", "port", 1)


def test_a_search_covers_all_shards_from_a_replica(cluster):
    client = cluster.plain()
    assert client("FT.CREATE", "index", "SCHEMA", "text", "TEXT") == "OK"
    for key in KEYS:
        client("HSET", key, "text", "word")
    count, *found = client("FT.SEARCH", "index", "word", "NOCONTENT")
    assert (count, sorted(found)) == (3, sorted(KEYS))
    assert client("FT.DICTADD", "names", "ward") == client("FT.SUGADD", "typed", "word", 1) == 1
    assert client("FT.SUGGET", "typed", "w") == ["word"]
    corrections = client("FT.SPELLCHECK", "index", "wird", "TERMS", "INCLUDE", "names")
    assert corrections == [["TERM", "wird", [["1", "word"], ["0", "ward"]]]]


def test_a_hybrid_search_ranks_the_documents_of_all_shards(cluster):
    client, vector = (
        cluster.plain(),
        ("VECTOR", "FLAT", 6, "TYPE", "UINT8", "DIM", 1, "DISTANCE_METRIC", "L2"),
    )
    assert client("FT.CREATE", "index", "SCHEMA", "v", *vector) == "OK"
    for number, key in enumerate(KEYS):
        client("HSET", key, "v", number)
    reply = client("FT.HYBRID", "index", "SEARCH", "word", "VSIM", "@v", "9", "KNN", 2, "K", 2)
    assert [row[1] for row in reply[3]] == [KEYS[2], KEYS[1]]


def test_without_whole_databases_there_is_only_database_0():
    cluster = PlainCluster(0, cluster_whole_databases=False, cluster_databases=1)
    client = cluster.plain()
    assert client("SELECT", 1).startswith("ERR")
    assert client.pipeline("SELECT 0", f"SET {A} 1") == ["OK", "OK"]


def test_database_0_of_a_single_shard_is_whole_until_it_grows():
    shard = Shard(spare=True)
    client = PlainConnection(shard, shard.replica, Client(shard.network, (shard.replica.host, PLAIN_PORT)))
    assert client.pipeline(f"MSETNX {A} 1 {B} 2", f"RENAME {A} {C}") == [1, "OK"]
    spare, slot = shard.shards[1][0], key_slot(B.encode())
    shard.ask(shard.primary, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", spare.id)
    shard.run_until(lambda: spare.view.myself.slot_count and shard.is_settled(), "the slot moves")
    assert client("MGET", B, C) == ["2", "1"]
    assert client("RENAME", B, C).startswith("CROSSSLOT")


def test_database_0_of_a_single_shard_is_whole_before_the_entry_has_the_shared_state():
    shard = Shard(cluster_shared_state=True)
    entry = shard.replica
    entry.kill()
    shard.network.cut([entry.host], [node.host for node in shard.alive])
    entry.start()
    client = Client(shard.network, (entry.host, PLAIN_PORT))
    client.send(("MSETNX", A, 1, B, 2))
    shard.run(100)
    assert entry.server.gates.awaits_shared_state and client.replies == []
    shard.network.heal()
    shard.run_until(lambda: client.replies, "the entry has caught up")
    assert client.replies == [1]


@pytest.mark.parametrize(("slot", "keys"), [(home_slot(1), [C]), (key_slot(C.encode()), [])])
def test_hotkeys_selects_a_whole_database_by_its_home_slot(slot, keys):
    client = PlainCluster(0).plain(1)
    assert client("HOTKEYS", "START", "METRICS", 1, "NET", "SLOTS", 1, slot) == "OK"
    client("SET", C, 1)
    (profile,) = client("HOTKEYS", "GET")
    assert profile[profile.index("by-net-bytes") + 1][::2] == keys
