"""A power failure leaves a local node its old or its new server.conf."""

import os

import pytest

from shoal.cli.local.settings import change_settings, write_settings


@pytest.mark.parametrize("write", [write_settings, change_settings])
def test_the_file_is_synced_before_the_rename_and_its_folder_after(tmp_path, monkeypatch, write):
    path = tmp_path / "server.conf"
    path.write_text("appendonly no\n")
    synced = []

    def record(descriptor):
        synced.append((os.fstat(descriptor).st_ino, path.read_text().strip()))

    monkeypatch.setattr(os, "fsync", record)
    write(path, {"appendonly": "yes"})
    assert synced == [(path.stat().st_ino, "appendonly no"), (tmp_path.stat().st_ino, "appendonly yes")]
    assert path.stat().st_mode & 0o777 == 0o600
