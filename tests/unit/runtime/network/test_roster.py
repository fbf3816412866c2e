"""Which node accepts on a shared port, with /proc and with psutil."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from shoal.node.runtime.network.shared_port import roster
from shoal.support import processes


@pytest.fixture(autouse=True, params=[sys.platform, "darwin"])
def _platform(request, monkeypatch):
    monkeypatch.setattr(processes, "sys", SimpleNamespace(platform=request.param))
    fallback_ps = Path(__file__).parents[3] / "without_linux" / "bin"
    monkeypatch.setenv("PATH", os.pathsep.join([*os.get_exec_path(), str(fallback_ps)]))


def test_only_a_running_process_with_a_lower_rank_goes_first(tmp_path):
    with (
        (tmp_path / "roster").open("ab+", 0) as file,
        subprocess.Popen("cat", stdin=subprocess.PIPE) as other,
    ):
        mine, started = roster.Roster(file.fileno()), processes.running_since(other.pid)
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


def test_a_step_of_the_clock_does_not_change_the_turn(tmp_path, monkeypatch):
    with (
        (tmp_path / "roster").open("ab+", 0) as file,
        subprocess.Popen("cat", stdin=subprocess.PIPE) as other,
    ):
        mine = roster.Roster(file.fileno())
        mine.enter((2,))
        file.write(b"[%d %d 1]" % (other.pid, processes.running_since(other.pid)))
        create_time = psutil.Process.create_time
        # This is how psutil reacts on macOS. A test cannot set the machine's clock.
        monkeypatch.setattr(psutil.Process, "create_time", lambda process: create_time(process) + 5)
        assert not mine.is_my_turn()
