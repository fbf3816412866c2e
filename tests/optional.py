"""What a machine may lack. A test that needs it is skipped there, except in CI, where it runs and fails."""

from __future__ import annotations

import os
import shutil

import pytest

IN_CI = os.environ.get("CI") == "true"


def only_with(what: str, is_present: object) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not (is_present or IN_CI), reason=f"needs {what}")


def needs_program(name: str) -> pytest.MarkDecorator:
    return only_with(name, shutil.which(name))


def require(what: str, is_present: object) -> None:
    """`only_with`, for what is known only inside the test."""
    if not (is_present or IN_CI):
        pytest.skip(f"needs {what}")
