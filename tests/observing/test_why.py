"""`shoal why` names the cause of staged problems."""

from __future__ import annotations

import re
import sys
from contextlib import ExitStack, contextmanager

import hiredis
import pytest

from shoal import Cluster
from shoal.cli.local.selection import select_to_connect
from shoal.cli.supervisor.ports import reserve_port
from tests.cli.conftest import shoal, shoal_command, shoal_process
from tests.cli.terminals import on_terminal
from tests.observing.tools import PATIENT, expect
from tests.processes.launcher import SHOAL
from tests.processes.nodes import ask, form_cluster, running_cluster, running_node, running_nodes
from tests.processes.persistence.full_disks import fill, fill_disk, on_small_disk
from tests.support.patience import attempts
from tests.support.peers import REDIS7_SERVER, needs

pytestmark = pytest.mark.processes

CLUSTER_MODE = (
    "--cluster-enabled",
    "yes",
    "--cluster-node-timeout",
    "1000",
    "--repl-diskless-sync-delay",
    "0",
)
BOTH = pytest.mark.parametrize(
    "server",
    [
        pytest.param(SHOAL, id="shoal"),
        pytest.param((str(REDIS7_SERVER),), id="redis", marks=needs(REDIS7_SERVER)),
    ],
)


@pytest.fixture
def nodes(tmp_path, server):
    """Three primaries, and a replica of the first."""
    with running_nodes(
        tmp_path, 4, *CLUSTER_MODE, "--cluster-node-timeout", "60000", command=server
    ) as nodes:
        form_cluster(nodes, 3)
        yield nodes


@pytest.fixture
def closed_port():
    with ExitStack() as stack:
        yield reserve_port(stack)


def configure(nodes, *settings):
    for node in nodes:
        node.ask("CONFIG", "SET", *settings)


@BOTH
def test_wrong_password_then_replica_too_old_then_majority_lost(nodes):
    first, second, third, replica = nodes
    replica.ask("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
    replica.ask("CONFIG", "SET", "cluster-replica-validity-factor", 1, "repl-ping-replica-period", 1)
    replica.ask("CLIENT", "KILL", "TYPE", "master")
    assert "masterauth" in expect(["wrong-password"], replica.address)

    assert any(int(replica.info()["master_link_down_since_seconds"]) > 3 for _ in attempts())
    configure(nodes, "cluster-node-timeout", 1000)
    first.kill()
    text = expect(["replica-too-old", "node-down"], first.address, third.address)
    assert f"shoal failover {third.address} {replica.address} --force" in text
    assert "allows 3 seconds" in text

    second.kill()
    for survivor in (third, replica):  # no advice gives a node up before they have timed it out
        assert any(survivor.ask("CLUSTER", "NODES").count("master,fail") == 2 for _ in attempts())
    text = expect(["majority-lost", "replica-too-old", "node-down", "node-down"], "a", third.address)
    assert "2 of the 3 primaries" in text
    assert f"shoal fix {third.address} --fix-with-unreachable-primaries" in text
    assert "--force" not in text, "it needs the votes of a majority"


@BOTH
def test_open_slot_then_uncovered_slot(nodes):
    first, second, *_ = nodes
    assert f"MOVED 3300 {first.address}" in expect([], "b", second.address)
    second.ask("CLUSTER", "SETSLOT", 3300, "IMPORTING", first.ask("CLUSTER", "MYID"))
    first.ask("CLUSTER", "SETSLOT", 3300, "MIGRATING", second.ask("CLUSTER", "MYID"))
    assert f"ASK to {second.address}" in expect(["open-slot"], "b", first.address)
    unaffected = shoal("why", 3301, first.address)
    assert "[OK] No problem affects this slot.\n[WARNING] The cluster has other problems" in unaffected.out

    first.ask("CLUSTER", "DELSLOTS", 7)
    assert "No node owns slot 7." in expect(["uncovered-slot"], 7, second.address)


@BOTH
def test_wrong_announced_address_then_blocked_bus_port(nodes, closed_port):
    first, second, third, _ = nodes
    for port in (closed_port, second.port):
        third.ask("CONFIG", "SET", "cluster-announce-port", port)
        for seed in (third, first):
            assert any(f":{port}, but" in expect(["wrong-address"], "a", seed.address) for _ in attempts())
    third.ask("CONFIG", "SET", "cluster-announce-port", 0, "cluster-announce-bus-port", closed_port)
    text = expect(["bus-blocked"], third.port, "--as", "node", first.address)
    assert f"{third.address} is running, but its bus port {closed_port} is blocked" in text


def test_wrong_secret_on_the_bus(tmp_path):
    with running_cluster(tmp_path, 3, 0, "--cluster-secret", "a" * 16) as nodes:
        configure(nodes, "cluster-node-timeout", 600_000)
        nodes[1].ask("CONFIG", "SET", "cluster-secret", "b" * 16)
        assert f"{nodes[1].address} and its peers" in expect(["wrong-password"], "cluster", nodes[0].address)


def test_equal_epochs_in_a_partition():
    with Cluster(replicas=0, config={"cluster-node-timeout": 1000}) as cluster:
        first, second, _ = cluster.nodes
        cluster.partition(first)
        assert ask(first.port, "CLUSTER", "BUMPEPOCH") == ask(second.port, "CLUSTER", "BUMPEPOCH")
        text = expect(["bus-blocked", "minority", "no-replica", "equal-epochs"], first.id, cluster.url)
        assert "the same config epoch, 4" in text
        cluster.heal()
        expect([], "cluster", cluster.url)
        assert "had the same config epoch" in shoal("events", cluster.url).out


def test_a_client_without_cluster_support(tmp_path):
    def cautions() -> list[str]:
        outcome = shoal("why", "cluster", first.address, "--json")
        assert outcome.status == 0
        return [each["cause"] for each in outcome.document["cautions"]]

    with running_cluster(tmp_path, 2) as (first, second):
        for command in [("GET", "a"), ("MGET", "b", "c")] * 10:
            with pytest.raises(hiredis.ReplyError):
                first.ask(*command)
        assert cautions() == ["client-moved", "client-crossslot"]
        for node in (second, first):
            node.ask("CLUSTER", "SETSLOT", 1, "NODE", second.ask("CLUSTER", "MYID"))
        second.ask("CLUSTER", "BUMPEPOCH")
        assert cautions() == ["client-crossslot"], "after a move, any client can get MOVED"
        first.ask("CONFIG", "RESETSTAT")
        assert cautions() == []


def test_the_advice_for_a_dead_local_node_names_its_commands(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    try:
        shoal_process("up", "--detach", "--port", 0, "--primaries", 1, "--replicas", 1)
        for port in reversed(select_to_connect().cluster.ports):  # for the second, no node is left to ask
            assert shoal("kill", port).status == 0
            outcome = shoal("why", port)
            assert outcome.status == 1
            assert (
                f"shoal logs {port}, and start it again with shoal restart {port}"
                in outcome.out + outcome.err
            )
        assert shoal("logs", port).status == 0
        assert shoal_process("restart", port).status == 0
        report = shoal("why", "cluster", port, "--json").document
        assert report["command"].startswith("shoal restart"), str(report["findings"])
        assert shoal_process(*report["command"].split()[1:]).status == 0
        expect([], "cluster", port)
    finally:
        for record in tmp_path.rglob("cluster.json"):
            shoal("down", "--dir", record.parent)


@contextmanager
def local_cluster(tmp_path, monkeypatch, *options):
    """Yield the ports of `shoal up`: three primaries, and then a replica of each."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    try:
        shoal_process("up", "--detach", "--port", 0, "--replicas", 1, "--node-timeout", 3000, *options)
        yield select_to_connect().cluster.ports
    finally:
        for record in tmp_path.rglob("cluster.json"):
            shoal("down", "--dir", record.parent)


def finding_with(text, seed):
    """Wait for the finding whose advice contains this text."""
    for _ in attempts():
        for finding in shoal("why", "cluster", seed, "--json").document["findings"]:
            if text in finding["advice"] and not finding["is_symptom"]:
                return finding
    raise AssertionError(f"shoal why does not advise {text!r}")


def test_the_removal_of_a_dead_durable_replica_is_shown_next_to_its_restart(tmp_path, monkeypatch):
    with (
        local_cluster(tmp_path, monkeypatch, "--durable") as (primary, _, _, replica, *_),
        running_nodes(tmp_path, 1, *CLUSTER_MODE, "--cluster-durable-replicas", "1") as (new,),
    ):
        assert shoal_process("cli", "-p", primary, "SET", "b", "kept").out == "OK\n"
        assert shoal("kill", replica).status == 0
        advice = finding_with("del-node", primary)["advice"]
        add, remove = re.search(r"with shoal (add-node .*?)\. .* shoal (del-node .*?)\. ", advice).groups()
        assert shoal(*add.replace("NEW_NODE", new.address).split()).status == 0
        finding = finding_with("New ones do not count", primary)
        assert finding["command"] == f"shoal restart {replica}" and remove in finding["advice"]
        rows = [row.strip() for row in shoal("why", "cluster", primary).out.splitlines()]
        assert rows.index(finding["command"]) < rows.index(f"shoal {remove}")
        assert shoal(*remove.split()).status == 0
        expect([], "cluster", primary)
        assert shoal_process("cli", "-p", primary, "GETSET", "b", "new").out == "kept\n"


@pytest.mark.parametrize("holder", ["primary", "replica"])
def test_the_command_for_a_dead_shard_restores_the_key_that_only_one_node_has(tmp_path, monkeypatch, holder):
    directives = ("--", "--appendonly", "yes" if holder == "primary" else "no")
    with local_cluster(tmp_path, monkeypatch, *directives) as (primary, seed, _, replica, *_):
        if holder == "primary":
            assert shoal("kill", replica).status == 0
        assert shoal_process("cli", "-p", primary, "SET", "b", "kept").out == "OK\n"
        if holder == "replica":
            assert any(shoal_process("cli", "-p", replica, "DBSIZE").out == "1\n" for _ in attempts())
            assert shoal("stop", replica).status == 0  # it saves a snapshot
        assert shoal("kill", primary).status == 0
        finding = finding_with(f":{replica}", seed)
        assert f"Bring it back, and at once also 127.0.0.1:{replica}, which may have" in finding["advice"]
        assert finding["command"] == f"shoal restart {primary} && shoal restart {replica}"
        for line in finding["command"].split(" && "):
            assert shoal_process(*line.split()[1:]).status == 0
        assert any(shoal_process("cli", "-c", "-p", seed, "GET", "b").out == "kept\n" for _ in attempts())


def test_a_terminal_and_a_pipe_get_the_worst_problem_first(tmp_path):
    whole = ("--cluster-whole-databases", "yes", "--cluster-databases", "16")
    with running_cluster(tmp_path, 1, 1, *whole, "--cluster-node-timeout", "1000") as (primary, replica):
        replica.kill()
        expect(["node-down"], "cluster", primary.address)
        arguments = ("why", "cluster", primary.address)
        status, lines = on_terminal(shoal_command(*arguments))
        piped = shoal(*arguments)
    assert status == piped.status == 1
    for shown in (lines, piped.lines):
        assert shown[0] == f"[ERR] {replica.address} is down: its process is not running."
        assert sum("What to do" in line for line in shown) == 1
        assert {f"[WARNING] {primary.address} has no working replica.", "1 of 2 nodes answer."} <= set(shown)
        assert not any("empty databases" in line for line in shown)


def test_clock_set_back():
    with Cluster(primaries=1, replicas=0, config=PATIENT) as cluster:
        cluster.advance(3600)
        assert any("set forward" in shoal("events", cluster.url).out for _ in attempts())
        expect([], "cluster", cluster.url)
        cluster.reset()
        assert "set back by 3600 seconds" in expect(["clock-set-back"], cluster.port, cluster.url)


def test_full_disk(tmp_path):
    with running_node(
        tmp_path / "node",
        *CLUSTER_MODE,
        "--appendonly",
        "yes",
        command=on_small_disk(tmp_path / "node" / "0"),
    ) as node:
        form_cluster([node], 1)
        filler = fill_disk(node)
        # A save of nodes.conf may still free a few pages, in which a small snapshot would fit.
        fill(node)
        with pytest.raises(hiredis.ReplyError, match="No space"):
            node.ask("SAVE")
        text = expect(["disk-full"], node.address)
        assert "cannot write the AOF" in text
        assert "cannot save a snapshot" in text
        filler.unlink()
        node.ask("SAVE")
        expect([], node.address)


def test_subjects(tmp_path):
    with running_node(tmp_path, *CLUSTER_MODE) as node:
        form_cluster([node], 1)
        expect([], "cluster", node.address)
        for text, options, answer in [
            ("5", [], "Slot 5 is owned"),
            ("5", ["--as", "key"], 'The key "5" belongs to slot 9974'),
            ("user:1000", [], "belongs to slot 1649"),
            ("\x1b[2J\udcff", [], r'The key "\x1b[2J\udcff"'),
            ("16384", ["--as", "slot"], "is not a slot"),
            ("nobody", ["--as", "node"], f"give one of {node.address}"),
            ("127.0.0.1:1", [], "does not name one node"),
        ]:
            outcome = shoal("why", text, node.address, *options)
            assert answer in outcome.out + outcome.err


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
def test_the_address_that_reached_a_node_names_it(tmp_path):
    """As in a container, where a node answers on 127.0.0.1, but announces another address."""
    elsewhere = ("--bind", "127.0.0.1", "127.0.0.2", "--cluster-announce-ip", "127.0.0.2")
    with running_node(tmp_path, *CLUSTER_MODE, *elsewhere) as node:
        form_cluster([node], 1)
        outcome = shoal("why", node.address)
        assert "is the primary of slots 0-16383" in outcome.out, outcome
