"""The sections and counters of INFO."""

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from shoal.node.server.monitoring.cluster_info import human_bytes
from shoal.node.server.state.host import NoHost, ProcessFacts
from tests.unit.server.client import Client, World, fields


def info(client: Client, *sections: str) -> dict[str, str]:
    return fields(client("INFO", *sections))


def test_sections_are_chosen_by_name_and_unknown_ones_are_ignored() -> None:
    client = World().client()
    text = client("INFO", "Keyspace", "cpu", "nonsense")
    assert [line for line in text.split("\r\n") if line.startswith("#")] == ["# CPU", "# Keyspace"]
    assert client("INFO", "nonsense") == ""


def test_default_all_and_everything() -> None:
    client = World().client()
    assert "cmdstat_info" not in client("INFO")
    assert "# Modules" in client("INFO") and "# Modules" in client("INFO", "all")
    assert "cmdstat_info" in client("INFO", "everything") and "# Modules" in client("INFO", "everything")


def test_the_identity_of_the_server() -> None:
    found = info(World(port=7001, cluster_enabled=True).client(), "server", "cluster")
    assert found["redis_version"] == "8.8.0" and found["shoal_version"]
    assert (found["redis_mode"], found["tcp_port"], found["run_id"]) == ("cluster", "7001", "a" * 40)
    assert found["cluster_enabled"] == "1"


def test_commands_are_counted_by_name_and_outcome() -> None:
    client = World().client()
    client("SET", "k", "v")
    client("LPUSH", "k", "x")
    client("GET")
    found = info(client, "commandstats", "errorstats", "stats")
    assert found["cmdstat_set"].startswith("calls=1,") and "failed_calls=0" in found["cmdstat_set"]
    assert found["cmdstat_lpush"].endswith("rejected_calls=0,failed_calls=1")
    assert found["cmdstat_get"] == "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0"
    assert (found["errorstat_ERR"], found["errorstat_WRONGTYPE"]) == ("count=1", "count=1")
    assert found["total_error_replies"] == "2"
    assert found["total_commands_processed"] == "2"


def test_connections_bytes_hits_and_misses_are_counted_until_the_reset() -> None:
    world = World()
    client = world.client()
    client("SET", "k", "v")
    client("GET", "k")
    client("GET", "none")
    found = info(client, "stats")
    assert (found["keyspace_hits"], found["keyspace_misses"]) == ("1", "1")
    assert found["total_connections_received"] == "1"
    assert int(found["total_net_input_bytes"]) > 80
    client("CONFIG", "RESETSTAT")
    found = info(client, "stats", "commandstats")
    assert (found["keyspace_hits"], found["total_connections_received"]) == ("0", "0")
    assert "cmdstat_get" not in found


def test_ops_per_second_is_the_recent_rate() -> None:
    world = World()
    client = world.client()
    for _ in range(20):
        for _ in range(5):
            client("PING")
        world.pass_time(100)
    assert info(client, "stats")["instantaneous_ops_per_sec"] == "50"


def test_each_database_with_keys_is_listed_with_its_mean_time_to_live() -> None:
    client = World().client()
    client("SET", "a", 1)
    client("SET", "b", 1, "PX", 4000)
    client("SELECT", 3)
    client("SET", "c", 1)
    found = info(client, "keyspace")
    assert found == {"db0": "keys=2,expires=1,avg_ttl=4000", "db3": "keys=1,expires=0,avg_ttl=0"}


class BigHost(NoHost):
    def facts(self) -> ProcessFacts:
        return ProcessFacts(process_id=42)

    def resident_bytes(self) -> int:
        return 6 << 20


def test_memory_fields_come_from_the_count_and_the_host() -> None:
    world = World()
    world.server.host = BigHost()
    world.server.memory.startup_bytes = 1 << 20
    client = world.client()
    client("SETRANGE", "key", 3 << 20, "v")
    found = info(client, "memory", "server")
    data, clients = world.server.keyspace.data_bytes, int(found["mem_clients_normal"])
    assert 3 << 20 < data < 4 << 20
    assert found["used_memory"] == str(EMPTY_SERVER_BYTES + data + clients)
    assert (found["used_memory_dataset"], found["used_memory_peak_perc"]) == (str(data), "100.00%")
    assert found["used_memory_rss"] == str(6 << 20)
    assert 1.2 < float(found["mem_fragmentation_ratio"]) < 1.5
    assert found["process_id"] == "42"


def test_human_bytes_chooses_a_unit() -> None:
    assert [human_bytes(size) for size in (5, 1536, 5 << 30)] == ["5B", "1.50K", "5.00G"]


def test_an_error_code_of_a_script_cannot_break_its_line() -> None:
    client = World().client()
    client("EVAL", "return {err=ARGV[1]}", 0, "A:b#c made up")
    client.server.statistics.error_counts["X\r\nrole:slave"] += 1
    found = info(client, "errorstats")
    assert found == {"errorstat_A_b_c": "count=1", "errorstat_X__role_slave": "count=1"}


def test_an_error_is_counted_under_the_code_that_its_client_sees() -> None:
    client = World().client()
    for text in ("A\r\nb c", "A\nb", "A b"):
        client("EVAL", "return {err=ARGV[1]}", 0, text)
    assert info(client, "errorstats") == {"errorstat_A": "count=3"}


def test_the_mean_ttl_holds_for_the_largest_ttls_and_for_few_keys_among_many() -> None:
    client = World().client()
    client("MSET", *range(2000))
    for key in ("a", "b", "c"):
        client("SET", key, 1, "PX", 1 << 62)
    assert info(client, "keyspace") == {"db0": f"keys=1003,expires=3,avg_ttl={1 << 62}"}


def test_denials_are_counted_under_their_reason() -> None:
    client = World().client()
    client("ACL", "SETUSER", "ann", "on", "nopass", "+info", "+get", "+config")
    client("AUTH", "ann", "any")
    client("CONFIG", "RESETSTAT")
    for count, command in enumerate(["AUTH nobody any", "DBSIZE", "GET k"], start=1):
        for _ in range(count):
            client(*command.split())
    found = info(client, "stats")
    counts = [found[f"acl_access_denied_{reason}"] for reason in ("channel", "auth", "cmd", "key")]
    assert counts == ["0", "1", "2", "3"]


def test_info_sees_the_commands_before_it_in_the_same_read() -> None:
    client = World().client()
    commands = [line.encode().split() for line in ("SET k v", "GET k", "GET j", "INFO all")]
    request = b"".join(map(encode_command, commands)) * 2
    client.send(request)
    for count, text in enumerate(client.received()[3::4], start=1):
        found = fields(text)
        assert (found["keyspace_hits"], found["keyspace_misses"]) == (str(count), str(count))
        assert found["total_commands_processed"] == str(4 * count - 1)
        assert found["total_net_input_bytes"] == str(len(request))
        assert found["cmdstat_get"].startswith(f"calls={2 * count},")
        assert found["rdb_changes_since_last_save"] == str(count)
    assert count == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("waiting", "ending", "code"),
    [
        ("BLPOP list 0", "REPLICAOF 127.0.0.1 1", "UNBLOCKED"),
        ("WAIT 1 0", "REPLICAOF 127.0.0.1 1", "UNBLOCKED"),
        ("BLPOP list 0", "CLIENT UNBLOCK {id} ERROR", "UNBLOCKED"),
        ("BLPOP list 0", "ACL SETUSER default -blpop; RPUSH list a", "NOPERM"),
        ("BLMOVE list stream LEFT LEFT 0", "RPUSH list a", "WRONGTYPE"),
        ("XREADGROUP GROUP group me BLOCK 0 STREAMS stream >", "XGROUP DESTROY stream group", "NOGROUP"),
    ],
)
def test_a_wait_that_ends_with_an_error_is_one_failed_call(waiting, ending, code):
    world = World()
    waiter, other = world.client(), world.client()
    other("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    waiter.send(f"{waiting}\r\n".encode())
    for line in ending.format(id=waiter.session.id).split(";"):
        other(*line.split())
    found = info(other, "commandstats", "errorstats")
    counts = found[f"cmdstat_{waiting.split()[0].lower()}"]
    assert counts.startswith("calls=1,") and counts.endswith("rejected_calls=0,failed_calls=1")
    assert found[f"errorstat_{code}"] == "count=1"


@pytest.mark.slow
def test_keysizes_counts_each_lasting_key_once_while_others_write():
    world = World()
    asker, writer = world.client(), world.client()
    for number in range(70_000):
        asker.session.db.load(b"{%d}%d" % (number % 2 * number, number), b"12345", None)
    asker.send(b"INFO keysizes cpu\r\n")
    assert asker.received() == []
    while not (replies := asker.received()):
        for number in range(20_000):
            writer.session.db.load(b"{0}new %d" % number, b"", None)
        assert writer("PING") == "PONG"
        world.pass_time(1)
    assert replies[0].startswith("# CPU") and "\r\n\r\n# Keysizes\r\n" in replies[0]
    assert fields(replies[0])["db0_distrib_strings_sizes"].split(",")[-1] == "4=70000"
