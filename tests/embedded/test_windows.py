"""Shoal in a Python that lacks fork and the POSIX modules, as on Windows."""

from __future__ import annotations

from pathlib import Path

import pytest

import shoal
from tests.embedded.projects import run_pytest, run_python

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

WITHOUT_POSIX = """
import os, subprocess, sys, trio  # these choose their own code for Windows
del os.fork
sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "tty"]))
"""
TOOL = f"{WITHOUT_POSIX}from shoal.cli.main import main; sys.exit(main())"
SERVER = f"{WITHOUT_POSIX}from shoal.node.runtime.main import main; main()"
TESTS = """
import pytest, shoal

@pytest.mark.skip
@pytest.mark.shoal(password="secret")
def test_skipped(shoal_server): ...

def test_refused():
    with pytest.raises(shoal.Error, match="WSL"):
        shoal.Server().start()
"""


@pytest.mark.parametrize("arguments", [[SERVER], [TOOL, "up"]], ids=["shoal-server", "shoal up"])
def test_starting_a_node_gives_one_line_that_names_wsl(tmp_path: Path, arguments: list[str]) -> None:
    (line,) = run_python(tmp_path, "-c", *arguments, status=1).splitlines()
    assert "WSL" in line


def test_the_client_works(tmp_path: Path) -> None:
    with shoal.Server() as server:
        assert run_python(tmp_path, "-c", TOOL, "cli", "-p", str(server.port), "PING") == "PONG\n"


def test_a_marked_test_does_not_stop_the_others(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(WITHOUT_POSIX)
    (tmp_path / "test_it.py").write_text(TESTS)
    assert "1 passed, 1 skipped" in run_pytest(tmp_path)
