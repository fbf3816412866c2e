"""Writes the generated pages of the manual. Run it after you change a command, a directive or an option."""

from __future__ import annotations

import argparse
from pathlib import Path

from tests.reference import commands, directives, options

FOLDER = Path(__file__).resolve().parents[2] / "docs/reference"
PAGES = {"commands.md": commands.render, "directives.md": directives.render, "options.md": options.render}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", nargs="?", type=Path, default=FOLDER)
    folder = parser.parse_args().folder
    for name, render in PAGES.items():
        (folder / name).write_text(render(), encoding="utf-8")
