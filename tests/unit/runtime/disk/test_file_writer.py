"""The writer process: file contents, signals and error reports."""

from __future__ import annotations

import errno
import os
import signal
import sys
from pathlib import Path
from random import Random

import pytest
import trio
import trio.testing

from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.runtime.disk import file_writer
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.server.config.config import Config
from tests.unit.server.client import World

KEYS, VALUE_BYTES = 40, 50_000


class Sample:
    """Two identical snapshots of random data that exceeds a socket buffer."""

    def __init__(self) -> None:
        world = World()
        client, random = world.client(), Random(1)
        for number in range(KEYS):
            client("SET", number, random.randbytes(VALUE_BYTES))
        self.encoder, self.same = (SnapshotEncoder.rdb(world.server.keyspace, {}) for _ in range(2))

    @property
    def expected(self) -> bytes:
        return b"".join(iter(lambda: self.same.step(1 << 20), b""))


def snapshot_file(sample: Sample, folder: Path, disk: Disk | None = None) -> SnapshotFile:
    return SnapshotFile(
        sample.encoder, disk or Disk(), lambda pid: folder / f"{pid}.rdb", incremental_fsync=True
    )


def is_gone(pid: int) -> bool:
    """Whether the process has exited and was reaped."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


@pytest.fixture
def sample() -> Sample:
    return Sample()


async def test_the_file_holds_the_snapshot_and_the_writer_exits(tmp_path: Path, sample: Sample) -> None:
    file = snapshot_file(sample, tmp_path)
    await file.write(Config())
    assert file.temporary == tmp_path / f"{file.writer.pid}.rdb"
    assert file.temporary.read_bytes() == sample.expected
    assert is_gone(file.writer.pid)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_the_writer_ignores_shutdown_signals(
    tmp_path: Path, sample: Sample, number: signal.Signals
) -> None:
    file = snapshot_file(sample, tmp_path)
    os.kill(file.writer.pid, number)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(file.write, Config())
        await trio.testing.wait_all_tasks_blocked()
        os.kill(file.writer.pid, number)
    assert file.temporary.read_bytes() == sample.expected


@pytest.mark.parametrize("delay_us", [0, 3_600_000_000], ids=["while writing", "while paused"])
async def test_killing_the_writer_fails_the_save(tmp_path: Path, sample: Sample, delay_us: int) -> None:
    file = snapshot_file(sample, tmp_path)
    os.kill(file.writer.pid, signal.SIGKILL)
    with pytest.raises(OSError, match="the process that writes it was terminated by signal 9"):
        await file.write(Config(rdb_key_save_delay=delay_us))
    assert is_gone(file.writer.pid)
    file.abandon()
    assert os.listdir(tmp_path) == []


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="Linux only")
@pytest.mark.parametrize(
    ("device", "number"),
    [
        pytest.param("/dev/full", errno.ENOSPC, id="write"),
        pytest.param("/dev/null", errno.EINVAL, id="fsync"),
    ],
)
async def test_disk_errors_are_reported_with_their_errno(
    tmp_path: Path, sample: Sample, device: str, number: int
) -> None:
    class Refusing(Disk):
        def create(self, path: Path) -> int:
            return os.open(device, os.O_WRONLY)

    file = snapshot_file(sample, tmp_path, Refusing())
    with pytest.raises(OSError, match=os.strerror(number)) as caught:
        await file.write(Config())
    assert caught.value.errno == number
    assert is_gone(file.writer.pid)


async def test_a_file_that_cannot_be_made_leaves_no_process(tmp_path: Path, sample: Sample) -> None:
    pids: list[int] = []

    def nowhere(pid: int) -> Path:
        pids.append(pid)
        return tmp_path / "nowhere" / "file"

    with pytest.raises(FileNotFoundError):
        SnapshotFile(sample.encoder, Disk(), nowhere, incremental_fsync=False)
    assert is_gone(pids[0])
    assert sample.encoder.done


async def test_without_a_process_there_is_no_file(
    tmp_path: Path, sample: Sample, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", str(tmp_path / "nothing"))
    with pytest.raises(FileNotFoundError):
        snapshot_file(sample, tmp_path)
    assert os.listdir(tmp_path) == []


async def test_abandoning_a_file_kills_a_hung_writer(tmp_path: Path, sample: Sample) -> None:
    file = snapshot_file(sample, tmp_path)
    os.kill(file.writer.pid, signal.SIGSTOP)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:

            async def fill() -> None:
                with pytest.raises(OSError, match="terminated by signal 9"):
                    await file.write(Config())

            nursery.start_soon(fill)
            await trio.testing.wait_all_tasks_blocked()
            assert not sample.encoder.done, "a socket holds less than that"
            file.abandon()
    assert is_gone(file.writer.pid)
    assert os.listdir(tmp_path) == []


@pytest.fixture
def without_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(file_writer._PROGRAM_FILES, str(tmp_path / "deleted"), (1, 2, 3, 4))


@pytest.mark.usefixtures("without_program")
async def test_a_thread_writes_the_same_file(tmp_path: Path, sample: Sample) -> None:
    file = snapshot_file(sample, tmp_path)
    await file.write(Config())
    assert not file.writer.is_process and file.temporary.read_bytes() == sample.expected


@pytest.mark.usefixtures("without_program")
async def test_a_thread_can_be_stopped(tmp_path: Path, sample: Sample) -> None:
    file = snapshot_file(sample, tmp_path)
    file.writer.kill()
    with pytest.raises(OSError, match="terminated by signal 9"):
        await file.write(Config())
    assert os.listdir(tmp_path) == []
