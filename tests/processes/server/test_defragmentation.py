"""`activedefrag` shrinks a process whose few remaining keys are spread over all of its memory."""

import sys

import pytest
import redis

from shoal.node.implementation import IS_COMPILED
from tests.processes.nodes import HOST, running_node, wait_until

pytestmark = pytest.mark.processes

MEGABYTE = 1 << 20
KEYS = [f"{{tag}}{number}" for number in range(100_000)]


@pytest.mark.skipif(not IS_COMPILED or sys.platform != "linux", reason="needs the compiled store and glibc")
def test_it_can_be_turned_on_afterward(tmp_path):
    options = ("--save", "", "--enable-debug-command", "yes", "--active-defrag-ignore-bytes", "1mb")
    with running_node(tmp_path, *options) as node, redis.Redis(HOST, node.port) as client:
        empty = client.info("memory")["used_memory_rss"]
        batches = [KEYS[first : first + 20] for first in range(0, len(KEYS), 20)]
        for batch in batches:
            client.mset(dict.fromkeys(batch, b"v" * 400))
        for batch in batches:
            client.delete(*batch[1:])
        client.memory_purge()
        assert client.info("memory")["used_memory_rss"] > empty + 40 * MEGABYTE
        digest = node.ask("DEBUG", "DIGEST")
        client.config_set("activedefrag", "yes")
        wait_until(lambda: client.info("memory")["used_memory_rss"] < empty + 25 * MEGABYTE, "it shrinks")
        assert client.info("stats")["active_defrag_hits"] > 0
        assert node.ask("DEBUG", "DIGEST") == digest
