"""The generated pages are current and complete."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source_index import ROOT
from tests.modules.harness import run_example
from tests.reference.__main__ import FOLDER, PAGES
from tests.reference.directives import check_meanings


def test_the_pages_are_current(tmp_path: Path) -> None:
    """If not, run `python -m tests.reference`. Other tests load plug-ins, so this needs a new process."""
    subprocess.run([sys.executable, "-m", "tests.reference", tmp_path], cwd=ROOT, check=True)
    assert [name for name in PAGES if (tmp_path / name).read_bytes() != (FOLDER / name).read_bytes()] == []


@pytest.mark.parametrize(
    ("more", "wrong"),
    [
        ({}, "bind"),
        ({"bind": ""}, "bind"),
        ({"bind": "x", "port": "x"}, "port"),
        ({"bind": "x", "y": "x"}, "y"),
    ],
    ids=["missing", "empty", "twice", "unknown"],
)
def test_each_directive_needs_exactly_one_meaning(more: dict[str, str], wrong: str) -> None:
    with pytest.raises(ValueError, match=f"for: {wrong}$"):
        check_meanings({"First": {"port": "x"}, "Second": more}, {"port", "bind"})


@pytest.mark.parametrize("page", ["directives.md", "compatibility.md"])
def test_the_commands_on_a_page_reply_as_printed(page: str) -> None:
    run_example(f"reference/{page}")
