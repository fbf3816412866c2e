"""Lets local nodes find their plug-ins. Each node runs in its own folder, where a relative path is wrong."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

DIRECTIVE = "load-commands"


def is_file(name: str) -> bool:
    """Whether a plug-in's name is a file path rather than a module name."""
    return os.sep in name or (name.endswith(".py") and Path(name).is_file())


def search_path(remembered: Sequence[str]) -> tuple[str, ...]:
    """The PYTHONPATH of a node: this process's own as absolute paths, and then the remembered folders."""
    own = [
        str(Path(entry).absolute()) for entry in os.environ.get("PYTHONPATH", "").split(os.pathsep) if entry
    ]
    return tuple(dict.fromkeys((*own, *remembered)))
