"""up, down and status: creating and restarting a local cluster without leaking processes."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import redis.cluster
import trio

from shoal.cli.local.nodes import STOP_TIMEOUT, until_stopped
from shoal.cli.local.state import load_state, save_state
from shoal.support.processes import ProcessIdentity, start_of
from tests.cli.conftest import (
    HOST,
    SHOAL_SERVER,
    ask,
    eventually,
    shoal,
    shoal_command,
    shoal_process,
)
from tests.cli.local.local_clusters import ALONE, Bench, node_timeout, read_document
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_SERVER, needs
from tests.support.ports import free_ports

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER)]


@pytest.fixture
def bench(server_program: Path, tmp_path: Path) -> Iterator[Bench]:
    bench = Bench(server_program, tmp_path / "cluster")
    yield bench
    recorded = load_state(bench.directory)
    for process in recorded.processes if recorded else ():
        process.signal(signal.SIGKILL)


def test_a_detached_cluster_starts_shows_its_status_and_stops(bench: Bench) -> None:
    started = bench.run("up", "--detach", "--json")
    assert started.status == 0, started
    ready = started.document
    assert len(ready["seeds"]) == 6
    assert [node["role"] for node in ready["nodes"]] == ["primary"] * 3 + ["replica"] * 3
    for node in ready["nodes"][3:]:
        assert ask(node["address"], "ROLE")[3] == "connected"
    with redis.cluster.RedisCluster(host=HOST, port=bench.port) as client:
        assert client.set("a", "1") and client.set("b", "2") and client.set("c", "3")
    assert shoal_process("check", ready["seeds"][5]).status == 0
    status = bench.run("status")
    assert status.status == 0, status
    assert len(status.lines) == 7
    pids = [node["pid"] for node in ready["nodes"]]
    stopped = bench.run("down")
    assert stopped.lines == ["[OK] Stopped 6 nodes."]
    assert all(start_of(pid) is None for pid in pids)
    gone = bench.run("status", "--json")
    assert gone.status == 1
    assert {node["state"] for node in gone.document["nodes"]} == {"down"}


def test_a_detached_cluster_survives_a_closed_output_pipe(bench: Bench) -> None:
    started = subprocess.Popen(
        shoal_command(*bench.argv("up", "--detach")), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    assert started.stdout is not None
    started.stdout.close()
    started.wait(DEADLINE_SECONDS)
    assert bench.run("status").status == 0
    assert bench.run("down").lines == ["[OK] Stopped 6 nodes."]


@pytest.mark.parametrize(
    "own_dir", ["", *(pytest.param(how, marks=pytest.mark.slow) for how in ("directive", "CONFIG SET"))]
)
def test_a_node_that_takes_long_to_save_is_not_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own_dir: str
) -> None:
    monkeypatch.setattr("shoal.cli.local.nodes.STOP_TIMEOUT", 0.3)
    bench = Bench(SHOAL_SERVER, tmp_path / "cluster")
    options = (*ALONE, "--", "--dir", tmp_path) if own_dir else ALONE
    if own_dir == "CONFIG SET":
        assert bench.run("up", *ALONE, "--", "--enable-protected-configs", "yes").status == 0
        assert ask(bench.address(0), "CONFIG", "SET", "dir", str(tmp_path))
    else:
        assert bench.run("up", *options).status == 0
    for number in range(30):
        assert ask(bench.address(0), "SET", f"key:{number}", number)
    ask(bench.address(0), "CONFIG", "SET", "rdb-key-save-delay", 130_000 if own_dir else 50_000)
    stopped = shoal(*bench.argv("down"))
    assert (stopped.out, stopped.err) == ("[OK] Stopped 1 node.\n", "")
    if own_dir == "CONFIG SET":
        (settings,) = tmp_path.glob("cluster/*/server.conf")
        (tmp_path / "dump.rdb").rename(settings.with_name("dump.rdb"))
        options = ALONE
    assert bench.run("up", *options).status == 0
    assert ask(bench.address(0), "DBSIZE") == 30
    assert bench.run("down").status == 0


async def test_a_node_that_has_just_saved_gets_time_to_exit(tmp_path: Path, autojump_clock) -> None:
    exits_at = trio.current_time() + STOP_TIMEOUT + 1
    await until_stopped(tmp_path, lambda: trio.current_time() >= exits_at)
    assert trio.current_time() >= exits_at


def test_data_and_roles_survive_a_restart_from_the_same_directory(bench: Bench) -> None:
    options = ["--primaries", 2, "--replicas", 0, "--detach", "--json"]
    assert bench.run("up", *options, "--", "--save", "3600 1").status == 0
    with redis.cluster.RedisCluster(host=HOST, port=bench.port) as client:
        for number in range(50):
            client.set(f"key:{number}", number)
    before = {node["id"] for node in bench.run("status", "--json").document["nodes"]}
    assert bench.run("down").status == 0
    again = bench.run("up", "--detach", "--json", "--", "--save", "3600 1")
    assert again.status == 0, again
    assert {node["id"] for node in again.document["nodes"]} == before
    with redis.cluster.RedisCluster(host=HOST, port=bench.port) as client:
        assert [client.get(f"key:{number}") for number in range(50)] == [
            b"%d" % number for number in range(50)
        ]
    other = bench.run("up", "--primaries", 3)
    assert (other.status, "a cluster is running" in other.err) == (1, True)
    assert bench.run("down").status == 0
    other = bench.run("up", "--primaries", 3)
    assert (other.status, "holds 2 primaries" in other.err) == (1, True)


def test_a_server_under_nohup_outlives_its_terminal(bench: Bench) -> None:
    with bench.start_in_foreground("--standalone", on_hangup=signal.SIG_IGN) as process:
        read_document(process)
        process.send_signal(signal.SIGHUP)
        status = bench.run("status").status
        process.terminate()
    assert (status, process.returncode) == (0, 0)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_stops_all_nodes_of_a_foreground_cluster(bench: Bench, number: signal.Signals) -> None:
    process = bench.start_in_foreground("--primaries", 1, "--replicas", 1)
    try:
        ready = read_document(process)
        process.send_signal(number)
        assert process.wait(DEADLINE_SECONDS) == 0
    finally:
        process.kill()
        process.communicate()
    assert all(start_of(node["pid"]) is None for node in ready["nodes"])


def test_a_signal_before_the_cluster_is_ready_leaves_nothing_behind(bench: Bench) -> None:
    process = bench.start_in_foreground()
    try:
        eventually(lambda: bool((state := load_state(bench.directory)) and state.alive), "nodes start")
        process.send_signal(signal.SIGTERM)
        assert process.wait(DEADLINE_SECONDS) == 1
    finally:
        process.kill()
        process.communicate()
    recorded = load_state(bench.directory)
    assert recorded is not None and not recorded.alive
    assert bench.run("up", "--detach").status == 0, "and the half-formed cluster can be started afresh"
    assert bench.run("down").status == 0


def test_an_exited_node_is_reported_and_the_others_keep_running(bench: Bench) -> None:
    process = subprocess.Popen(
        shoal_command(*bench.argv("up", "--primaries", 2, "--replicas", 0)),
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        lines = iter(process.stdout.readline, "")
        assert any(line.startswith("Stop ") for line in lines)
        recorded = load_state(bench.directory)
        assert recorded is not None
        os.kill(recorded.processes[1].pid, signal.SIGKILL)
        assert any(line == f"Node {bench.port + 1} ended with status -9.\n" for line in lines)
        assert ask(bench.address(0), "PING")
        assert bench.run("status").status == 1
        os.kill(recorded.processes[0].pid, signal.SIGTERM)
        assert process.wait(DEADLINE_SECONDS) == 1
    finally:
        process.kill()
        process.communicate()


def test_a_busy_port_is_an_error_before_anything_starts(bench: Bench) -> None:
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind((HOST, bench.port + 3 + 10000))
        other.listen()
        refused = bench.run("up")
    assert refused.status == 1
    assert f"bus port {bench.port + 3 + 10000} on {HOST} cannot be used" in refused.err
    assert not bench.directory.exists()


def test_a_node_that_dies_at_the_start_shows_its_log_and_stops_all(bench: Bench) -> None:
    refused = bench.run("up", "--", "--no-such-directive", "1")
    assert refused.status == 1
    assert "ended during start-up" in refused.err
    assert "\n   >>> 'no-such-directive" in refused.err
    recorded = load_state(bench.directory)
    assert recorded is not None and not recorded.alive


def test_a_missing_server_is_named(bench: Bench) -> None:
    refused = shoal_process("up", "--dir", bench.directory, "--server", "/nonexistent/server")
    assert refused.status == 1
    assert "/nonexistent/server" in refused.err and "SHOAL_SERVER" in refused.err
    assert (
        shoal_process("up", "--dir", bench.directory, env={"SHOAL_SERVER": "/nonexistent/server"}).status == 1
    )


def test_without_a_record_down_and_status_say_what_to_do(bench: Bench) -> None:
    for command in ("down", "status"):
        result = bench.run(command)
        assert result.status == 1
        assert "start one with shoal up" in result.err
    bench.directory.mkdir()
    record = bench.directory / "cluster.json"
    record.write_text("{")
    assert "move it away" in bench.run("down").err
    record.unlink()


def test_the_default_directory_follows_xdg_state_home(tmp_path: Path) -> None:
    result = shoal_process("status", "--port", 7123, env={"XDG_STATE_HOME": str(tmp_path)})
    assert f"no cluster in {tmp_path}/shoal/7123" in result.err


def test_a_reused_pid_is_not_signaled(bench: Bench) -> None:
    assert bench.run("up", "--detach", "--primaries", 1, "--replicas", 0).status == 0
    assert bench.run("down").status == 0
    recorded = load_state(bench.directory)
    assert recorded is not None
    with subprocess.Popen(["sleep", "60"]) as bystander:
        stale = ProcessIdentity(bystander.pid, recorded.processes[0].started)
        save_state(bench.directory, replace(recorded, processes=(stale,)))
        assert bench.run("down").lines == ["[OK] No node was running."]
        assert bystander.poll() is None
        bystander.kill()


def test_set_timeout_survives_a_restart(bench: Bench) -> None:
    assert bench.run("up", *ALONE).status == 0
    assert node_timeout(bench) == "5000"
    changed = shoal("set-timeout", bench.address(0), "4000")
    assert changed.status == 0, changed
    assert bench.run("down").status == 0
    assert bench.run("up", "--detach").status == 0
    assert node_timeout(bench) == "4000"
    assert bench.run("down").status == 0
    assert bench.run("up", "--detach", "--node-timeout", 6000).status == 0
    assert node_timeout(bench) == "6000"


def test_missing_configuration_files_are_created(bench: Bench) -> None:
    assert bench.run("up", *ALONE).status == 0
    assert bench.run("down").status == 0
    for file in bench.directory.glob("*/server.conf"):
        file.unlink()
    assert bench.run("up", "--detach").status == 0
    assert shoal("set-timeout", bench.address(0), "4000").status == 0


def test_a_new_cluster_takes_the_password_it_is_given(bench: Bench) -> None:
    password = 'it\'s "5 €" \\x41'
    made = bench.run("up", "--detach", "--primaries", 1, "--replicas", 1, "-a", password)
    assert made.status == 0, made
    assert password not in made.out
    assert bench.run("status", "-a", password).status == 0, "replicas log in with it as well"
    assert "wants a password: add -a" in shoal("check", bench.address(0)).err
    assert node_timeout(bench, password=password) == "5000"
    for file in bench.directory.glob("*/server.conf"):
        assert file.stat().st_mode & 0o077 == 0, "others cannot read it"
    assert bench.run("down").status == 0
    assert "refused the login" in bench.run("up", "--detach", "-a", "wrong").err
    assert bench.run("up", "--detach", "-a", password).status == 0


def test_requirepass_without_the_password_option_is_refused(bench: Bench) -> None:
    refused = bench.run("up", "--", "--requirepass", "x")
    assert (refused.status, "shoal up -a PASSWORD" in refused.err) == (1, True)
    assert not bench.directory.exists()


def test_an_unwritable_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for folder, problem in (("/proc/shoal", "cannot write to"), (tmp_path / "file", "cannot read")):
        refused = shoal_process("up", "--port", free_ports(6)[0], "--dir", folder)
        assert (refused.status, refused.err.count("\n")) == (1, 1)
        assert f"{problem} {folder}" in refused.err and "--dir" in refused.err
