"""The URL of `shoal up --plain`: it outlives each node, and the commands for local clusters take it."""

from __future__ import annotations

import shlex
import shutil
import signal
import socket

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from shoal.cli.local import nodes
from shoal.cli.local.descriptions import url_of
from shoal.cli.local.state import require_state
from tests.cli.conftest import HOST, ask, eventually, shoal
from tests.cli.local.local_clusters import ALONE, LATER_FIELDS
from tests.cli.local.local_clusters import local as local
from tests.cli.local.single_shard import succeeds
from tests.support.patience import DEADLINE_SECONDS
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes

THREE = ("--detach", "--primaries", 1, "--replicas", 2)
TWO_SHARDS = ("--detach", "--primaries", 2, "--replicas", 0)


def connect(url: str) -> redis.Redis:
    """It never tries again, so one refused connection fails the test."""
    options = {"retry": Retry(NoBackoff(), 0), "socket_timeout": DEADLINE_SECONDS}
    return redis.Redis.from_url(url, decode_responses=True, **options)


def call(url: str, *command: object) -> object:
    with connect(url) as connection:
        return connection.execute_command(*command)


def is_entry(local, index: int, url: str) -> bool:
    with connect(url) as connection:
        address = connection.client_info()["addr"]
        return address in [each["addr"] for each in ask(local.address(index), "CLIENT LIST")]


def start(local, *options: object) -> tuple[str, int]:
    port = free_ports(6)[0]
    return local.run("up", *options, "--plain-port", port, "--json").document["url"], port


def test_the_first_node_that_runs_serves_the_url(local, tmp_path):
    url, port = start(local, *THREE)
    eventually(lambda: is_entry(local, 0, url), "the first node is the entry")
    with connect(url) as connection:
        assert (connection.set("key", "value"), connection.wait(2, 0)) == (True, 2)
    first = require_state(local.directory).processes[0]
    first.signal(signal.SIGKILL)
    eventually(lambda: not first.is_alive(), "it has ended")
    assert is_entry(local, 1, url) and call(url, "GET", "key") == "value"
    refusal = shoal("up", *ALONE, "--port", 0, "--plain-port", port, "--dir", tmp_path / "other").err
    assert f"shoal down --dir {local.directory}" in refusal
    for action, index, entry in (("pause", 1, 2), ("resume", 1, 1), ("kill", 1, 2)):
        assert local.on_node(action, index).status == 0
        assert is_entry(local, entry, url)
    assert local.on_node("restart").status == 0
    eventually(lambda: is_entry(local, 0, url), "the first node has its port again")
    local.on_node("kill", 2)
    local.on_node("kill")
    with socket.create_server((HOST, port)):
        assert f"plain port {port} on {HOST} cannot be used" in local.on_node("restart", 1).err
    assert local.on_node("restart", 1).status == 0 and is_entry(local, 1, url)
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


def test_a_node_that_was_added_serves_the_url_with_tls_in_a_folder_with_a_long_name(local):
    local.directory = local.directory.with_name("long name " * 12 + "end")
    url, _ = start(local, *ALONE, "--tls")
    succeeds("scale", url, "--replicas", 1)
    local.on_node("kill")
    assert call(url, "PING") and shoal("status", url, "--json").document["url"] == url


def test_the_url_leads_the_tool_to_a_cluster_without_any_primary(local):
    url, _ = start(local, "--detach", "--primaries", 1, "--replicas", 1)
    local.on_node("kill")
    assert f"(using node {local.address(1)})" in shoal("check", url).out


def test_a_node_that_was_removed_leaves_the_url_to_the_members(local):
    url, _ = start(local, *THREE)
    call(url, "SET", "key", "value")
    ask(local.address(1), "CLUSTER", "FAILOVER")
    eventually(lambda: local.ask("INFO")["role"] == "slave", "the first node is a replica")
    local.ask("CLUSTER", "RESET")
    assert is_entry(local, 1, url) and call(url, "GET", "key") == "value"


def test_without_their_socket_the_nodes_leave_the_url_to_the_first(local):
    local.directory.mkdir()
    (local.directory / "plain.sock").write_text("a user's file")
    url, _ = start(local, *TWO_SHARDS)
    assert is_entry(local, 0, url) and "cannot share port" in local.succeeds("logs")
    local.succeeds("down", "--delete")
    assert (local.directory / "plain.sock").exists()


def test_the_commands_for_local_clusters_take_the_url(local):
    url, port = start(local, "--detach", "--primaries", 2)
    assert url in succeeds("status", url) and url in succeeds("status", port + 1) and url in succeeds("ls")
    for name, indexes in ((url, range(4)), (port + 1, [1])):
        lines = shoal("logs", name, "-n", 1000, "--json").document["lines"]
        assert {line["port"] - local.port for line in lines} == set(indexes)
    for database in (0, 16):
        assert "names no single node" in shoal("kill", f"{url[:-1]}{database}").err
    for arguments in ((url,), (url, "--dir", local.directory), (port,)):
        assert "nothing was deleted" in shoal("down", "--delete", *arguments).err
    assert local.address(1) in succeeds("kill", url)
    assert call(url, "DBSIZE") == 0  # two shards fail over
    assert local.address(1) in succeeds("restart", url)
    assert local.address(3) in succeeds("pause", url) and local.address(3) in succeeds("resume", url)
    assert local.address(2) in succeeds("stop", port + 2)
    assert "Stopped 3 nodes" in succeeds("down", url)


def test_a_primary_hands_over_before_it_is_stopped_or_restarted(local):
    url, _ = start(local, "--detach", "--primaries", 2)
    assert call(url, "SET", "key", "value")
    assert local.address(1) in succeeds("restart", url)
    assert local.address(1) in succeeds("stop", url)
    assert call(url, "GET", "key") == "value"
    assert local.address(3) in succeeds("stop", url)


def test_a_handover_keeps_the_options_for_sigterm(local):
    directives = ("--save", "", "--shutdown-on-sigterm", "save")
    local.succeeds("up", "--detach", "--primaries", 1, "--replicas", 0, "--", *directives)
    local.ask("SET", "key", "value")
    assert local.on_node("restart").status == 0
    assert local.ask("GET", "key") == "value"


def test_the_host_of_a_url_must_be_that_of_the_cluster(local):
    local.succeeds("up", *ALONE, "--plain-port", 0)
    local.succeeds("down")
    local.downgrade_record((*LATER_FIELDS, "plain_port"), host="127.0.0.2")
    url = url_of(local.directory, require_state(local.directory))
    assert "is not the host" in shoal("down", url.replace("127.0.0.2", "127.0.0.3")).err
    assert "No node was running" in succeeds("down", url)


def test_any_start_finishes_a_conversion_that_was_interrupted(local, monkeypatch, tmp_path):
    local.succeeds("up", *TWO_SHARDS)
    local.ask("SET", "b", "kept")
    assert "first run shoal down" in local.fails("up", "--ensure", "--plain-port", 0)
    local.succeeds("down")
    local.downgrade_record(LATER_FIELDS)
    assert "needs shoal-server" in local.fails("up", "--plain-port", 0, "--server", "false")
    change_settings = nodes.change_settings

    def change_only_the_first(path, settings):
        if path.parent != local.home:
            raise OSError(0, "interrupted")
        change_settings(path, settings)

    with monkeypatch.context() as patch:
        patch.setattr(nodes, "change_settings", change_only_the_first)
        assert "interrupted" in local.fails("up", "--detach", "--plain-port", free_ports(2)[0])
    url = local.run("up", "--detach", "--json").document["url"]
    assert call(url, "MSETNX", "a", 1, "b", 2) and call(f"{url[:-1]}0", "GET", "b") == "kept"
    local.succeeds("down")
    shutil.copytree(local.directory, tmp_path / "copy")  # it fails on a socket


def test_a_folder_of_0_7_stops_splitting_until_its_user_asks_for_that(local):
    split = "cluster-plain-split-transactions"
    local.succeeds("up", *ALONE, "--plain-port", 0)
    local.ask("SET", "key", "kept")
    local.succeeds("down")
    settings = local.home / "server.conf"
    of_0_7 = [line for line in settings.read_text().splitlines(keepends=True) if not line.startswith("#")]
    settings.write_text("".join(of_0_7) + f"{split} yes\n")
    local.succeeds("up", "--detach")
    assert (local.ask("CONFIG", "GET", split), local.ask("GET", "key")) == ({split: "no"}, "kept")
    local.ask("CONFIG", "SET", split, "yes")
    local.ask("CONFIG", "REWRITE")
    local.succeeds("down")
    local.succeeds("up", "--detach")
    assert local.ask("CONFIG", "GET", split) == {split: "yes"}


def test_the_line_about_queues_can_be_pasted(local):
    local.succeeds("up", *ALONE, "--plain-port", free_ports(3)[0])
    url = local.run("status", "--json").document["url"]
    call(url, "RPUSH", "jobs", "old")
    (line,) = (
        line for line in local.succeeds("status", "--clients").splitlines() if line.startswith("queues")
    )
    for command in line.partition(": ")[2].split(" && "):
        succeeds(*shlex.split(command)[1:])
    settings = local.succeeds("status", "--clients")
    assert url in settings and "To lose no job" not in settings
    assert local.ask("INFO")["durable_status"] == "ok"
    with connect(url) as worker:
        assert worker.lpop("jobs") == "old"
        succeeds("kill", url)
        assert call(url, "BLPOP", "jobs", 0)[1] == "old"


def test_a_cluster_that_shrinks_fails_over_or_warns(local):
    local.succeeds("up", "--detach")
    assert local.run("scale", "--primaries", 2, "--json").document["warnings"] == []
    local.on_node("kill")
    eventually(lambda: ask(local.address(3), "INFO")["role"] == "master", "the replica takes over")
    local.succeeds("up", "--ensure")
    assert "With two nodes" in local.succeeds("scale", "--primaries", 1)
    local.succeeds("scale", "--replicas", 0)
    assert local.ask("SET", "key", "value")


def test_up_warns_if_the_user_keeps_the_replicas_from_voting(local):
    assert "Automatic failover needs" in local.succeeds("up", *THREE, "--", "--cluster-replicas-vote", "no")


def test_a_standalone_server_prints_a_url_too(local):
    banner = local.succeeds("up", "--standalone", "--detach")
    (url,) = (line.split('"')[1] for line in banner.splitlines() if line.startswith("Any client"))
    assert call(url, "SET", "greeting", "hello") and local.ask("GET", "greeting") == "hello"
