"""Atomic file replacement."""

from __future__ import annotations

import os
from pathlib import Path
from queue import SimpleQueue
from threading import current_thread, main_thread

import pytest

from shoal.node.persistence.aof_manifest import Manifest
from shoal.node.runtime.disk.aof_directory import AofDirectory
from shoal.node.runtime.disk.disk import LARGE_FILE_BYTES, Disk
from shoal.node.server.config.config import Config
from tests.unit.runtime.disk.faulty_disk import FaultyDisk

CALLS = ["create", "write", "sync", "rename", "sync_directory"]


def test_replace_prepares_the_file_before_writing_and_survives_a_power_loss(tmp_path: Path) -> None:
    disk, path, sizes = FaultyDisk(), tmp_path / "file", []
    path.write_bytes(b"old")
    disk.replace(
        path, [b"new"], temporary=tmp_path / "t", prepare=lambda fd: sizes.append(os.fstat(fd).st_size)
    )
    disk.lose_unsynced()
    assert (disk.calls, sizes, path.read_bytes()) == (CALLS, [0], b"new")


@pytest.mark.parametrize("call", CALLS[:-1])
def test_a_failed_manifest_save_leaves_only_the_old_manifest(tmp_path: Path, call: str) -> None:
    disk = FaultyDisk(fault="ENOSPC")
    files = AofDirectory(Config(dir=str(tmp_path)), disk)
    files.make_directory()
    old = Manifest().with_increment(files.filename)
    files.save(old)
    disk.at = len(disk.calls) + CALLS.index(call)
    with pytest.raises(OSError, match="No space left"):
        files.save(old.with_increment(files.filename))
    assert list(files.root.iterdir()) == [files.manifest_path]
    assert files.manifest_path.read_bytes() == old.format()


@pytest.mark.parametrize("is_replaced", [False, True])
def test_another_thread_frees_a_large_file(tmp_path, monkeypatch, is_replaced):
    large, new, closed, close = tmp_path / "large", tmp_path / "new", SimpleQueue(), os.close
    large.write_bytes(bytes(LARGE_FILE_BYTES))
    new.touch()

    def record_and_close(fd):
        closed.put((current_thread() is main_thread(), os.fstat(fd).st_size, os.fstat(fd).st_nlink))
        close(fd)

    monkeypatch.setattr(os, "close", record_and_close)
    Disk().rename(new, large) if is_replaced else Disk().remove(large)
    assert closed.get(timeout=60) == (False, LARGE_FILE_BYTES, 0)
