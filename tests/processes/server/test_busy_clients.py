"""Clients that send one command after another, so that a compiled node runs mostly quick turns."""

from __future__ import annotations

import resource
import socket
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from shoal.node.resp.writer import encode_command
from tests.processes.nodes import HOST, running_node, wait_until
from tests.processes.persistence.full_disks import APPEND_ONLY, fill, incremental_file, limit_files
from tests.processes.server.raw_clients import PING, connected, read_replies

pytestmark = pytest.mark.processes

INCR = encode_command([b"INCR", b"n"])


def call(client: socket.socket, request: bytes) -> object:
    client.sendall(request)
    return read_replies(client, 1)[0]


def test_writes_to_two_databases_reach_the_aof_and_a_replica(tmp_path: Path) -> None:
    with ExitStack() as stack:
        node = stack.enter_context(
            running_node(tmp_path / "a", *APPEND_ONLY, "--repl-diskless-sync-delay", "0")
        )
        replica = stack.enter_context(running_node(tmp_path / "b", "--replicaof", HOST, str(node.port)))
        wait_until(lambda: "online" in node.info("replication").get("slave0", ""), "the replica is online")
        first, second = stack.enter_context(connected(node)), stack.enter_context(connected(node))
        call(second, b"SELECT 1\r\n")
        rng, file, size = Random(1), incremental_file(node), 0
        for _ in range(1000):
            call(first if rng.random() < 0.9 else second, INCR)
            size, before = file.stat().st_size, size
            assert size >= before + len(INCR), "a reply has overtaken its write"
        assert call(first, b"WAIT 1 0\r\n") == call(second, b"WAIT 1 0\r\n") == 1
        digest = node.ask("DEBUG", "DIGEST")
        assert replica.ask("DEBUG", "DIGEST") == digest
        size = file.stat().st_size  # a record of the position may follow at any time
        persistence = node.info("persistence")
        counted = int(persistence["aof_current_size"]) - int(persistence["aof_base_size"])
        assert size <= counted <= file.stat().st_size
        wait_until(
            lambda: len({each.info("replication")["master_repl_offset"] for each in (node, replica)}) == 1,
            "the offsets agree",
        )
        node.kill()
        node.start()
        assert node.ask("DEBUG", "DIGEST") == digest


def test_a_short_write_leaves_only_complete_commands_in_the_aof(tmp_path: Path) -> None:
    with running_node(tmp_path, *APPEND_ONLY, "--appendfsync", "no") as node, connected(node) as client:
        fill(node)
        file, count = incremental_file(node), 0
        for spare_bytes in (0, 1, len(INCR) - 1):
            size = file.stat().st_size + 20 * len(INCR)
            limit_files(node, size + spare_bytes)
            while (reply := call(client, INCR)) == count + 1:
                count += 1
            assert str(reply).startswith("MISCONF")
            wait_until(lambda size=size: file.stat().st_size == size, "the partial command is removed")
            limit_files(node, resource.RLIM_INFINITY)
            wait_until(lambda: node.info("persistence")["aof_last_write_status"] == "ok", "it writes again")
        node.kill()
        node.start()
        assert node.ask("GET", "n") == str(count)


def test_a_node_without_free_descriptors_serves_its_clients_and_accepts_later(tmp_path: Path) -> None:
    with running_node(tmp_path) as node, connected(node) as client:
        call(client, PING)
        limits = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        with connected(node) as waiting:
            assert [call(client, INCR) for _ in range(10)] == list(range(1, 11))
            resource.prlimit(node.pid, resource.RLIMIT_NOFILE, limits)
            assert call(waiting, INCR) == 11
