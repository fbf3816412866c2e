"""Late imports get the code from the time of `hold`, or fail."""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES, PathFinder
from pathlib import Path

import pytest

from shoal.node.runtime.process.installation import Installation

OLD = "VERSION = 'old'\n" + "#" * 20_000
"""Several pages."""


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A held package, of which nothing is imported."""
    root = tmp_path / "site" / "held"
    (root / "inner").mkdir(parents=True)
    for name in ("__init__.py", "inner/__init__.py"):
        (root / name).touch()
    (root / "inner/late.py").write_text(OLD)
    (root / f"compiled{EXTENSION_SUFFIXES[0]}").write_bytes(b"never linked")
    monkeypatch.syspath_prepend(root.parent)
    installation, finders = Installation(), list(sys.meta_path)
    installation.hold(["held", "not_installed"])
    finders.insert(finders.index(PathFinder), installation)
    monkeypatch.setattr(sys, "meta_path", finders)
    yield root
    for name in [name for name in sys.modules if name.partition(".")[0] == "held"]:
        del sys.modules[name]


def test_a_deleted_module_is_imported_and_leaves_no_folder(package: Path) -> None:
    shutil.rmtree(package.parent)
    assert import_module("held.inner.late").VERSION == "old"
    assert not package.parent.exists()


def test_after_an_upgrade_only_the_old_version_is_imported(package: Path) -> None:
    shutil.rmtree(package)
    (package / "inner").mkdir(parents=True)
    for name in ("__init__.py", "inner/__init__.py", "inner/late.py", "added.py"):
        (package / name).write_text("VERSION = 'new'")
    assert import_module("held.inner.late").VERSION == "old"
    assert not hasattr(import_module("held"), "VERSION")
    with pytest.raises(ImportError, match="it may belong to another version"):
        import_module("held.added")


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("text", ["", OLD.replace("old", "new")], ids=["truncated", "same size"])
def test_a_module_that_was_overwritten_is_refused(package: Path, text: str, is_deleted: bool) -> None:
    path = package / "inner/late.py"
    path.write_text(text)
    os.utime(path, (1, 1))  # the file system's clock may not have ticked
    if is_deleted:
        shutil.rmtree(package)
    with pytest.raises(ImportError, match=r"the installation has changed .*late\.py was overwritten"):
        import_module("held.inner.late")


def test_a_module_that_was_only_touched_is_imported(package: Path) -> None:
    os.utime(package / "inner/late.py", (1, 1))
    assert import_module("held.inner.late").VERSION == "old"


def test_a_compiled_module_that_was_overwritten_is_refused(package: Path) -> None:
    next(package.glob("compiled.*")).write_bytes(b"another")
    with pytest.raises(ImportError, match="was overwritten"):
        import_module("held.compiled")


def test_only_a_compiled_module_needs_a_temporary_folder(
    package: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.rmtree(package)
    monkeypatch.setattr(tempfile, "tempdir", str(package))
    assert import_module("held.inner.late").VERSION == "old"
    with pytest.raises(ImportError, match=r"held\.compiled cannot be loaded: .*No such file"):
        import_module("held.compiled")
