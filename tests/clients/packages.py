"""Skips tests whose client package is missing, except in CI, where they fail."""

from __future__ import annotations

import importlib
import shutil
from pathlib import Path
from types import ModuleType

import pytest

from tests.optional import IN_CI, only_with

HERE = Path(__file__).parent


def python_client(name: str) -> ModuleType:
    """Import a package. If it is missing, skip the test module, or raise ImportError in CI."""
    if IN_CI:
        return importlib.import_module(name)
    module: ModuleType = pytest.importorskip(name, reason=f"the Python package {name} is not installed")
    return module


def needs_javascript_client(package: str) -> pytest.MarkDecorator:
    """A mark that skips a test if Node.js or the npm package is missing, except in CI."""
    missing = [] if shutil.which("node") else ["node"]
    if not (HERE / "node_modules" / package).is_dir():
        missing.append(f"{package} (npm ci in tests/clients)")
    return only_with(", ".join(missing), not missing)
