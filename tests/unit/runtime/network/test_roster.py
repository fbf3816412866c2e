"""Which node accepts on a shared port, with /proc and with psutil."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from shoal.node.runtime.network.shared_port import roster


@pytest.mark.parametrize("platform", [sys.platform, "darwin"])
def test_only_a_running_process_with_a_lower_rank_goes_first(tmp_path, monkeypatch, platform):
    monkeypatch.setattr(roster, "sys", SimpleNamespace(platform=platform))
    with (
        (tmp_path / "roster").open("ab+", 0) as file,
        subprocess.Popen("cat", stdin=subprocess.PIPE) as other,
    ):
        mine, started = roster.Roster(file.fileno()), roster._running_since(other.pid)
        mine.enter((2,))
        file.write(b"[%d %d 1][12 3" % (other.pid, started - 1))  # a reused pid, and a full disk
        assert mine.is_my_turn()
        file.write(b"[%d %d 1]" % (other.pid, started))
        assert not mine.is_my_turn()
        other.send_signal(signal.SIGSTOP)
        os.waitpid(other.pid, os.WUNTRACED)
        during_pause = mine.is_my_turn()
        other.kill()
        other.wait()
        assert during_pause and mine.is_my_turn()
