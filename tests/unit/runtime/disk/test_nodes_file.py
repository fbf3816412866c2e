"""Saving and loading nodes.conf, with a disk error or a crash at every call."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import replace
from pathlib import Path

import pytest

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.nodes_conf.config_file import format_config
from shoal.cluster.state.saved import SavedConfig, SavedNode
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.nodes_file import NodesFile, NodesFileError
from shoal.node.runtime.disk.nodes_file_reserves import RESERVE_BYTES
from shoal.node.runtime.system import System
from tests.unit.runtime.disk.faulty_disk import Crash, FaultyDisk


def state(epoch: int) -> SavedConfig:
    myself = SavedNode("a" * 40, "127.0.0.1", 7000, bus_port=17000, flags=NodeFlag.MYSELF | NodeFlag.PRIMARY)
    return SavedConfig((myself,), current_epoch=epoch, last_vote_epoch=epoch)


def saved_epoch(path: Path) -> int | None:
    """Return the epoch that a restart would load."""
    disk = FaultyDisk()
    saved = NodesFile(path, disk).load()
    disk.close_all()
    return None if saved is None else saved.current_epoch


def reserves_of(path: Path) -> list[Path]:
    return [path.with_name(f"{path.name}.1.reserve"), path.with_name(f"{path.name}.2.reserve")]


def calls_of_a_save(folder: Path) -> list[str]:
    disk = FaultyDisk()
    file = NodesFile(folder / "whole.conf", disk)
    file.load()
    before = len(disk.calls)
    file.save(state(1), fsync=True)
    return disk.calls[before:]


@pytest.mark.parametrize("fault", ["crash", "EIO", "ENOSPC", "short"])
def test_a_fault_at_any_call_leaves_a_complete_file(tmp_path: Path, fault: str) -> None:
    calls = calls_of_a_save(tmp_path)
    assert calls == ["create", "write", "sync", "rename", "sync_directory"]
    for at, call in enumerate(calls):
        if fault == "short" and call != "write":
            continue
        path = tmp_path / f"{at}.conf"
        disk = FaultyDisk()
        file = NodesFile(path, disk)
        file.load()
        file.save(state(1), fsync=True)
        for reserve in reserves_of(path):
            reserve.unlink()
        disk.at, disk.fault = len(disk.calls) + at, fault
        with pytest.raises((Crash, OSError)):
            file.save(state(2), fsync=True)
        disk.close_all()
        kept = (1, 2) if call == "sync_directory" and fault != "crash" else (1,)
        assert saved_epoch(path) in kept, call


def test_a_durable_save_survives_a_power_loss(tmp_path: Path) -> None:
    path, disk = tmp_path / "nodes.conf", FaultyDisk()
    file = NodesFile(path, disk)
    file.load()
    for epoch in range(3):
        file.save(state(epoch), fsync=True)
    disk.lose_unsynced()
    disk.close_all()
    assert saved_epoch(path) == 2


class StalledThreads(System):
    """Its threads run only in `finish`."""

    def __init__(self) -> None:
        self.threads: list[tuple[Callable[[], None], Future[None]]] = []

    def start_thread(self, function: Callable[[], None]) -> Future[None]:
        future: Future[None] = Future()
        self.threads.append((function, future))
        return future

    def finish(self) -> None:
        while self.threads:
            function, future = self.threads.pop()
            future.set_result(function())


class SlowClosingDisk(FaultyDisk):
    close_in_background = Disk.close_in_background

    def __init__(self) -> None:
        super().__init__()
        self.system = StalledThreads()


def test_replaced_files_are_closed_in_one_thread_at_a_time(tmp_path: Path) -> None:
    disk = SlowClosingDisk()
    file = NodesFile(tmp_path / "nodes.conf", disk)
    file.load()
    for _ in range(2):
        for epoch in range(3):
            file.save(state(epoch), fsync=False)
        assert len(disk.system.threads) == 1
        disk.system.finish()
    disk.close_all()


def test_on_a_full_disk_a_replaced_file_is_closed_before_its_next_use(tmp_path: Path) -> None:
    path, disk = tmp_path / "nodes.conf", SlowClosingDisk()
    file = NodesFile(path, disk)
    file.load()
    for epoch in range(5):
        disk.at, disk.fault = len(disk.calls), "ENOSPC"
        file.save(state(epoch), fsync=False)
        assert not disk.system.threads
    disk.close_all()
    assert saved_epoch(path) == 4


def test_the_file_stays_locked_across_saves(tmp_path: Path) -> None:
    path, disk = tmp_path / "nodes.conf", FaultyDisk()
    file = NodesFile(path, disk)
    file.load()
    for epoch in range(2):
        with pytest.raises(NodesFileError, match="in use by another node"):
            NodesFile(path, Disk()).load()
        file.save(state(epoch), fsync=False)
    disk.close_all()
    assert saved_epoch(path) == 1


@pytest.mark.parametrize("fault", ["ENOSPC", "short"])
@pytest.mark.parametrize("at", range(3))
def test_a_save_on_a_full_disk_uses_the_reserve(tmp_path: Path, fault: str, at: int) -> None:
    path, disk = tmp_path / "nodes.conf", FaultyDisk()
    file = NodesFile(path, disk)
    file.load()
    file.save(state(1), fsync=True)
    disk.at, disk.fault = len(disk.calls) + (1 if fault == "short" else at), fault
    file.save(state(2), fsync=True)
    disk.lose_unsynced()
    disk.close_all()
    assert saved_epoch(path) == 2
    file = NodesFile(path, disk := FaultyDisk())
    file.load()
    file.save(state(3), fsync=True)  # there is room again
    disk.close_all()
    assert path.read_bytes() == format_config(state(3))
    assert [reserve.stat().st_size for reserve in reserves_of(path)] == [RESERVE_BYTES] * 2
    assert set(tmp_path.iterdir()) == {path, *reserves_of(path)}


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_any_encoding_and_line_ending_loads(tmp_path: Path, encoding: str, line_end: str) -> None:
    path, disk, saved = tmp_path / "nodes.conf", FaultyDisk(), state(3)
    text = format_config(saved).decode().replace("@17000", "@17000,,nodename=Zürich")
    path.write_text(f"# Généré\n{text}", encoding, newline=line_end)
    expected = replace(saved, nodes=(replace(saved.nodes[0], human_name="Z_rich"),))
    assert NodesFile(path, disk).load(pytest.fail) == expected
    disk.close_all()


@pytest.mark.parametrize(("encoding", "cause"), [("utf-16-le", "UTF-16"), ("utf-8", "line 2: .*truncated")])
def test_a_refusal_names_its_cause_and_what_to_do(tmp_path: Path, encoding: str, cause: str) -> None:
    path, disk = tmp_path / "nodes.conf", FaultyDisk()
    path.write_text(format_config(state(3)).decode()[:-9], encoding)
    with pytest.raises(NodesFileError, match=f"{cause}.*restore it from a backup"):
        NodesFile(path, disk).load()
    disk.close_all()
