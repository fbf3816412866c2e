"""What a node reports about the Pub/Sub messages that wait for a hung peer."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from tests.processes.nodes import PATIENT_MS, Node, running_cluster, wait_until

pytestmark = pytest.mark.processes
MESSAGE = bytes(1 << 20)
BUFFERED_BYTES = 4 * len(MESSAGE)
MAX_MESSAGES = 100
"""Far more than the kernel's socket buffers hold."""


def memory_field(node: Node, name: str) -> int:
    return int(node.info("memory")[name])


def memory_stats(node: Node) -> dict[str, int]:
    reply = node.ask("MEMORY", "STATS")
    return dict(zip(reply[::2], reply[1::2], strict=True))


def test_messages_for_a_hung_peer_count_as_used_memory_but_not_against_maxmemory(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, 0, "--cluster-node-timeout", str(PATIENT_MS)) as (publisher, peer):
        publisher.ask("CONFIG", "SET", "maxmemory", BUFFERED_BYTES)
        os.kill(peer.pid, signal.SIGSTOP)
        try:
            for _ in range(MAX_MESSAGES):
                publisher.ask("PUBLISH", "news", MESSAGE)
                if memory_field(publisher, "mem_cluster_links") > 2 * BUFFERED_BYTES:
                    break
            for name in ("mem_cluster_links", "mem_not_counted_for_evict", "used_memory"):
                assert memory_field(publisher, name) > BUFFERED_BYTES, name
            assert memory_stats(publisher)["cluster.links"] > BUFFERED_BYTES
            publisher.ask("SET", "{06S}", "a key of slot 0")
        finally:
            os.kill(peer.pid, signal.SIGCONT)
        wait_until(lambda: memory_field(publisher, "mem_cluster_links") == 0, "the peer to read the messages")
