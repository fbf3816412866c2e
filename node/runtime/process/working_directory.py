"""The directive `dir`. A node keeps its directory when that, or a folder above it, is renamed.

Paths are absolute, so that CONFIG SET dir does not affect a file in use. So they have the directory's name
from the time when the node entered it, and `located` gives the present one.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from threading import Lock

_names: set[str] = set()
"""The names under which the node has entered its working directory."""
_lock = Lock()
"""Threads use files too, and must not see the old names with the new directory."""


def enter(directory: str) -> str:
    """Change the working directory, and return its absolute name. Raises OSError."""
    with _lock:
        is_same = bool(_names) and os.path.samefile(directory, os.curdir)
        os.chdir(directory)
        if not is_same:
            _names.clear()
        _names.add(name := os.getcwd())
        return name


def located(path: Path) -> Path:
    """Where a file of the working directory is now. Other paths stay as they are."""
    with _lock, suppress(OSError):  # a deleted directory has no name, but a new one may have its old name
        if _names and _names != {present := os.getcwd()}:
            for name in sorted(_names, key=len, reverse=True):
                if path.is_relative_to(name):
                    return present / path.relative_to(name)
    return path
