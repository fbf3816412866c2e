"""Shared test code lives in support modules, so that a test file can change without breaking another."""

from __future__ import annotations

import pytest

from tests.architecture.cython_source import imports
from tests.architecture.source_index import ROOT, files


def imports_from_test_files(source: str) -> list[str]:
    """Return the imported names that refer to a test file or to something in one."""
    return [name for name in imports(source) if any(part.startswith("test_") for part in name.split("."))]


@pytest.mark.slow
def test_no_file_imports_from_a_test_file() -> None:
    forbidden = [
        f"{path.relative_to(ROOT)} imports {name}"
        for path in files("*.py", ("tests",))
        for name in imports_from_test_files(path.read_text())
    ]
    assert forbidden == [], "move the shared code to a support module"


@pytest.mark.parametrize(
    "source",
    [
        "import tests.unit.test_keys",
        "from tests.unit.test_keys import KEY",
        "from tests.unit import (\n    samples,\n    test_keys as keys,\n)",
        "from .test_keys import KEY",
        "def late():\n    from . import test_keys",
    ],
    ids=["module", "name", "alias", "relative", "nested"],
)
def test_each_form_of_import_is_found(source: str) -> None:
    assert len(imports_from_test_files(source)) == 1
