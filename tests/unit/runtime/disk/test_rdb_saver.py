"""Aborting RDB saves, and compression."""

from __future__ import annotations

import os
from pathlib import Path

import trio

from shoal.node.implementation import IS_COMPILED
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.rdb_saver import GIVEN_UP, RdbSaver
from shoal.node.runtime.disk.slices import SLICE_BYTES
from shoal.node.runtime.process.log import Log
from shoal.node.runtime.system import System
from shoal.node.server.state.client_state import Blocked, BlockReason
from tests.unit.server.client import World


async def test_an_aborted_save_reports_an_error_and_does_not_affect_the_next(tmp_path: Path) -> None:
    world = World(dir=str(tmp_path))
    first, second = world.client(), world.client()
    for number in range(10):
        first("SET", number, b"x" * SLICE_BYTES)
    for client in (first, second):
        world.server.blocked.block(client.session, Blocked(BlockReason.RUNTIME))
    snapshots = RdbSaver(world.server, Log("", "nothing"), Disk())
    async with trio.open_nursery() as nursery:
        early = snapshots.begin(first.session)
        assert early is not None
        nursery.start_soon(snapshots.run, early, first.session)
        await trio.lowlevel.checkpoint()
        snapshots.abort()
        late = snapshots.begin(second.session)
        assert late is not None
        nursery.start_soon(snapshots.run, late, second.session)
    assert first.received() == [GIVEN_UP]
    assert second.received() == ["OK"]
    assert os.listdir(tmp_path) == [world.server.config.dbfilename]


async def test_a_save_can_be_aborted_before_its_task_starts(tmp_path: Path) -> None:
    world = World(dir=str(tmp_path))
    client = world.client()
    client("SET", "key", 1)
    world.server.blocked.block(client.session, Blocked(BlockReason.RUNTIME))
    snapshots = RdbSaver(world.server, Log("", "nothing"), Disk())
    save = snapshots.begin(client.session)
    assert save is not None
    snapshots.abort()
    assert not await snapshots.run(save, client.session)
    assert client.received() == [GIVEN_UP]
    assert os.listdir(tmp_path) == []
    assert "rdb_last_bgsave_status:ok" in client("INFO", "persistence"), "nothing has failed"


async def test_the_duration_of_a_save_includes_the_time_since_the_last_turn(tmp_path: Path) -> None:
    world = World(dir=str(tmp_path))
    disk = Disk()
    disk.system = System()
    disk.system.steady_ms = lambda: 6240
    snapshots = RdbSaver(world.server, Log("", "nothing"), disk)
    save = snapshots.begin(None)
    assert save is not None
    disk.system.steady_ms = lambda: 9016
    assert await snapshots.run(save, None)
    assert "rdb_last_bgsave_time_sec:3\r\n" in world.client()("INFO", "persistence")


def test_rdbcompression_controls_compression(tmp_path: Path) -> None:
    world = World(dir=str(tmp_path))
    client = world.client()
    text = "what is said again and again, " if IS_COMPILED else "sparse" + "\0" * 200
    client("SET", "text", text * 100)
    client("RPUSH", "list", *[text * 10] * 10)
    sizes = {}
    for word in ("yes", "no"):
        client("CONFIG", "SET", "rdbcompression", word)
        snapshots = RdbSaver(world.server, Log("", "nothing"), Disk())
        assert snapshots.save_now()
        sizes[word] = snapshots.path.stat().st_size
    assert sizes["no"] > 6000
    assert sizes["yes"] < sizes["no"] / 5
