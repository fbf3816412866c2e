"""TLS clients with awkward record sizes, full sockets and abrupt ends."""

from __future__ import annotations

import socket
import ssl
from contextlib import ExitStack, suppress
from random import Random

import psutil
import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.runtime.network.delivery import has_unacknowledged_output
from shoal.node.runtime.network.tls.clients import MAX_HANDSHAKES
from shoal.node.runtime.network.tls.tls_socket import RECORD_BYTES
from shoal.node.runtime.process.file_limit import allow_clients
from tests.processes.nodes import connect, wait_until
from tests.processes.server.raw_clients import read_to_end
from tests.support.optional import require

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


def test_commands_end_anywhere_in_a_record(node):
    rng = Random(1)
    sizes = [RECORD_BYTES * count + extra for count in (1, 4, 5, 70) for extra in range(-36, 3, 2)]
    with connect(node.port, node.tls) as client, client.makefile("rb") as replies:
        for size in sizes:
            value = rng.randbytes(size)
            request = encode_command([b"ECHO", value]) + b"PING\r\n"
            cut = rng.choice([0, rng.randrange(size)])
            client.sendall(request[:cut])
            client.sendall(request[cut:])
            expected = b"$%d\r\n%b\r\n+PONG\r\n" % (size, value)
            assert replies.read(len(expected)) == expected


def test_replies_survive_a_full_socket_and_a_half_close(node):
    rng = Random(2)
    values = [rng.randbytes(rng.choice([10, 3000, 100_000])) for _ in range(400)]
    with connect(node.port, node.tls) as client, client.makefile("rb") as replies:
        for value in values:
            client.sendall(encode_command([b"ECHO", value]))
        socket.socket.shutdown(client, socket.SHUT_WR)
        assert replies.read() == b"".join(b"$%d\r\n%b\r\n" % (len(value), value) for value in values)


def test_a_pipeline_runs_after_its_client_has_closed(node):
    with connect(node.port, node.tls) as client:
        client.sendall(b"INCR closed\r\n" * 4000)
        wait_until(lambda: not has_unacknowledged_output(client), "all input has arrived")
    wait_until(lambda: node.ask("INCRBY", "closed", 0) == 4000, "all commands have run")


def test_a_command_runs_if_its_client_closes_before_the_handshake_ends(node):
    for _ in range(10):
        with connect(node.port, node.tls) as client:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client.sendall(b"INCR hasty\r\n")
    wait_until(lambda: node.ask("INCRBY", "hasty", 0) == 10, "all commands have run")


def test_close_notify_right_after_a_full_record_is_answered(node):
    with connect(node.port, node.tls) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        client.sendall(b"\n" * RECORD_BYTES)
        client.unwrap()


def test_a_client_is_killed_while_it_has_input_and_output(node):
    node.ask("SETRANGE", "large", 8 << 20, "x")
    with connect(node.port, node.tls) as client:
        client.sendall(b"GET large\r\nBLPOP queue 0\r\n" + b"INCR never\r\n" * 5000)
        wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "the client is blocked")
        assert node.ask("CLIENT", "KILL", "{}:{}".format(*client.getsockname())) == "OK"
        assert (node.ask("LPUSH", "queue", "x"), node.ask("EXISTS", "queue", "never")) == (1, 1)


def test_a_refusal_is_sent_over_tls(node):
    with connect(node.port, node.tls) as first:
        first.sendall(b"CONFIG SET maxclients 1\r\n")
        assert first.recv(100) == b"+OK\r\n"
        with connect(node.port, node.tls) as second:
            assert second.recv(100) == b"-ERR max number of clients reached\r\n"
        first.sendall(b"CONFIG SET maxclients 10\r\n")
        assert first.recv(100) == b"+OK\r\n"


def test_broken_handshakes_and_records_leave_nothing_behind(node):
    process, rng, outgoing = psutil.Process(node.pid), Random(3), ssl.MemoryBIO()
    before = process.num_fds()
    with suppress(ssl.SSLWantReadError):
        node.tls.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    hello = outgoing.read()
    for cut in [*range(0, len(hello), 5), len(hello)]:
        with connect(node.port) as client:
            client.sendall(hello[:cut] + rng.randbytes(rng.choice([0, 600])))
    with connect(node.port, node.tls) as client:
        socket.socket.sendall(client, b"SET injected 1\r\n")
        with pytest.raises(ssl.SSLError, match="ALERT"):
            client.recv(100)
    assert node.ask("DBSIZE") == 0
    wait_until(lambda: process.num_fds() <= before, "the sockets are closed")
    assert 0 < node.log.count("Error accepting") < 50


def test_silent_connections_do_not_lock_clients_out(node):
    require("a higher limit on open files", allow_clients(2 * MAX_HANDSHAKES) == 2 * MAX_HANDSHAKES)
    with ExitStack() as stack:
        silent = [stack.enter_context(connect(node.port)) for _ in range(MAX_HANDSHAKES + 200)]
        assert node.info("clients")["connected_clients"] == "1"
        assert psutil.Process(node.pid).num_fds() < MAX_HANDSHAKES + 100
        assert read_to_end(silent[0]) == b""
