"""Tests of the helpers that start and stop nodes."""

from __future__ import annotations

from pathlib import Path

import hiredis
import pytest

from tests.processes.nodes import Node, running_node, running_nodes

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


def test_a_node_answers_and_ends_cleanly(tmp_path: Path) -> None:
    with running_node(tmp_path) as node:
        assert node.ask("SET", "key", b"\xff") == "OK"
        assert node.ask("GET", "key") == "\udcff"
        assert node.calls("set") == 1
        with pytest.raises(hiredis.ReplyError, match="ERR unknown command"):
            node.ask("NONSENSE")
        assert node.stop() == 0
        assert "bye bye" in node.log


def test_a_node_that_does_not_start_is_shown_with_its_log(tmp_path: Path) -> None:
    with (
        pytest.raises(AssertionError, match=r"(?s)ended with status 1.*nonsense"),
        running_node(tmp_path, "--nonsense", "yes"),
    ):
        pass


def test_saved_data_survives_a_restart(tmp_path: Path) -> None:
    with running_node(tmp_path) as first:
        first.ask("SET", "key", "value")
        first.ask("SAVE")
        first.kill()
        again = Node(first.directory, first.port)
        again.start()
        try:
            assert again.ask("GET", "key") == "value"
        finally:
            again.kill()


def member_order(node: Node) -> tuple[str, ...]:
    """The order in which a node lists a large set, which depends on its hash seed."""
    node.ask("SADD", "set", *(f"member {number}" for number in range(2000)))
    return tuple(node.ask("SMEMBERS", "set"))


def test_concurrent_and_restarted_nodes_have_different_hash_seeds(tmp_path: Path) -> None:
    with running_nodes(tmp_path, 2) as (first, second):
        orders = {member_order(first), member_order(second)}
        first.ask("FLUSHALL")
        assert member_order(first) in orders
        first.kill()
        first.start()
        assert len(orders | {member_order(first)}) == 3
