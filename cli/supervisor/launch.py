"""The description of a node to start."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

OUTPUT_FILE = "output.log"


class Launch(NamedTuple):
    """How to start one node. It runs in `node_dir`, and its output goes to `OUTPUT_FILE` there."""

    arguments: Sequence[str]
    node_dir: Path
    stdin: int | None = None
    """A file descriptor for its standard input."""
