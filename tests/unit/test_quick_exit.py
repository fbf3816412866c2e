"""A quick exit does all that an ordinary one does, except for finalizing objects."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

PROGRAM = """
import atexit, os, threading
from shoal.support.quick_exit import quick_exit

class Survivor:
    def __del__(self, write=os.write):
        write(2, b"finalized")

def outlive_main_thread():
    threading.main_thread().join()
    print("thread", end=" ")

survivor = Survivor()
atexit.register(print, "handler", end="")
threading.Thread(target=outlive_main_thread).start()
try:
    quick_exit(3)
finally:
    print("unwound", end=" ")
"""


def run_program(output: Path) -> tuple[int, bytes]:
    """Return the exit status and the standard error."""
    environment = os.environ | {"PYTHONUNBUFFERED": ""}
    with output.open("wb") as stdout:
        command = [sys.executable, "-c", PROGRAM]
        done = subprocess.run(command, env=environment, stdout=stdout, stderr=subprocess.PIPE, check=False)
    return done.returncode, done.stderr


def test_threads_and_exit_handlers_finish_and_their_output_is_flushed(tmp_path: Path) -> None:
    assert run_program(tmp_path / "output") == (3, b"")
    assert (tmp_path / "output").read_text() == "unwound thread handler"


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full")
def test_lost_output_changes_the_exit_status() -> None:
    assert run_program(Path("/dev/full")) == (120, b"")
