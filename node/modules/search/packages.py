"""Imports the packages that a node may lack."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Any


@cache
def optional_package(name: str) -> Any:
    """Import a package. Returns None if it is not installed, or does not load.

    The result is kept until a restart, so that all documents are indexed alike.
    """
    try:
        return import_module(name)
    except (ImportError, OSError):
        return None
