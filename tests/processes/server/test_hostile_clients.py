"""Malformed input, silent clients, slow readers and crowds do not affect other clients."""

from __future__ import annotations

import os
import resource
import socket
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

import hiredis
import pytest

from shoal.node.resp.writer import encode_command
from tests.processes.nodes import HOST, Node, running_node, wait_until
from tests.processes.server.raw_clients import (
    MIB,
    PING,
    connected,
    read_replies,
    read_to_end,
    resident_bytes,
    stop_sending,
)

pytestmark = pytest.mark.processes
IDLE_CLIENTS = 10_000
BYTES_PER_IDLE_CLIENT = 8 * 1024
OTHER_FILES = 200


def processor_seconds(node: Node) -> float:
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_node(tmp_path_factory.mktemp("node"), "--maxclients", "20000") as running:
        yield running
        assert "Traceback" not in running.log


# --- nonsense ------------------------------------------------------------------------------------------


def test_random_bytes_leave_the_node_as_it_was(node):
    rng = Random(20231123)
    before = resident_bytes(node)
    for number in range(200):
        start = [b"", b"*", b"*3\r\n$3\r\nSET\r\n$", b"$", PING, b"*1\r\n*1\r\n"][number % 6]
        with connected(node) as client:
            try:
                client.sendall(start + rng.randbytes(rng.randrange(1, 8192)))
                stop_sending(client)
            except (BrokenPipeError, ConnectionResetError):
                continue
            read_to_end(client)
    assert node.ask("PING") == "PONG"
    assert resident_bytes(node) - before < 32 * MIB


def test_a_protocol_error_is_reported_and_closes_the_connection(node):
    with connected(node) as client:
        client.sendall(PING + b"*1\r\n$-1\r\n" + PING)
        assert read_to_end(client) == b"+PONG\r\n-ERR Protocol error: invalid bulk length\r\n"


def test_a_huge_declared_argument_count_costs_nothing(node):
    before, spent = resident_bytes(node), processor_seconds(node)
    with ExitStack() as stack:
        for _ in range(20):
            client = stack.enter_context(connected(node))
            client.sendall(PING + b"*2147483647\r\n$536870912\r\n")
            assert read_replies(client, 1) == [b"PONG"]
    assert node.ask("PING") == "PONG"
    assert resident_bytes(node) - before < 16 * MIB
    assert processor_seconds(node) - spent < 5


@pytest.mark.parametrize("args", [b"POST / HTTP/1.1\r\n", b"GET / HTTP/1.1\r\nHost: localhost\r\n"])
def test_an_http_request_is_closed_before_its_body_runs(node, args):
    with connected(node) as client:
        client.sendall(args + b"\r\nSET forged 1\r\n")
        assert read_to_end(client) == b""
    assert node.ask("EXISTS", "forged") == 0
    assert "attack" in node.log


# --- silence -------------------------------------------------------------------------------------------


def test_incomplete_commands_do_not_block_other_clients(node):
    half, rest = (
        encode_command([b"SET", b"half", b"x" * 100])[:30],
        encode_command([b"SET", b"half", b"x" * 100])[30:],
    )
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(node)) for _ in range(200)]
        for client in clients:
            client.sendall(half)
        assert node.ask("PING") == "PONG"
        for client in clients:
            client.sendall(rest)
        assert [read_replies(client, 1) for client in clients] == [[b"OK"]] * len(clients)


# --- not reading ---------------------------------------------------------------------------------------


def send_until_blocked(client: socket.socket, data: bytes, most: int) -> int:
    """Send `data` repeatedly without reading, until the socket blocks for a second."""
    client.settimeout(1)
    sent = 0
    try:
        while sent < most:
            client.sendall(data)
            sent += len(data)
    except TimeoutError:
        pass
    return sent


def test_a_client_that_asks_for_gigabytes_and_never_reads_costs_a_few_megabytes(node):
    """Requests 10,000 replies of 1 MiB. The bound covers unsent replies and buffered input."""
    node.ask("SET", "big", b"x" * MIB)
    before = resident_bytes(node)
    with connected(node) as client:
        send_until_blocked(client, encode_command([b"GET", b"big"]) * 100, 10_000 * 25)
        for _ in range(20):
            assert node.ask("GET", "half-way") is None
        assert resident_bytes(node) - before < 48 * MIB
        client.settimeout(30)
        assert all(reply == b"x" * MIB for reply in read_replies(client, 20))
    assert node.ask("DEL", "big") == 1


@pytest.mark.parametrize("name", ["a..b", "a" * 64, b"\xe9"], ids=["empty label", "long label", "no text"])
def test_an_invalid_host_name_counts_as_unreachable(node, name):
    assert node.ask("SET", "moving", "x") == "OK"
    with pytest.raises(hiredis.ReplyError, match=r"^IOERR "):
        node.ask("MIGRATE", name, 1, "moving", 0, 1000)
    tried = node.log.count("No link to MASTER")
    assert node.ask("REPLICAOF", name, 1) == "OK"
    wait_until(lambda: node.log.count("No link to MASTER") > tried, "the node tried to connect")
    assert node.ask("REPLICAOF", "NO", "ONE") == "OK"


def test_commands_sent_before_a_disconnect_still_run(node):
    with connected(node) as client:
        client.sendall(encode_command([b"INCR", b"counter"]) * 50_000)
        client.shutdown(socket.SHUT_WR)
        read_to_end(client)
    assert node.ask("GET", "counter") == "50000"


def test_a_pipeline_sent_before_any_read_gets_all_replies(node):
    """Client libraries do this. They would deadlock if unsent replies stopped the node from reading."""
    count, value = 300_000, b"v" * 100
    node.ask("SET", "value", value)
    before = resident_bytes(node)
    with connected(node) as client:
        client.sendall(encode_command([b"GET", b"value"]) * count)
        assert resident_bytes(node) - before < 48 * MIB
        replies = read_replies(client, count)
    assert replies == [value] * count


def test_exceeding_the_output_buffer_limit_closes_the_client(tmp_path):
    limit = ("--client-output-buffer-limit", "normal 500kb 0 0")
    with running_node(tmp_path, *limit) as node, connected(node) as client:
        node.ask("SET", "big", b"x" * 8 * MIB)
        client.sendall(encode_command([b"GET", b"big"]) * 4)
        wait_until(lambda: node.info("clients")["connected_clients"] == "1", "the client is closed")


# --- crowds --------------------------------------------------------------------------------------------


@contextmanager
def crowd(node: Node, count: int) -> Iterator[list[socket.socket]]:
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(node)) for _ in range(count)]
        wait_until(lambda: int(node.info("clients")["connected_clients"]) > count, "all are connected")
        yield clients


def allow_files(count: int) -> None:
    """Raise the open file limit of this process and its children, or skip the test."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= count:
        return
    if hard != resource.RLIM_INFINITY and hard < count:
        pytest.skip(f"only {hard} open files are allowed here, {count} are needed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, hard))


def requests_cost(node: Node, count: int) -> float:
    """The node's CPU seconds for `count` sequential requests."""
    with connected(node) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        before = processor_seconds(node)
        for _ in range(count):
            client.sendall(PING)
            assert client.recv(100) == b"+PONG\r\n"
        return processor_seconds(node) - before


def test_ten_thousand_idle_clients_cost_little_memory_and_no_time(tmp_path):
    allow_files(IDLE_CLIENTS + OTHER_FILES)
    with running_node(tmp_path, "--maxclients", "20000") as node:
        requests_cost(node, 500)
        alone = requests_cost(node, 4000)
        before = resident_bytes(node)
        with crowd(node, IDLE_CLIENTS):
            assert resident_bytes(node) - before < IDLE_CLIENTS * BYTES_PER_IDLE_CLIENT
            crowded = requests_cost(node, 4000)
        assert crowded < 3 * alone + 0.5
        wait_until(lambda: node.info("clients")["connected_clients"] == "1", "all have left")


def accepts_clients(node: Node) -> bool:
    with connected(node) as client:
        client.sendall(PING)
        return client.recv(100) == b"+PONG\r\n"


def connected_clients(client):
    """Read `connected_clients` over an existing connection."""
    client.sendall(b"INFO clients\r\n")
    [text] = read_replies(client, 1)
    return int(text.partition(b"connected_clients:")[2].split(b"\r\n")[0])


def test_maxclients_refuses_only_the_extra_client(tmp_path):
    with running_node(tmp_path, "--maxclients", "10") as node, ExitStack() as stack:
        clients = [stack.enter_context(connected(node))]
        # The readiness probe counts as a client until the node has closed it.
        wait_until(lambda: connected_clients(clients[0]) == 1, "nobody else is connected")
        clients += [stack.enter_context(connected(node)) for _ in range(9)]
        for client in clients:
            client.sendall(PING)
            assert read_replies(client, 1) == [b"PONG"]
        with connected(node) as refused:
            assert read_to_end(refused) == b"-ERR max number of clients reached\r\n"
        clients[0].close()
        wait_until(lambda: accepts_clients(node), "the node is below its limit again")


def test_idle_clients_are_closed_after_timeout_seconds(tmp_path):
    with running_node(tmp_path, "--timeout", "1") as node, connected(node) as client:
        client.sendall(PING)
        assert read_to_end(client) == b"+PONG\r\n"


@pytest.mark.skipif(not Path("/proc/net/tcp").exists(), reason="timers of sockets are not shown here")
@pytest.mark.parametrize(("seconds", "watched"), [(300, True), (0, False)])
@pytest.mark.parametrize("is_set_later", [False, True])
def test_tcp_keepalive_controls_the_socket_timer(tmp_path, seconds, watched, is_set_later):
    at_start = 300 - seconds if is_set_later else seconds
    with running_node(tmp_path, "--tcp-keepalive", str(at_start)) as node, ExitStack() as stack:
        if is_set_later:
            admin = stack.enter_context(connected(node))
            admin.sendall(b"CONFIG SET tcp-keepalive %d\r\n" % seconds)
            assert read_replies(admin, 1) == [b"OK"]
        client = stack.enter_context(connected(node))
        client.sendall(PING)
        assert read_replies(client, 1) == [b"PONG"]
        here, there = f"{node.port:04X}", f"{client.getsockname()[1]:04X}"

        def timer() -> str:
            for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
                args = line.split()
                if args[1].endswith(f":{here}") and args[2].endswith(f":{there}"):
                    return args[5][:2]
            raise AssertionError("the connection is not listed")

        wait_until(lambda: timer() == ("02" if watched else "00"), "the keepalive timer matches")


def test_clients_that_come_and_go_by_the_hundred_leave_nothing_behind(node):
    def come_and_go() -> None:
        for number in range(100):
            with connected(node) as client:
                client.sendall(PING[: number % len(PING)] if number % 2 else PING)

    threads = [threading.Thread(target=come_and_go) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    wait_until(lambda: node.info("clients")["connected_clients"] == "1", "all have left")


@pytest.mark.skipif(sys.platform != "linux", reason="needs the malloc_trim of glibc")
def test_the_process_shrinks_after_a_crowd_has_left(tmp_path):
    with running_node(tmp_path) as node:
        before = resident_bytes(node)
        with ExitStack() as stack:
            for number in range(500):
                client = stack.enter_context(socket.create_connection((HOST, node.port)))
                client.sendall(b"*3\r\n$100000\r\n%b\r\n" % bytes(100_000))
                if number % 20 == 19:
                    node.ask("SET", number, bytes(100_000))  # stays between the clients' buffers in the heap
            wait_until(lambda: resident_bytes(node) > before + 40 * MIB, "the input is buffered")
        wait_until(lambda: resident_bytes(node) < before + 20 * MIB, "the memory is returned")
