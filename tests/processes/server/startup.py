"""Starts a node that must refuse its configuration."""

from __future__ import annotations

from pathlib import Path

from tests.processes.launcher import run
from tests.processes.nodes import SHOAL


def refused(folder: Path, *arguments: str, text: str = "") -> str:
    """Start a node that must fail, and return its standard error."""
    ended = run([*SHOAL, *arguments], folder, text)
    assert ended.returncode == 1, ended
    assert "Traceback" not in ended.stdout + ended.stderr
    return ended.stderr
