"""The terminal sessions of the README, docs/guides/ and docs/operations/ work as printed, on other ports.

That of compose.md needs containers, so tests/processes/compose runs it.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import shoal
from tests.cli.transcripts import GUIDES, blocks, commands, follow, matches

SELF_CONTAINED = sorted(
    {page.name for page in GUIDES.glob("*.md") if "```console" in page.read_text()}
    - {"coming-from.md", "compose.md"}
)
OPERATIONS = GUIDES.parent / "operations"
SESSIONS = ("failover guarantees", "monitoring shared-state", "persistence")
"""The first page of each starts the server, and the others go on with it."""

LEFT_OUT = re.compile(
    r"shoal-server|10\.0\.0\.|pip install|curl"  # for other machines, or with other programs
    r"|torture|dashboard|--follow|sleep|HOTKEYS (START|RESET)"  # they run for long
    r"|dump\.rdb|appendonlydir"  # in a node's own folder
)


@pytest.mark.processes
@pytest.mark.smoke
def test_the_readme_shows_a_redirect_a_reshard_and_a_failover(tmp_path: Path) -> None:
    """Runs the session on the first command's cluster. .ci/readme runs the two commands that install."""
    page = (GUIDES.parents[1] / "README.md").read_text()
    first_command, _, *session = (block for language, block in blocks(page) if language == "console")
    start = first_command.rpartition("&&")[2].strip()
    assert "shoal kill" in session[-1]
    follow(f"```console\n$ {start} --detach\n{''.join(session)}```", tmp_path)


@pytest.mark.processes
@pytest.mark.parametrize("name", SELF_CONTAINED)
def test_a_guide_works_from_start_to_end(name: str, tmp_path: Path) -> None:
    assert follow((GUIDES / name).read_text(), tmp_path) == []


@pytest.mark.processes
def test_a_reader_comes_with_tests_and_a_running_server(tmp_path: Path) -> None:
    with shoal.Server() as old:
        follow((GUIDES / "coming-from.md").read_text(), tmp_path, {6400: old.port})


@pytest.mark.processes
def test_a_reader_backs_up_restores_and_imports(tmp_path: Path) -> None:
    assert follow((OPERATIONS / "backups.md").read_text(), tmp_path) == []
    assert (tmp_path / "monday/nodes.json").exists()


@pytest.mark.processes
@pytest.mark.parametrize("names", SESSIONS)
def test_the_local_examples_of_operations_work(names: str, tmp_path: Path) -> None:
    pages = "".join((OPERATIONS / f"{name}.md").read_text() for name in names.split())
    typed = [each for _, block in blocks(pages) for each in commands(block)]
    local = "".join(f"$ {command}\n{shown}" for command, shown in typed if not LEFT_OUT.search(command))
    follow(f"```console\n{local}```", tmp_path)


@pytest.mark.parametrize("printed", ["Moved 2 slots in 3 s.", "Moved 1 slot in 3 s.\nError", ""])
def test_other_output_is_noticed(printed: str) -> None:
    assert matches("Moved 1 slot in ... s.\n", "Moved  1 slot in 3 s.")
    assert not matches("Moved 1 slot in ... s.\n", printed)
