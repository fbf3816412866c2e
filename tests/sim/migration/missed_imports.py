"""Helpers for tests in which a replica misses the end of a migration."""

from __future__ import annotations

from copy import copy

import pytest

from shoal.cluster.state.handoff_state import Stage
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.node import Node

with_and_without_aof = pytest.mark.parametrize("appendonly", [False, True], ids=["snapshot", "AOF"])


def stages(node: Node) -> list[Stage]:
    return [handoff.stage for handoff in node.view.handoffs.values()]


def let_migration_end(move: Move) -> None:
    move.source.server.config.rdb_key_save_delay = 0
    move.run_until(lambda: not stages(move.target) and not stages(move.source), "the migration ends")


def force_slots_on(move: Move, node: Node) -> None:
    """Give the migration's slots to a node, as an operator would."""
    for slot in range(10):
        move.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", node.id)
    move.ask(node, "CLUSTER", "BUMPEPOCH")


def fill_the_places_for_copies(node: Node) -> None:
    node.storage.files["dump.rdb.kept-1"] = copy(node.storage.files["nodes.conf"])


def assert_keeps_key(move: Move, replica: Node) -> None:
    move.run_until(lambda: not stages(replica), "the handoff ends")
    assert replica.server.is_primary
    assert move.ask(replica, "CLUSTER", "GETKEYSINSLOT", 0, 10) == [KEY]


def lose_both_primaries_behind_a_partition(delay_ms=1500, replicas=1, **directives) -> tuple[Move, Node]:
    """Cut the target's replicas off during an import, which then succeeds. They have the only copies left."""
    move = Move((0, replicas, 0), **{"appendonly": True, **directives})
    replica = move.shards[1][1]
    move.hold_in_snapshot()
    move.run(delay_ms)
    cut_off = [node.host for node in move.shards[1][1:]]
    move.network.cut(cut_off, [node.host for node in move.nodes if node.host not in cut_off])
    let_migration_end(move)
    assert not len(move.source.server.keyspace)
    move.source.kill()
    move.target.kill()
    return move, replica
