"""A slow disk delays a migration, and not the other clients of its nodes."""

from copy import deepcopy
from random import Random

import pytest

from shoal.cluster.nodes_conf.config_file import parse_config
from shoal.cluster.state.handoff_state import Stage
from shoal.node.server.cluster.migration.protocol import FAILOVER_GRANTED
from shoal.node.server.state.effects import SendToPeer
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.gray_faults import hang_disk

SLOW_DISK_MS = 300


def durable_stages(node) -> set[Stage]:
    """The stages that the node finds in nodes.conf after any of several power failures."""
    found = []
    for seed in range(10):
        storage = deepcopy(node.storage)
        storage.lose_power(Random(seed))
        saved = parse_config(bytes(storage.files["nodes.conf"].data))
        found.append({handoff.stage for handoff in saved.handoffs})
    return set.intersection(*found)


@pytest.mark.parametrize("side", ["source", "target"])
def test_only_the_change_of_owner_blocks_a_primary(side, monkeypatch):
    move = Move()
    node = getattr(move, side)
    node.storage.latency_ms = SLOW_DISK_MS
    disk = node.process.disk
    sync_directory = disk.sync_directory_with_timeout
    blocking_saves = []

    def count(path):
        blocking_saves.append(path)
        sync_directory(path)

    monkeypatch.setattr(disk, "sync_directory_with_timeout", count)
    move.start()
    assert move.finish()["state"] == "success"
    assert len(blocking_saves) == 1


def test_no_key_is_stored_before_the_handoff_that_hides_it_is_durable():
    move = Move()
    move.target.storage.latency_ms = SLOW_DISK_MS
    move.start()
    move.run_until(lambda: len(move.target.server.keyspace), "a key arrives", every_ms=1)
    assert durable_stages(move.target) == {Stage.ARRIVING}


def test_the_grant_leaves_only_once_the_pause_is_durable():
    move = Move()
    move.source.storage.latency_ms = SLOW_DISK_MS
    at_grant = []

    def look(node, step):
        if isinstance(step, SendToPeer) and FAILOVER_GRANTED in step.data:
            at_grant.append(durable_stages(node))

    move.source.before_step = look
    move.start()
    move.finish()
    assert at_grant == [{Stage.LEAVING}]


def test_a_source_whose_disk_hangs_ends_its_pause():
    move = Move()
    hang_disk(move.source)
    move.start()
    move.run_until(lambda: move.status()["state"] == "failed", "the migration fails")
    assert "nodes.conf cannot be saved" in move.status()["message"]
    assert move.ask(move.source, "SET", KEY, "after") == "OK"
