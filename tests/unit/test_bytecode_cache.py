"""Imports through the bytecode cache give the same modules as ordinary imports."""

from __future__ import annotations

import importlib
import shutil
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType

import pytest

from shoal.bytecode_cache import cached_imports


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.setattr(sys, "pycache_prefix", None)
    monkeypatch.syspath_prepend(write_package(tmp_path, "first"))
    (tmp_path / "__pycache__").mkdir()
    return tmp_path


def write_package(root: Path, value: str) -> Path:
    (root / "reef").mkdir(parents=True, exist_ok=True)
    (root / "reef/__init__.py").write_text("from reef import fish")
    (root / "reef/fish.py").write_text(f"VALUE = {value!r}")
    return root


def start(root: Path) -> ModuleType:
    importlib.invalidate_caches()
    try:
        with cached_imports(str(root / "main.py")):
            return importlib.import_module("reef")
    finally:
        for name in ("reef", "reef.fish"):
            sys.modules.pop(name, None)


def cache_file(root: Path) -> Path:
    [path] = (root / "__pycache__").iterdir()
    return path


def test_a_second_start_reads_only_the_cache(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    start(root)
    inode = cache_file(root).stat().st_ino
    with monkeypatch.context() as patch:
        patch.setattr(SourceFileLoader, "get_data", None)
        reef = start(root)
    assert (reef.fish.VALUE, reef.fish.__file__) == ("first", str(root / "reef/fish.py"))
    assert reef.__path__ == [str(root / "reef")]
    assert cache_file(root).stat().st_ino == inode


def test_a_changed_or_deleted_source_is_noticed(root: Path) -> None:
    start(root)
    assert start(write_package(root, "second")).fish.VALUE == "second"
    (root / "reef/fish.py").unlink()
    with pytest.raises(ImportError):
        start(root)


def test_a_package_earlier_in_the_path_wins(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    start(root)
    monkeypatch.syspath_prepend(write_package(root / "earlier", "other"))
    assert start(root).fish.VALUE == "other"


@pytest.mark.parametrize("kept", [slice(0), slice(100), slice(-4, None)], ids=["empty", "start", "end"])
def test_a_damaged_cache_is_replaced(root: Path, kept: slice) -> None:
    start(root)
    damaged = cache_file(root).read_bytes()[kept]
    cache_file(root).write_bytes(damaged)
    assert start(root).fish.VALUE == "first"
    assert cache_file(root).read_bytes() != damaged


def test_imports_work_if_the_cache_cannot_be_written(root: Path) -> None:
    start(root)
    path = cache_file(root)
    path.unlink()
    path.mkdir()
    assert start(root).fish.VALUE == "first"
    assert cache_file(root) == path
    shutil.rmtree(path.parent)
    assert start(root).fish.VALUE == "first"


def test_nothing_is_written_if_python_writes_no_bytecode(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    start(root)
    assert list((root / "__pycache__").iterdir()) == []
