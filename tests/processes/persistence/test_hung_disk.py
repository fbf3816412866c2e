"""A real process whose fsyncs never return."""

from __future__ import annotations

from pathlib import Path

import hiredis
import pytest

from tests.processes.nodes import running_node, wait_until

pytestmark = pytest.mark.processes

HANGING_DISK = """
import os, threading
from shoal.node.runtime.disk import disk

def sync_file(fd, sync=disk.sync_file):
    if os.path.exists("hang"):
        threading.Event().wait()
    sync(fd)

disk.sync_file = sync_file
"""
"""A plug-in that blocks each fsync for good, once the file `hang` exists."""


def test_a_node_exits_only_by_force_and_does_not_wait_for_its_threads(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "hanging_disk.py").write_text(HANGING_DISK)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    options = "--appendonly", "yes", "--save", "", "--cluster-node-timeout", "1000"
    with running_node(tmp_path, *options, "--load-commands", "hanging_disk") as node:
        (node.directory / "hang").touch()
        node.ask("SET", "key", "value")
        wait_until(lambda: node.info()["aof_pending_bio_fsync"] == "1", "an fsync has begun")
        with pytest.raises(hiredis.ReplyError, match="the disk does not respond"):
            node.ask("SHUTDOWN")
        assert "hung-disk" in node.info("reasons").values()
        node.ask("CONFIG", "SET", "shutdown-on-sigterm", "force")
        assert node.stop() == 0
