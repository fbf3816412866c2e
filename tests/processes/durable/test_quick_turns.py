"""A busy compiled primary writes markers past its Python code. The simulator has no sockets for that."""

import os
import resource
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_command
from tests.processes.durable.shards import CLUSTER, DURABLE, wait_until_ok
from tests.processes.nodes import Node, connect, form_cluster, running_nodes, wait_until

pytestmark = pytest.mark.processes

DIRECTIVES = ("--cluster-node-timeout", "60000", "--appendonly", "yes", "--appendfsync", "no")
WARM_UP = 20
INCR = encode_command([b"INCR", b"n"])


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_nodes(tmp_path_factory.mktemp("quick"), 2, *CLUSTER, *DURABLE, *DIRECTIVES) as nodes:
        form_cluster(nodes, 1)
        wait_until_ok(nodes)
        wait_until(lambda: nodes[0].info()["durable_members"] == "2", "the replica is a member")
        wait_until(lambda: nodes[1].info()["aof_rewrite_in_progress"] == "0", "the replica has its AOF")
        nodes[0].ask("SET", "padding", "x" * 1_000_000)  # a limit on the AOF's size then spares the log
        nodes[0].ask("CONFIG", "RESETSTAT")
        yield nodes


class Writer:
    def __init__(self, client: socket.socket, replies) -> None:
        self.client, self.replies = client, replies

    def ask(self, request: bytes) -> bytes:
        self.client.sendall(request)
        return self.replies.readline()


@contextmanager
def busy_writer(primary: Node) -> Iterator[Writer]:
    with connect(primary.port) as client, client.makefile("rb") as replies:
        writer = Writer(client, replies)
        for _ in range(WARM_UP):
            assert writer.ask(INCR).startswith(b":")
        yield writer


def last_increment(node: Node):
    return max(node.directory.glob("appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[2]))


def assert_all_is_recorded_once(primary: Node, replica: Node) -> None:
    """The AOF has every INCR and every marker, and the replica has the same data at the same offset."""
    parser = CommandParser()
    parser.limit(1 << 30, 1 << 30)
    commands = parser.feed(last_increment(primary).read_bytes())
    while parser.has_more:
        commands += parser.feed(b"")
    markers = [argv[2].removeprefix(b"marker=") for argv in commands if argv[-1].startswith(b"marker=")]
    sequences = [int(marker.partition(b"/")[0]) for marker in markers]
    assert parser.at_boundary
    assert sequences == list(range(sequences[0], sequences[-1] + 1))
    assert sequences[-1] == int(primary.info()["durable_marker"]) == int(replica.info()["durable_marker"])
    assert commands.count([b"INCR", b"n"]) == int(primary.ask("GET", "n"))
    wait_until(
        lambda: primary.info()["master_repl_offset"] == replica.info()["master_repl_offset"], "equal offsets"
    )
    assert primary.info()["sync_full"] == primary.info()["sync_partial_ok"] == "0"


@pytest.mark.parametrize(
    ("line", "reply", "is_linearizable"),
    [
        ("DEL absent", b":0\r\n", "no"),
        ("EXISTS n", b":1\r\n", "yes"),
        ("MULTI; DEL absent; EXEC", b"+OK\r\n", "no"),
        ("EVAL return(1) 1 n", b":1\r\n", "no"),
    ],
)
def test_a_command_that_changes_nothing_gets_a_marker_and_waits(nodes, line, reply, is_linearizable):
    primary, replica = nodes
    request = b"".join(encode_command(command.encode().split()) for command in line.split(";"))
    primary.ask("CONFIG", "SET", "cluster-durable-linearizable-reads", is_linearizable)
    primary.ask("SCRIPT", "LOAD", "return(1)")
    with busy_writer(primary) as writer:
        os.kill(replica.pid, signal.SIGSTOP)
        try:
            writer.client.sendall(request)
            wait_until(lambda: primary.info()["durable_waiting_clients"] == "1", "the client waits")
        finally:
            os.kill(replica.pid, signal.SIGCONT)
        assert writer.replies.readline() == reply
    primary.ask("CONFIG", "SET", "cluster-durable-linearizable-reads", "no")
    assert_all_is_recorded_once(*nodes)


def test_a_client_that_writes_while_its_replies_are_held_gets_them_in_order(nodes):
    with busy_writer(nodes[0]) as writer:
        first = int(writer.ask(INCR)[1:]) + 1
        for _ in range(500):
            writer.client.sendall(INCR)
        assert [int(writer.replies.readline()[1:]) for _ in range(500)] == list(range(first, first + 500))
    assert_all_is_recorded_once(*nodes)


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs Linux")
@pytest.mark.parametrize("cut", [5, len(INCR), len(INCR) + 5])
def test_a_disk_that_fills_within_a_write_or_its_marker_loses_neither(nodes, cut):
    primary = nodes[0]
    with busy_writer(primary) as writer:
        limits = resource.prlimit(primary.pid, resource.RLIMIT_FSIZE)
        size = last_increment(primary).stat().st_size
        resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, (size + cut, limits[1]))
        try:
            assert writer.ask(INCR).startswith(b":")
            assert writer.ask(INCR).startswith(b"-MISCONF")
            assert not (primary.directory / "nodes.conf.boot").exists()
        finally:
            resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, limits)
    wait_until(lambda: primary.info()["aof_last_write_status"] == "ok", "the AOF is written")
    assert_all_is_recorded_once(*nodes)
