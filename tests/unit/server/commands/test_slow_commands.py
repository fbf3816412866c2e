"""SLOWLOG and LATENCY."""

from typing import Any

import pytest

from shoal.node.server.monitoring.latency import percentiles_us
from tests.unit.server.client import World


def slow_world(threshold_us: int) -> World:
    world = World(slowlog_log_slower_than=threshold_us)
    world.timer.step_us = 20_000
    return world


def test_a_blocked_command_is_logged_when_it_is_served() -> None:
    world = slow_world(0)
    waiting, client = world.client(), world.client()
    waiting.send(b"BLPOP l 0\r\n")
    assert client("SLOWLOG", "LEN") == 0
    client("RPUSH", "l", "x", "y")
    client("LPOP", "l")
    assert [entry[3] for entry in client("SLOWLOG", "GET")][:3] == [
        ["LPOP", "l"],
        ["BLPOP", "l", "0"],
        ["RPUSH", "l", "x", "y"],
    ]


def test_slow_set_commands_are_logged_at_any_position_in_a_pipeline() -> None:
    world = slow_world(10_000)
    client = world.client()
    client.send(b"PING\r\nSADD s x\r\nSINTER s s\r\nKEYS *\r\nSCARD s\r\nSCARD s\r\nPING\r\n")
    while world.server.wants_turn:  # each command exceeds the client's time slice
        world.pass_time(0)
    client.received()
    logged = [" ".join(entry[3]) for entry in client("SLOWLOG", "GET")]
    assert logged[::-1] == ["PING", "SADD s x", "SINTER s s", "KEYS *", "SCARD s", "SCARD s", "PING"]


def test_slow_commands_are_kept_newest_first_and_secrets_are_not() -> None:
    world = slow_world(10_000)
    client = world.client()
    client("CONFIG", "SET", "requirepass", "secret", "maxclients", 9)
    client("AUTH", "secret")
    client("SET", "k", "x" * 200)
    newest, second, third = client("SLOWLOG", "GET")
    assert newest[3] == ["SET", "k", "x" * 128 + "... (72 more bytes)"]
    assert second[3] == ["AUTH", "(redacted)"]
    assert third[3] == ["CONFIG", "SET", "requirepass", "(redacted)", "maxclients", "9"]
    assert newest[2] == 20_000 and newest[4] == "127.0.0.1:50000"


@pytest.mark.parametrize(
    "line",
    [
        "MIGRATE host 1 auth 0 1000 AUTH secret",
        "MIGRATE host 1 k 0 1000 AUTH first AUTH2 user secret",
        "HELLO 2 SETNAME auth AUTH default secret",
    ],
)
def test_an_earlier_argument_named_auth_does_not_reveal_a_password(line: str) -> None:
    client = slow_world(10_000).client()
    client(*line.split())
    (entry,) = client("SLOWLOG", "GET")
    assert entry[3][-1] == "(redacted)"


def test_slow_reads_are_logged_at_any_position_in_a_pipeline() -> None:
    world = slow_world(10_000)
    client = world.client()
    client.send(b"LRANGE list 0 -1\r\nPING\r\nHGETALL hash\r\nGET string\r\n")
    while world.server.wants_turn:
        world.pass_time(0)
    assert len(client.received()) == 4
    logged = [entry[3] for entry in client("SLOWLOG", "GET")]
    assert logged == [["GET", "string"], ["HGETALL", "hash"], ["PING"], ["LRANGE", "list", "0", "-1"]]


def test_a_slow_command_is_logged_with_its_own_client() -> None:
    world = slow_world(10_000)
    first, second = world.client("127.0.0.1:1"), world.client("127.0.0.1:2")
    get = b"*2\r\n$3\r\nGET\r\n$1\r\n%b\r\n"
    world.server.receive_all([(first.session, get % b"a"), (second.session, get % b"b")])
    assert first.received() == [None]
    logged = [(entry[3], entry[4]) for entry in first("SLOWLOG", "GET")]
    assert logged == [(["GET", "b"], "127.0.0.1:2"), (["GET", "a"], "127.0.0.1:1")]


def test_the_slow_log_is_counted_bounded_and_emptied() -> None:
    client = slow_world(0).client()
    client("CONFIG", "SET", "slowlog-max-len", 2)
    for _ in range(4):
        client("PING")
    assert client("SLOWLOG", "LEN") == 2
    assert len(client("SLOWLOG", "GET", 1)) == 1
    assert client("SLOWLOG", "GET", -2) == "ERR count should be greater than or equal to -1"
    client("CONFIG", "SET", "slowlog-log-slower-than", -1)
    client("SLOWLOG", "RESET")
    assert client("SLOWLOG", "LEN") == 0


def test_spikes_are_noticed_by_kind_of_command_once_a_threshold_is_set() -> None:
    world = slow_world(-1)
    client = world.client()
    client("KEYS", "*")
    assert client("LATENCY", "LATEST") == []
    client("CONFIG", "SET", "latency-monitor-threshold", 20)
    client("LATENCY", "RESET")
    client("KEYS", "*")
    world.pass_time(1000)
    client("GET", "k")
    world.pass_time(1000)
    world.timer.step_us = 30_000
    client("GET", "k")
    now = world.server.keyspace.now_ms // 1000
    latest: Any = client("LATENCY", "LATEST")
    assert ["fast-command", now, 30, 30] in latest
    assert client("LATENCY", "HISTORY", "fast-command") == [[now - 1, 20], [now, 30]]
    assert client("LATENCY", "GRAPH", "fast-command").startswith("fast-command - high 30 ms, low 20 ms")
    assert "fast-command: 2 spikes, 25 ms on average, 30 ms at worst." in client("LATENCY", "DOCTOR")
    assert client("LATENCY", "RESET", "fast-command", "none", "fast-command") == 1


def test_distributions_by_command_and_by_container() -> None:
    world = slow_world(-1)
    client = world.client()
    client("SET", "k", "v")
    client("CONFIG", "RESETSTAT")
    world.timer.step_us = 3
    client("GET", "k")
    client("CONFIG", "GET", "port")
    found = client("LATENCY", "HISTOGRAM", "get", "config", "blabla")
    by_name = dict(zip(found[::2], found[1::2], strict=True))
    assert by_name["get"] == ["calls", 1, "histogram_usec", [4, 1]]
    assert set(by_name) == {"get", "config|get", "config|resetstat"}


def test_a_percentile_is_the_upper_bound_of_its_bucket() -> None:
    histogram = [0] * 64
    histogram[3], histogram[10] = 99, 1
    assert percentiles_us(histogram, [0, 50, 99, 99.9, 100]) == (8, 8, 8, 1024, 1024)


def test_slow_active_expiry_is_recorded_as_a_latency_spike() -> None:
    world = World(latency_monitor_threshold=20)
    client = world.client()
    client("SET", "k", "v", "PX", 5)
    world.pass_time(100)
    assert "expire-cycle" not in str(client("LATENCY", "LATEST"))
    client("SET", "k", "v", "PX", 5)
    world.timer.step_us = 30_000
    world.pass_time(100)
    assert ["expire-cycle", 30, 30] in [[name, *took] for name, _, *took in client("LATENCY", "LATEST")]


@pytest.mark.parametrize("threshold", [-1, 2**63 - 1])
def test_commands_run_with_the_highest_thresholds(threshold: int) -> None:
    client = World(slowlog_log_slower_than=threshold, latency_monitor_threshold=2**63 - 1).client()
    assert client("SET", "k", "v") == "OK"
    assert client("SLOWLOG", "LEN") == 0
