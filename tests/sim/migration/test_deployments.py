"""Atomic migration in clusters with changing addresses, ACL users or renamed commands."""

from __future__ import annotations

import pytest
from hiredis import ReplyError

from shoal.node.server.config.config import Renaming
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import BUS_PORT, PORT


def reuse_target_address(move: Move) -> None:
    """Let a third primary answer on the target's client port, as after a restart with new addresses."""
    move.network.listeners[move.target.address] = move.network.listeners[move.nodes[2].address]


def break_transfer(move: Move) -> None:
    for socket in move.network.sockets_of(move.source.host):
        if (socket.peer.host, socket.port) == (move.target.host, PORT):
            socket.reset()


def test_another_node_at_the_targets_address_cannot_end_the_pause():
    move = Move(cluster_require_full_coverage=False)
    move.network.cut([move.target.host], [node.host for node in move.nodes], BUS_PORT)
    move.start()
    move.run_until(lambda: move.target.view.myself.slot_bits & 1, "the target claims the slots")
    reuse_target_address(move)
    break_transfer(move)
    move.run(NODE_TIMEOUT_MS)
    with pytest.raises(ReplyError, match="TRYAGAIN"):
        move.ask(move.source, "SET", KEY, "lost")
    assert move.finish()["state"] == "success"


def test_another_node_at_the_targets_address_gets_no_slots():
    move = Move()
    reuse_target_address(move)
    move.start()
    move.assert_rolled_back("another node has its address")


def test_the_source_asks_for_the_outcome_as_the_user_that_started_the_migration():
    move = Move()
    move.ask(move.target, "ACL", "SETUSER", "mover", "on", ">secret", "+cluster|syncslots")
    move.ask(move.target, "CONFIG", "SET", "requirepass", "other")
    move.hold_in_handoff("AUTH", "mover", "secret")
    break_transfer(move)
    move.assert_rolled_back("Connection lost")


def test_a_write_that_propagates_as_a_renamed_command_is_not_lost():
    move = Move()
    move.source.server.table._rename(Renaming("SET", "STORE"))
    move.hold_in_snapshot()
    move.ask(move.source, "SETEX", KEY, 1000, "newer")
    assert move.finish()["state"] == "success"
    assert move.ask(move.target, "GET", KEY) == "newer"
