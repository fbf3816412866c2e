"""Writes to indexed keys have the same effect, and take the same turns, however they are sent."""

from __future__ import annotations

import pytest

from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.resp.writer import encode_commands
from shoal.node.server.monitoring.command_timing import SHARE_NS
from tests.differential.twin import Ours
from tests.modules.harness import ask, replies
from tests.unit.server.client import World

WRITES = [("HSET", "a", "n", 1), ("HSET", "b", "n", 2), ("HSET", "a", "n", 3), ("HSET", "b", "other", 4)]
SCRIPT = " ".join(f"redis.call{tuple(map(str, write))}" for write in WRITES)


@pytest.mark.parametrize("commands", [WRITES, [("MULTI",), *WRITES, ("EXEC",)], [("EVAL", SCRIPT, 0)]])
def test_equal_scores_come_in_the_order_of_the_last_changes(commands):
    server = Ours()
    ask(server, "FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    replies(server, commands)
    assert ask(server, "FT.SEARCH", "i", "@n:[0 9]", "NOCONTENT") == [2, b"b", b"a"]


def test_indexing_counts_for_the_share_of_a_turn(monkeypatch):
    world, put = World(), SearchIndex.put

    def slow_put(*arguments):
        world.timer.now_ns += SHARE_NS // 2
        put(*arguments)

    client = world.client()
    client("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    monkeypatch.setattr(SearchIndex, "put", slow_put)
    client.send(encode_commands([[b"HSET", b"%d" % key, b"n", b"1"] for key in range(100)]))
    assert 1 <= len(client.received()) <= 3
