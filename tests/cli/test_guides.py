"""The terminal sessions of docs/guides/ work as printed, apart from their ports.

That of compose.md needs containers, so compose_guide.py runs it.
"""

from __future__ import annotations

from pathlib import Path

import pytest

import shoal
from tests.cli.transcripts import GUIDES, follow, matches

SELF_CONTAINED = sorted(
    {page.name for page in GUIDES.glob("*.md") if "```console" in page.read_text()}
    - {"coming-from.md", "compose.md"}
)


@pytest.mark.processes
@pytest.mark.parametrize("name", SELF_CONTAINED)
def test_a_guide_works_from_start_to_end(name: str, tmp_path: Path) -> None:
    follow(name, tmp_path)


@pytest.mark.processes
def test_a_reader_comes_with_tests_and_a_running_server(tmp_path: Path) -> None:
    with shoal.Server() as old:
        follow("coming-from.md", tmp_path, {6400: old.port})


@pytest.mark.parametrize("printed", ["Moved 2 slots in 3 s.", "Moved 1 slot in 3 s.\nError", ""])
def test_other_output_is_noticed(printed: str) -> None:
    assert matches("Moved 1 slot in ... s.\n", "Moved  1 slot in 3 s.")
    assert not matches("Moved 1 slot in ... s.\n", printed)
