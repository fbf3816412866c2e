"""Nodes and their supervisors work whatever signals the program that starts them has blocked or ignored."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from tests.embedded.projects import run_python

pytestmark = pytest.mark.processes

BLOCK_AND_IGNORE = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
signal.signal(signal.SIGTERM, signal.SIG_IGN)
"""

SAVES_ON_STOP = """
import shoal

for starts in (1, 2):  # the second node is forked by the launcher
    with shoal.Server(directory="data") as server, server.client() as client:
        assert client.incr("starts") == starts
"""

RUNS_A_COMMAND = """
import os, sys

script = "import os, signal; os.kill(os.getpid(), signal.SIGUSR1)"
os.execv(sys.executable, [sys.executable, "-m", "shoal", "run", "--", sys.executable, "-c", script])
"""

FAILS_IN_A_CHILD = """
import pathlib, pytest, shoal
from shoal.cli.embedded import isolation, snapshots
from shoal.cli.network.addresses import Address
from shoal.cli.supervisor.ports import reserve_port
from contextlib import ExitStack

with ExitStack() as cleanup:
    closed = reserve_port(cleanup)
    with pytest.raises(shoal.Error, match="cannot connect"):
        isolation._administer_elsewhere("move_slots", None, ".", False, closed, "id", [0])
    with pytest.raises(shoal.Error, match="cannot load missing"):
        snapshots._merge(pathlib.Path("missing"), Address("127.0.0.1", closed), "secret")
"""


def test_a_server_saves_its_data_and_stops(tmp_path: Path) -> None:
    run_python(tmp_path, "-c", BLOCK_AND_IGNORE + SAVES_ON_STOP)


def test_the_command_of_shoal_run_gets_signals(tmp_path: Path) -> None:
    run_python(tmp_path, "-c", BLOCK_AND_IGNORE + RUNS_A_COMMAND, status=128 + signal.SIGUSR1)


def test_the_failure_of_a_helper_process_is_noticed_without_its_exit_status(tmp_path: Path) -> None:
    run_python(tmp_path, "-c", BLOCK_AND_IGNORE + FAILS_IN_A_CHILD)
