"""The session of docs/operations/backups.md works as printed, apart from its ports."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.conftest import shoal, shoal_process
from tests.cli.transcripts import blocks, commands, matches
from tests.ports import free_port, free_ports

pytestmark = pytest.mark.processes

PAGE = Path(__file__).resolve().parents[2] / "docs/operations/backups.md"


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The page with free ports, and with replies as on a terminal."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    ports = {"7000": free_ports(6)[0], "6379": free_ports(6)[0], "6400": free_port()}
    text = PAGE.read_text().replace("up --plain", "up --plain --port 7000 --plain-port 6379")
    text = text.replace("shoal cli", "shoal cli --no-raw")
    yield re.sub("|".join(ports), lambda port: str(ports[port[0]]), text)
    for left_by_a_failure in list(tmp_path.glob("shoal/*/")):
        shoal("down", "--delete", "--dir", left_by_a_failure)


def test_a_reader_backs_up_restores_and_imports(page: str, tmp_path: Path) -> None:
    for _, block in blocks(page):
        for command, shown in commands(block):
            program, *arguments = shlex.split(command)
            assert program == "shoal"
            done = (shoal_process if arguments[0] in ("up", "cli") else shoal)(*arguments)
            assert done.status == (1 if "[ERR]" in shown else 0), (command, done)
            assert matches(shown, done.out), (command, done)
    assert (tmp_path / "monday/nodes.json").exists()
    assert list(tmp_path.glob("shoal/*/")) == []
