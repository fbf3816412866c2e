"""A command without keys covers the cluster, says that it does not, or is refused."""

import re

import pytest

from shoal.node.commands.registry import COMMANDS
from shoal.node.commands.spec import CommandSpec, Flag, Merged, RunsOn
from shoal.node.server import server as server_module
from shoal.node.server.gate_table import GATES, WRITES
from shoal.node.server.plain.fan_out import BEST_EFFORT_MS
from shoal.node.server.state.gates import Gate
from tests.sim.nodes.node import PORT
from tests.sim.plain.plain_cluster import KEYS, A, B, C, PlainCluster
from tests.sim.single_shard.shard import CLOSED


@pytest.fixture
def cluster():
    return PlainCluster()


def listed(client, *options):
    return [
        dict(re.findall(r"(\S+?)=(\S*)", line)) for line in client("CLIENT", "LIST", *options).splitlines()
    ]


def keys_in(info):
    return {
        name: int(value.split(",")[0][5:]) for name, value in info.items() if re.fullmatch(r"db\d+", name)
    }


def cut_off(cluster, node):
    """The bus still works, so it is not marked as failed."""
    cluster.network.cut([cluster.entry.host], [node.host], PORT)


# --- INFO ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("resp", [2, 3])
def test_info_counts_each_key_write_and_client_once(cluster, resp):
    client = cluster.plain()
    client("HELLO", resp)
    before = int(client.info("INFO", "clients")["connected_clients"])
    others = [cluster.plain(database, cluster.nodes[-1 - database]) for database in range(4)]
    for other in others:
        other.pipeline(f"SET {A} 1 EX 1000", f"SET {B} 1 EX 3000", f"SET {C} 1")
    others[0]("EVAL", "return redis.error_reply('not_human code')", 0)
    others[0]("PSUBSCRIBE", "*")
    others[1].send("BLPOP", "none", 0)
    cluster.run(100)
    info = client.info("INFO", "everything", "keysizes")
    assert keys_in(info) == {"db0": 3, "db1": 3, "db2": 3, "db3": 3}
    assert re.fullmatch(r"keys=3,expires=2,avg_ttl=199\d{4}", info["db0"])
    assert info["cmdstat_set"].startswith("calls=12,") and info["db0_distrib_strings_sizes"] == "1=3"
    assert [int(info[f"{kind}_clients"]) for kind in ("connected", "blocked", "pubsub")] == [before + 4, 1, 1]
    assert int(info["used_memory_dataset"]) == sum(cluster.owner(k).server.keyspace.data_bytes for k in KEYS)
    assert info["errorstat_not_human"] == "count=1"
    assert "missing_nodes" not in info and info["run_id"] == cluster.owner(B).server.run_id


@pytest.mark.parametrize("fault", [cut_off, lambda cluster, node: node.kill()], ids=["silent", "dead"])
def test_info_says_that_it_lacks_a_shard_and_waits_for_it_once_at_most(fault):
    cluster = PlainCluster(0)
    client, victim = cluster.plain(1), cluster.owner(A)
    client.pipeline("SET job 1", "INFO")
    slots = victim.view.myself.slot_count
    fault(cluster, victim)
    began_ms = cluster.scheduler.now
    for _ in range(3):
        info = client.info("INFO")
        assert (keys_in(info), info["missing_nodes"], info["missing_slots"]) == ({"db1": 1}, "1", str(slots))
    assert cluster.scheduler.now - began_ms < 1.5 * BEST_EFFORT_MS


def test_info_is_whole_beside_a_full_or_paused_shard_and_after_a_failover(cluster):
    client = cluster.plain()
    client.pipeline(*(f"SET {key} 1" for key in KEYS), "INFO", "WAIT 1 0")
    successor = cluster.shards[1][1]
    cluster.owner(C).kill()
    cluster.run_until(lambda: cluster.entry.view.nodes[successor.id].owns_slots, "the replica takes over")
    cluster.ask_all(cluster.owner(A), [("CONFIG", "SET", "maxmemory", 1), ("CLIENT", "PAUSE", 100_000)])
    info = client.info("INFO")
    assert (keys_in(info), info["maxmemory"], info.get("missing_nodes")) == ({"db0": 3}, "0", None)


def test_what_libraries_check_in_info_is_about_their_own_database():
    cluster = PlainCluster(0)
    cache, queue = cluster.plain(), cluster.plain(1)
    cluster.ask(cluster.entry, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert [each.info("INFO")["maxmemory_policy"] for each in (cache, queue)] == ["allkeys-lru", "noeviction"]
    cluster.owner(A).server.begin_loading()
    assert {"loading": "0", "missing_nodes": "1"}.items() <= queue.info("INFO", "persistence").items()


def test_a_client_that_half_closes_gets_the_answers_of_all_nodes(cluster):
    client = cluster.plain(1)
    client._client.send(("INFO",), ("PUBSUB", "NUMPAT"), ("INCR", A))
    client._client.socket.half_close()
    assert "# Keyspace" in client.receive()
    assert [client.receive() for _ in range(3)] == [0, 1, CLOSED]


def test_clients_share_a_survey_only_if_they_ask_at_once(cluster):
    parts = cluster.owner(A).server.table.entries[b"plain-part"]
    clients = [cluster.plain() for _ in range(30)]
    for client in clients:
        client._client.send(("INFO",))
    assert all("db0" not in client.receive() for client in clients) and parts.calls < 15
    clients[0]("SET", A, 1)
    assert "db0:keys=1," in cluster.plain()("INFO")


def test_info_in_a_transaction_or_a_script_says_what_it_lacks(cluster):
    client = cluster.plain()
    assert "missing_nodes:5" in client.pipeline("MULTI", "INFO", "EXEC")[-1][0]
    assert "missing_nodes:5" in client("EVAL", "return redis.call('info', 'keyspace')", 0)


# --- clients ---------------------------------------------------------------------------------------


def test_clients_of_all_entries_are_listed_unblocked_and_killed_by_their_ids(cluster):
    admin, workers = cluster.plain(), [cluster.plain(1, node) for node in cluster.nodes]
    numbers = [worker("CLIENT", "ID") for worker in workers]
    for worker in workers:
        worker.send("BLPOP", "jobs", 0)
    cluster.run(50)
    blocked = [int(each["id"]) for each in listed(admin) if each["flags"] != "N"]
    assert sorted(blocked) == sorted(set(numbers)) and max(numbers) < 1 << 53
    for worker, number in zip(workers, numbers, strict=True):
        assert (admin("CLIENT", "UNBLOCK", number), worker.receive()) == (1, None)
        assert (admin("CLIENT", "KILL", "ID", number), worker.receive()) == (1, CLOSED)
    assert admin("CLIENT", "KILL", "ID", admin("CLIENT", "ID"), "SKIPME", "no") == 1
    assert admin.receive() == CLOSED


def test_client_kill_spares_the_connections_of_nodes(cluster):
    admin, other, usual = (
        cluster.plain(),
        cluster.plain(1, cluster.owner(A)),
        cluster.connect(cluster.owner(C)),
    )
    other.pipeline("SET job 1", "CLIENT LIST")
    cluster.owner(A).server.sessions[other("CLIENT", "ID")].address = "127.0.0.2:1"  # the others share one
    (line,) = listed(admin, "ID", other("CLIENT", "ID"))
    links = sum(map(cluster.links_on, cluster.nodes))
    assert admin.pipeline(*[f"CLIENT KILL {line['addr']}"] * 2) == ["OK", "ERR No such client"]
    assert admin("CLIENT", "KILL", "TYPE", "normal") > admin("CLIENT", "KILL", "TYPE", "replica") == 0
    assert not usual.socket.is_open and len(listed(admin)) == 1
    assert sum(map(cluster.links_on, cluster.nodes)) == links


def test_a_user_of_one_entry_is_logged_and_killed_through_another(cluster):
    entry = cluster.shards[2][1]
    cluster.ask(entry, "ACL", "SETUSER", "app", "on", "nopass", "~*", "+eval", "+info")
    admin, client = cluster.plain(), cluster.plain(1, entry)
    assert client.pipeline("AUTH app x", "CLIENT LIST")[1].startswith("NOPERM")
    assert "missing_nodes" not in client("INFO", "keysizes")
    client("EVAL", "return redis.call('get', 'k')", 0)
    assert [each[each.index("object") + 1] for each in admin("ACL", "LOG")] == ["get", "client|list"]
    assert len(admin("ACL", "LOG", 1)) == 1 and admin.pipeline("ACL LOG RESET", "ACL LOG") == ["OK", []]
    assert (admin("CLIENT", "KILL", "USER", "app"), client.receive()) == (1, CLOSED)


def test_a_dead_node_has_no_clients_but_an_unreachable_one_is_an_error(cluster):
    client = cluster.plain(1)
    cluster.shards[2][1].kill()
    assert client("PUBSUB", "NUMSUB", "news") == ["news", 0]
    cut_off(cluster, cluster.owner(A))
    assert client("CLIENT", "LIST") == f"CLUSTERDOWN {cluster.owner(A).host}:{PORT} does not answer"


def test_pubsub_counts_each_subscriber_and_pattern_once(cluster):
    client, event = cluster.plain(), "__keyevent@0__:set"
    for node in cluster.nodes:
        lines = ("SUBSCRIBE news", f"SUBSCRIBE {event}", "PSUBSCRIBE *", f"SSUBSCRIBE {A}", f"SSUBSCRIBE {C}")
        cluster.plain(0, node).pipeline(*lines)
    assert client("PUBSUB", "NUMSUB", "news", event, "news") == ["news", 6, event, 6, "news", 6]
    assert client("PUBSUB", "SHARDNUMSUB", A, B, C, A) == [A, 6, B, 0, C, 6, A, 6]
    assert client.pipeline("PUBSUB NUMPAT", "PUBSUB CHANNELS n*", "PUBSUB SHARDNUMSUB") == [1, ["news"], []]
    assert sorted(client("PUBSUB", "SHARDCHANNELS")) == [A, C]


# --- logs and reports ------------------------------------------------------------------------------


def test_logs_and_reports_cover_all_shards():
    cluster = PlainCluster(cluster_plain_split_transactions=True)
    client = cluster.plain()
    client.pipeline(
        f"MSET {A} 1 {B} 1 {C} 1", "CONFIG SET slowlog-log-slower-than 0", "SLOWLOG RESET", "KEYS *"
    )
    assert [entry[3] for entry in client("SLOWLOG", "GET", 2)] == [["KEYS", "*"]] * 2
    assert client("SLOWLOG", "LEN") == len(client("SLOWLOG", "GET", -1)) >= 3
    for second, key in enumerate(KEYS):
        cluster.owner(key).server.latency.record("spike", 100 + second, 30 - second)
        cluster.owner(key).server.rdb.last_save_time = 100 - second
    client("HELLO", 3)
    assert client.pipeline("LATENCY LATEST", "LASTSAVE") == [[["spike", 102, 28, 30]], 98]
    assert client("LATENCY", "HISTORY", "spike") == [[100, 30], [101, 29], [102, 28]]
    histogram = client("LATENCY", "HISTOGRAM", "mset")["mset"]
    assert histogram["calls"] == max(histogram["histogram_usec"].values()) == 3
    assert client("MEMORY", "STATS")["allocator-rss.ratio"] == 1
    assert "overhead.hashtable.main" in client("MEMORY", "STATS")["db.0"]
    assert client("MEMORY", "STATS")["keys.count"] == client("MEMORY", "DOCTOR").count("Shard ") == 3


@pytest.mark.parametrize("resp", [2, 3])
def test_every_merge_takes_good_and_bad_arguments(resp):
    cluster = PlainCluster(0)
    client = cluster.plain()
    client("HELLO", resp)
    for spec in [entry.spec for entry in cluster.entry.server.table.all_entries]:
        is_slow = spec.flags & (Flag.ADMIN if spec.runs_on is RunsOn.ALL_SHARDS else Flag.BLOCKING)
        if spec.merged and spec.name != "MONITOR" and not is_slow:
            lines = [f"{spec.name.replace('|', ' ')} {rest}" for rest in ("", "x", "-1", "1 slow")]
            assert not re.search(f"{CLOSED}|see the log|CLUSTERDOWN", str(client.pipeline(*lines))), lines


def test_a_plug_in_runs_on_one_shard_unless_it_declares_more(monkeypatch):
    places = {"one": {}, "all": {"runs_on": RunsOn.ALL_SHARDS, "merged": Merged.SUM}}
    for name, place in places.items():
        spec = CommandSpec(
            name, -1, Flag.NONE, "module", "", "", "", handler=lambda call, value=1: value, **place
        )
        monkeypatch.setitem(COMMANDS, name.encode(), spec)
    *counts, error = PlainCluster(0).plain().pipeline("one", "all", "all text")
    assert counts == [1, 3] and "do not fit" in error


def test_one_shard_does_not_answer_for_database_0(cluster):
    spread, whole, script = cluster.plain(), cluster.plain(1), "return redis.call(unpack(ARGV))"
    for line in ("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "PUBSUB NUMPAT", "KEYS {b}*"):
        for _ in range(2):  # the second call is compiled
            assert "only one shard" in spread("EVAL", script, 1, A, *line.split())
        assert "ERR" not in str(whole("EVAL", script, 1, A, *line.split()))
        assert "cannot run in a transaction" in spread.pipeline("MULTI", line, "DISCARD")[1]
        assert whole.pipeline("MULTI", line, "DISCARD")[1] == "QUEUED"
    spread("SET", "{a}x", 1)
    assert spread("EVAL", script, 1, A, "SCAN", 0, "match", "{a}*") == ["0", ["{a}x"]]
    assert spread("EVAL", script, 0, "TS.QUERYINDEX", "a=b").startswith("ERR")
    assert cluster.ask(cluster.owner(A), "EVAL", script, 0, "DBSIZE") == 1
    assert "only one shard" in spread("DEBUG", "DIGEST") and "shoal backup" in spread("SYNC")


@pytest.mark.parametrize("fault", [cut_off, lambda cluster, node: node.kill()], ids=["silent", "dead"])
def test_a_script_and_a_pattern_do_not_need_another_shard(fault):
    cluster = PlainCluster(0)
    client = cluster.plain()
    fault(cluster, cluster.owner(A))
    digest = client("SCRIPT", "LOAD", "return 7")
    assert client.pipeline(f"SCRIPT EXISTS {digest}", f"EVALSHA {digest} 1 {C}") == [[1], 7]
    assert cluster.plain(1)("PSUBSCRIBE", "*:orders") == ["psubscribe", "*:orders", 1]


# --- streams ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("database", [0, 1])
def test_a_channel_and_a_pattern_keep_the_order_of_their_messages(cluster, database):
    listener, publisher = (cluster.plain(database, cluster.owner(A)) for _ in range(2))
    listener.pipeline("SUBSCRIBE control", "PSUBSCRIBE *:orders")
    publisher.pipeline(
        "MULTI", *[f"PUBLISH {'control' if at % 2 else 'a:orders'} {at}" for at in range(20)], "EXEC"
    )
    cluster.run(200)
    assert [int(message[-1]) for message in listener.drain()] == list(range(20))


def test_a_wide_pattern_in_a_whole_database_outlives_the_faults_of_other_shards(cluster):
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "notify-keyspace-events", "E$")
    listener, client = cluster.plain(1), cluster.plain()
    listener("PSUBSCRIBE", "*")
    for fault in (lambda node: None, cluster.fail_over, lambda node: node.kill()):
        fault(cluster.owner(A))
        client("GET", A)
        cluster.run(1500)
        client.pipeline(*(f"SET {key} 1" for key in KEYS))
        cluster.run(100)
        assert sorted(message[-1] for message in listener.drain()) == sorted(KEYS)
    listener("PUNSUBSCRIBE")
    assert client("PUBSUB", "NUMPAT") == 0


def test_key_events_in_a_whole_database_start_without_a_dead_shard_and_end_at_its_return():
    cluster = PlainCluster(0)
    listener, victim = cluster.plain(1), cluster.owner(A)
    victim.kill()
    cluster.run(5000)
    assert listener("PSUBSCRIBE", "__keyevent@*__:expired")[-1] == 1
    victim.start()
    assert listener.receive() == CLOSED


def test_monitor_shows_each_command_once_as_its_client_has_sent_it(cluster):
    monitor, near, far = cluster.plain(), cluster.plain(), cluster.plain(1, cluster.owner(A))
    near.pipeline(f"GET {A}", f"GET {A}")  # from now on, the compiled loop would forward it
    address = re.search(r"addr=(\S+)", far("CLIENT", "INFO"))[1]
    assert monitor("MONITOR") == "OK"
    lines = [
        f"GET {A}",
        f"DEL {A} {B}",
        "SCAN 0",
        "KEYS *",
        "PING",
        "MULTI",
        f"INCR {A}",
        "EXEC",
        "INFO",
    ]
    near.pipeline(*lines, "CONFIG GET port")
    far("EVAL", "redis.call('set','k','v')", 0)
    cluster.ask(cluster.owner(B), "DEL", B)
    cluster.run(2000)
    shown = [line.split(" ", 1)[1].replace('"', "") for line in monitor.drain()]
    assert [line.partition("] ")[2] for line in shown[:-3] + shown[-1:]] == [*lines, f"DEL {B}"]
    assert set(shown[-3:-1]) == {f"[1 {address}] EVAL redis.call('set','k','v') 0", "[1 lua] set k v"}
    assert monitor("RESET") == "RESET"
    cluster.run(50)
    assert not any(node.server.gates.has_monitors for node in cluster.nodes)


def test_a_monitor_is_disconnected_when_it_could_miss_commands(cluster):
    for change in (cluster.shards[2][1].kill, cluster.shards[2][1].start):
        monitor = cluster.plain()
        assert monitor("MONITOR") == "OK"
        change()
        assert monitor.receive() == CLOSED


def test_a_new_gate_of_the_entry_closes_for_a_client_in_the_compiled_loop(monkeypatch):
    freeze = Gate("freeze", WRITES, "FROZEN", when=lambda g: g.config.hz == 7, on_proxy=True)
    monkeypatch.setattr(server_module, "GATES", (*GATES, freeze))
    cluster = PlainCluster(0)
    client, lines = cluster.plain(1), ("INCR k", "GET k", "INCR k")
    assert client.pipeline(*lines) == [1, "1", 2]
    cluster.ask(cluster.entry, "CONFIG", "SET", "hz", 7)
    assert client.pipeline(*lines) == ["FROZEN", "2", "FROZEN"]
