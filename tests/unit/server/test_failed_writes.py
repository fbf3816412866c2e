"""Writes that fail away from a client's own call. `tests/processes/server` has those with real exits."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.database import Database
from shoal.node.server.cluster.migration.job import MigrationError
from shoal.node.server.cluster.migration.slot_loader import SlotLoader
from shoal.node.server.state.context import NodeStopped
from tests.unit.dataset.observing import observe
from tests.unit.server.client import World


def fail(*arguments: object) -> None:
    raise RuntimeError("a bug")


def test_a_write_that_fails_for_a_blocked_client_stops_the_node():
    world = World()
    waiting = world.client()
    waiting.send(b"BLPOP list 0\r\n")
    observe(world.server.keyspace, lambda event: event.name == "lpop" and fail())
    with pytest.raises(NodeStopped, match="BLPOP"):
        world.client()("RPUSH", "list", "a")
    assert waiting.received() == []


def test_an_imported_write_stops_the_node_if_it_fails_but_not_if_it_is_refused(monkeypatch):
    server = World().server
    slots = 1 << key_slot(b"list")
    loader = SlotLoader(
        server.context, server.table, server.replay, server.propagation, server.doubt_log, slots
    )
    loader.apply([b"RPUSH", b"list", b"a"])
    with pytest.raises(MigrationError, match="WRONGTYPE"):
        loader.apply([b"SADD", b"list", b"a"])
    monkeypatch.setattr(Database, "delete_if_empty", fail)
    with pytest.raises(NodeStopped, match="LPOP"):
        loader.apply([b"LPOP", b"list"])
