"""Injects a disk error or a crash at every call of an RDB save."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
import trio

from shoal.node.runtime.disk.loading import load_rdb
from shoal.node.runtime.disk.rdb_saver import RdbSaver
from shoal.node.runtime.process.log import Log
from tests.unit.runtime.disk.aof_node import load_at_once
from tests.unit.runtime.disk.faulty_disk import Crash, FaultyDisk
from tests.unit.server.client import Client, World

CALLS = ["create", "write", "sync", "rename", "sync_directory"]


class SavingServer:
    """A server with save points, one snapshot on disk and one unsaved write."""

    def __init__(self, folder: Path) -> None:
        self.disk = FaultyDisk()
        self.world = World(dir=str(folder), save=((3600, 1),))
        self.client: Client = self.world.client()
        self.snapshots = RdbSaver(self.world.server, Log("", "nothing"), self.disk)
        self.client("SET", "key", "first")
        assert self.snapshots.save_now()
        self.client("SET", "key", "second")

    def fail(self, call: int, fault: str) -> None:
        self.disk.at, self.disk.fault = len(self.disk.calls) + call, fault

    def save(self, how: str) -> bool:
        """Save while blocking, as FLUSHALL and DEBUG RELOAD do, or in the background."""
        return self.snapshots.save_now() if how == "at once" else trio.run(self._in_slices)

    async def _in_slices(self) -> bool:
        save = self.snapshots.begin(None)
        return save is not None and await self.snapshots.run(save, None)


def saved_value(folder: Path) -> Any:
    """Load the file, which must be complete, and return the key's value."""
    world = World(dir=str(folder))
    load_at_once(load_rdb(world.server, folder / "dump.rdb", keep_expired=False))
    return world.client()("GET", "key")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["at once", "in slices"])
@pytest.mark.parametrize("fault", ["EIO", "ENOSPC", "short"])
def test_a_failed_save_keeps_the_old_file_and_stops_writes_until_one_succeeds(
    tmp_path: Path, fault: str, how: str
) -> None:
    for at, call in enumerate(CALLS):
        if fault == "short" and call != "write":
            continue
        folder = tmp_path / str(at)
        folder.mkdir()
        saving = SavingServer(folder)
        saving.fail(at, fault)
        assert not saving.save(how)
        assert saved_value(folder) in (("second", "first") if call == "sync_directory" else ("first",))
        assert os.listdir(folder) == ["dump.rdb"]
        assert saving.client("SET", "key", "third").startswith("MISCONF Redis is configured to save RDB")
        assert saving.client("GET", "key") == "second"
        assert "rdb_last_bgsave_status:err" in saving.client("INFO", "persistence")
        saving.disk.fault = "none"
        assert saving.save(how)
        assert saving.client("SET", "key", "third") == "OK"
        assert saved_value(folder) == "second"


@pytest.mark.slow
@pytest.mark.parametrize("how", ["at once", "in slices"])
def test_a_crash_at_any_call_leaves_a_complete_snapshot(tmp_path: Path, how: str) -> None:
    for at, call in enumerate(CALLS):
        folder = tmp_path / str(at)
        folder.mkdir()
        saving = SavingServer(folder)
        saving.fail(at, "crash")
        with pytest.raises(Crash):
            saving.save(how)
        saving.disk.close_all()
        assert saved_value(folder) == "first", call


@pytest.mark.parametrize("how", ["at once", "in slices"])
def test_a_finished_save_survives_a_power_loss(tmp_path: Path, how: str) -> None:
    saving = SavingServer(tmp_path)
    assert saving.save(how)
    saving.disk.lose_unsynced()
    assert saved_value(tmp_path) == "second"
