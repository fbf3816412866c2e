"""Injects a disk error or a crash at every call that the AOF makes."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.runtime.disk.aof_node import AofNode, loaded
from tests.unit.runtime.disk.faulty_disk import Crash, FaultyDisk


class Scenario:
    """A node writes, rewrites its AOF, and switches it off and on.

    Each write is a transaction that appends its number to a list and increments a counter. So the loaded data
    shows how many writes survived, and whether one was torn.
    """

    def __init__(self, folder: Path, disk: FaultyDisk, policy: str) -> None:
        self.node = AofNode(folder, disk, appendfsync=policy)
        self.executed = 0
        self.acknowledged = 0
        """The number of writes that were acknowledged with a valid AOF."""

    async def play(self) -> None:
        node = self.node
        async with trio.open_nursery() as nursery:
            node.append_only.run_with(nursery.start_soon)
            node.start()
            await self.write(3)
            await self.rewrite()
            node.run("CONFIG", "SET", "aof-use-rdb-preamble", "no")
            node.run("CONFIG", "SET", "appendonly", "no")
            await self.write(1)
            node.run("CONFIG", "SET", "appendonly", "yes")
            await self.write(1)
            await self.wait_until_idle()
            await self.write(2)
            node.append_only.finish()

    async def rewrite(self) -> None:
        self.node.run("BGREWRITEAOF")
        await self.write(2)
        await self.wait_until_idle()
        await self.write(1)

    async def wait_until_idle(self) -> None:
        """Give running and scheduled rewrites five chances to finish."""
        node = self.node
        for _ in range(5):
            await node.rewrite_done()
            node.tick()

    async def write(self, times: int) -> None:
        for _ in range(times):
            replies = self._try_to_write()
            while isinstance(replies[-1], str):
                self.node.tick(1.0)  # the disk has recovered
                await trio.testing.wait_all_tasks_blocked()
                replies = self._try_to_write()
            assert replies[-1] == [self.executed, self.executed]
            if self.node.server.aof.state is AofMode.ON:
                self.acknowledged = self.executed

    def _try_to_write(self) -> list[object]:
        number, run_all = self.executed, self.node.run_all
        self.executed += 1
        replies = run_all([("MULTI",), ("RPUSH", "list", number), ("INCR", "count"), ("EXEC",)])
        if isinstance(replies[-1], str):
            self.executed -= 1
            assert "MISCONF" in str(replies)
        return replies


def written(folder: Path) -> int:
    """How many writes a restart finds."""
    found = loaded(folder)
    numbers = found.run("LRANGE", "list", 0, -1)
    assert numbers == [str(number) for number in range(len(numbers))]
    assert int(found.run("GET", "count") or 0) == len(numbers)
    return len(numbers)


def play(folder: Path, disk: FaultyDisk, policy: str) -> tuple[Scenario, bool]:
    """Run the scenario. Also returns whether it finished."""
    scenario, ended = Scenario(folder, disk, policy), True
    try:
        trio.run(scenario.play, strict_exception_groups=True)
    except* (Crash, CannotPersist, OSError, LoadingFailed):
        ended = False
    return scenario, ended


def calls_of(tmp_path: Path, policy: str) -> list[str]:
    """Return the scenario's calls to a healthy disk."""
    folder = tmp_path / "whole"
    folder.mkdir()
    disk = FaultyDisk()
    _, ended = play(folder, disk, policy)
    assert ended
    return disk.calls


@pytest.mark.slow
def test_a_crash_at_any_call_loses_no_acknowledged_write(tmp_path: Path) -> None:
    for at, call in enumerate(calls_of(tmp_path, "always")):
        folder = tmp_path / str(at)
        folder.mkdir()
        scenario, ended = play(folder, FaultyDisk(at, "crash"), "always")
        assert not ended
        assert scenario.acknowledged <= written(folder) <= scenario.executed, (at, call)


@pytest.mark.parametrize(("policy", "fault"), [("always", "EIO"), ("everysec", "ENOSPC"), ("no", "short")])
@pytest.mark.slow
def test_an_error_at_any_call_loses_no_acknowledged_write(tmp_path: Path, policy: str, fault: str) -> None:
    for at, call in enumerate(calls_of(tmp_path, policy)):
        if fault == "short" and call != "write":
            continue
        folder = tmp_path / str(at)
        folder.mkdir()
        scenario, ended = play(folder, FaultyDisk(at, fault), policy)
        found = written(folder)
        assert scenario.acknowledged <= found <= scenario.executed, (at, call)
        if ended and scenario.node.server.aof.state is AofMode.ON:
            assert found == scenario.executed, (at, call)
