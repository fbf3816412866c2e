"""Imports through the bytecode cache give the same modules as ordinary imports."""

from __future__ import annotations

import importlib
import os
import shutil
import subprocess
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


@pytest.mark.parametrize("kept", [slice(0), slice(100), slice(-50, None)], ids=["empty", "start", "end"])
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


def start_process(root: Path, *, setup: str = "") -> str:
    """Import the package in a new process and return its value."""
    program = f"""
import shoal
{setup}
from shoal.bytecode_cache import cached_imports
with cached_imports({str(root / "main.py")!r}):
    import reef
print(reef.fish.VALUE)
"""
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": ""}
    command = [sys.executable, "-c", program]
    return subprocess.check_output(command, cwd=root, env=environment, text=True, timeout=120).strip()


def test_an_upgrade_that_keeps_sizes_and_dates_is_noticed(root: Path) -> None:
    for version in ("1.0", "1.1"):
        os.utime(write_package(root, version) / "reef/fish.py", (1, 1))
        assert start_process(root, setup=f"shoal.__version__ = {version!r}") == version
        shutil.rmtree(root / "reef")


@pytest.mark.parametrize("decorator", ["attrs.define", "attrs.frozen", "dataclasses.dataclass"])
def test_generated_methods_are_compiled_only_once(root: Path, decorator: str) -> None:
    (root / "reef/fish.py").write_text(f"""
import attrs, dataclasses, sys
events = []
sys.addaudithook(lambda event, args: events.append(event))
@{decorator}
class Fish:
    fins: int = 3
VALUE = Fish(), Fish(4) == Fish(4), "compile" in events
""")
    assert start_process(root) == "(Fish(fins=3), True, True)"
    inode = cache_file(root).stat().st_ino
    assert start_process(root) == "(Fish(fins=3), True, False)"
    assert cache_file(root).stat().st_ino == inode
