"""A standalone server, `up --ensure`, metrics ports, plug-ins, and how commands find a local server."""

from __future__ import annotations

import io
import json
import os
import signal
import socket
import subprocess
from contextlib import nullcontext
from pathlib import Path
from urllib.request import urlopen

import pytest
import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local import ports, startup
from shoal.cli.local.state import LocalCluster, load_state, require_state, save_state
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.support.processes import identify
from tests.cli.conftest import HOST, ask, client, eventually, shoal, shoal_command, shoal_process
from tests.cli.local.local_clusters import AOF, read_document
from tests.cli.local.local_clusters import local as local
from tests.support.patience import DEADLINE_SECONDS
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes

STANDALONE = ("--standalone", "--detach")


@pytest.fixture
def root(tmp_path, monkeypatch):
    """The folder of the default directories."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    yield tmp_path / "shoal"
    for path in tmp_path.glob("shoal/*/cluster.json"):
        for process in require_state(path.parent).processes:
            if process.pid != os.getpid():
                process.signal(signal.SIGKILL)


def record(root: Path, first: int, *, count: int = 1, is_running: bool = False) -> Path:
    """Record a cluster, or on 6379 a standalone server. This process stands for its nodes."""
    own = (identify(os.getpid()),) * count * is_running
    nodes = tuple(range(first, first + count))
    save_state(root / str(first), LocalCluster(HOST, nodes, count, 0, True, own, standalone=first == 6379))
    return root / str(first)


@pytest.mark.smoke
def test_a_standalone_server_is_found_without_arguments_and_keeps_its_data(root, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    started = shoal_process("up", *STANDALONE, "--tls", "--port", 0, "--", "--maxmemory", "50mb")
    assert started.status == 0, started
    assert "Shell            shoal cli --askpass" in started.lines
    assert "Stop             shoal down (keeps the data)" in started.lines
    assert shoal_process("cli", input="SELECT 5\nMSET a 1 b 2\n").lines == ["OK", "OK"]
    (node,) = shoal("status", "--json").document["nodes"]
    port = node["address"].rpartition(":")[2]
    assert (node["state"], node["keys"]) == ("ok", 2)
    assert shoal("pause", port).status == 0 and " paused " in shoal("status").out
    assert shoal("resume", port).status == 0
    assert "Ready to accept" in shoal("logs").out
    assert shoal("down").lines == [f"[OK] Stopped the server on port {port}."]
    assert "is not running" in shoal("status", port).out

    again = shoal_process("up", port, "--detach", "--json", *AOF).document
    assert again["standalone"] and again["directives"] == ["--maxmemory", "50mb", "--appendonly", "yes"]
    assert shoal("kill", port).status == shoal_process("restart", port).status == 0
    assert shoal("status", "--json").document["nodes"][0]["keys"] == 2
    assert shoal("down", port, "--delete").status == 0
    assert not list(root.iterdir())


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--standalone --replicas 1", "--replicas is for a cluster"),
        ("--standalone --single-shard", "--single-shard is for a cluster"),
        ("--standalone -- --cluster-enabled yes", "no cluster mode"),
        ("--standalone -- --port 1", "--standalone --port 1"),
        ("-- --metrics-port 65535", "would get metrics port 65536"),
    ],
)
def test_options_that_cannot_work_are_refused(local, words, said):
    assert said in shoal(*local.argv("up", *words.split())).err
    assert not local.directory.exists()


def test_a_folder_keeps_its_kind(root):
    assert "holds a standalone server" in shoal("up", "--dir", record(root, 6379), "--primaries", 3).err
    assert "holds a cluster" in shoal("up", "--dir", record(root, 7000), "--standalone").err


def test_a_taken_default_port_gets_advice(monkeypatch):
    with socket.create_server((HOST, 0)) as other:
        port = other.getsockname()[1]
        monkeypatch.setattr(ports, "DEFAULT_PORT", port)
        with pytest.raises(CliError, match=r"Redis may be running there.*--standalone --port 6380"):
            ports.require_free_ports(LocalCluster(HOST, (port,), 1, 0, standalone=True), [port], ())


@pytest.mark.smoke
def test_ensure_starts_only_what_is_down_and_each_node_has_its_metrics_port(local):
    metrics = free_ports(2)[0]
    words = ("--ensure", "--json", "--primaries", 2, "--replicas", 0, "--", "--metrics-port", metrics)
    racing = [
        subprocess.Popen(shoal_command(*local.argv("up", *words)), stdout=subprocess.PIPE) for _ in "ab"
    ]
    first, second = (json.loads(each.communicate(timeout=DEADLINE_SECONDS)[0]) for each in racing)
    assert first["nodes"] == second["nodes"] and [each.returncode for each in racing] == [0, 0]

    assert "add --ensure" in shoal(*local.argv("up", "--detach")).err
    assert "other directives" in shoal(*local.argv("up", "--ensure", "--", "--maxmemory", "1gb")).err
    for action, index in (("pause", 0), ("kill", 1)):
        assert shoal(action, local.port + index, "--dir", local.directory).status == 0
    nodes = json.loads(local.succeeds("up", *words))["nodes"]
    assert [old["pid"] == new["pid"] for old, new in zip(first["nodes"], nodes, strict=True)] == [True, False]
    assert local.ask("SET", "b", "1")
    assert [node["metrics_port"] for node in nodes] == [metrics, metrics + 1]
    with urlopen(f"http://{HOST}:{metrics + 1}/metrics", timeout=DEADLINE_SECONDS) as page:
        assert f'tcp_port="{local.port + 1}"'.encode() in page.read()


def test_plug_ins_are_found_from_the_folder_of_a_node_and_after_a_restart(local, monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[3] / "deploy")
    plug_ins = ("--", "--load-commands", "tags", "--load-commands", "plug-ins/greeting.py")
    started = shoal_process(*local.argv("up", *STANDALONE, *plug_ins), env={"PYTHONPATH": "plug-ins"})
    assert started.status == 0, started
    monkeypatch.chdir(local.directory)
    assert local.on_node("restart").status == 0
    local.succeeds("down")
    local.succeeds("up", "--detach")
    with client(local.address(0)) as connection:
        assert {"tags", "greeting"} <= {module["name"] for module in connection.module_list()}


def test_the_nodes_of_a_killed_foreground_up_save_and_stop(local):
    with local.start_in_foreground("--standalone") as process:
        read_document(process)
        ask(local.address(0), "SET", "key", "value")
        process.kill()
    eventually(lambda: not require_state(local.directory).alive, "the node stops")
    assert b"value" in (local.home / "dump.rdb").read_bytes()


@pytest.mark.smoke
def test_ctrl_c_before_the_nodes_are_ready_is_an_interrupt(local, tmp_path):
    local.server = tmp_path / "never-ready"
    local.server.write_text("#!/bin/sh\nexec sleep 600\n")
    local.server.chmod(0o700)
    with local.start_in_foreground("--standalone") as process:
        eventually(lambda: bool((state := load_state(local.directory)) and state.alive), "the node starts")
        process.send_signal(signal.SIGINT)
        assert (process.communicate(timeout=DEADLINE_SECONDS)[1], process.returncode) == (
            "Interrupted.\n",
            130,
        )
    assert not require_state(local.directory).alive


@pytest.mark.parametrize(
    ("field", "values", "seconds"),
    [
        ("loading", [1] * 20, 140),
        ("master_sync_read_bytes", range(1, 21), 140),
        ("master_sync_read_bytes", [1, 2] * 10, 50),
        ("loading", [], 40),
    ],
)
async def test_a_start_waits_as_long_as_data_arrives(field, values, seconds, autojump_clock, monkeypatch):
    readings = iter(values)

    async def read_info(link):
        return {field: str(next(readings, 0))}

    monkeypatch.setattr(startup, "connected", lambda *arguments: nullcontext())
    monkeypatch.setattr(startup, "read_info", read_info)
    printer = Printer(out=io.StringIO())
    await startup.until_stalled([Address(HOST, 1)], Credentials(), printer, startup.Progress(), 40)
    assert trio.current_time() == seconds
    assert printer.out.getvalue().count("Waiting") == bool(values)
