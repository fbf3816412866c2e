"""Pure packages use no async code, I/O builtins or unseeded randomness, which import contracts miss."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.architecture.cython_source import code_only, imports
from tests.architecture.source_index import ROOT, cython_files

PURE_PACKAGES = (
    "cluster",
    "node/resp",
    "node/dataset",
    "node/persistence",
    "node/replication",
    "node/scripting",
    "node/commands",
    "node/server",
    "node/modules",
)
FORBIDDEN_CALLS = {"open", "print", "input", "eval", "exec", "__import__", "hash"}
SEEDED_ONLY = {"Random"}
MAY_CALL_HASH = [ROOT / "node/dataset/structures" / name for name in ("extendible_hashing.py", "table.py")]
"""These need the randomized hash(): with a predictable one, a client could put all its keys in one bucket."""
MAY_LINK = ROOT / "node/scripting/native/lua.pyx"
"""It looks up Lua's functions in a library that is already imported, which is part of importing it."""
IMPURE_C = re.compile(
    r"(posix|cpython\.(date)?time|libc\.(time|signal|locale))\b"
    r"|libc\.stdio(?!\.snprintf)|libc\.stdlib\.(s?rand|getenv|system)|random(?!\.Random)"
)
PURE_HEADERS = {
    "Python.h",
    "float.h",
    "limits.h",
    "math.h",
    "stddef.h",
    "stdint.h",
    "string.h",
    "structmember.h",
}


def pure_files() -> list[Path]:
    return [path for package in PURE_PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


def violations(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.AsyncFunctionDef | ast.Await | ast.AsyncFor | ast.AsyncWith):
            yield f"line {node.lineno}: async code"
        elif (
            isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in FORBIDDEN_CALLS
        ):
            yield f"line {node.lineno}: a call of {node.func.id}()"
        elif isinstance(node, ast.Import) and any(alias.name == "random" for alias in node.names):
            yield f"line {node.lineno}: the random module; take a Random as an argument"
        elif isinstance(node, ast.ImportFrom) and node.module == "random":
            drawn = {alias.name for alias in node.names} - SEEDED_ONLY
            if drawn:
                yield f"line {node.lineno}: {sorted(drawn)} from random; take a Random as an argument"


@pytest.mark.slow
@pytest.mark.parametrize("path", pure_files(), ids=lambda path: str(path.relative_to(ROOT)))
def test_a_pure_module_has_no_async_code_io_or_randomness(path: Path) -> None:
    found = list(violations(ast.parse(path.read_text())))
    if path in MAY_CALL_HASH:
        found = [violation for violation in found if not violation.endswith("hash()")]
    assert found == []


def test_the_check_finds_planted_violations() -> None:
    planted = "import random\nfrom random import choice\nasync def f():\n    open('x')\n"
    assert len(list(violations(ast.parse(planted)))) == 4


def cython_violations(source: str) -> Iterator[str]:
    """Calls of hash() are allowed, because the native tables derive their secret key from it."""
    code = code_only(source)
    yield from re.findall(r"\b(?:async|await)\b", code)
    yield from set(re.findall(r"(?<![.\w])(\w+)\((?!self)", code)) & (FORBIDDEN_CALLS - {"hash"})
    yield from filter(IMPURE_C.match, imports(source))
    yield from set(re.findall(r'(?:extern from|#include) ["<]+([\w/.]+)', source)) - PURE_HEADERS


@pytest.mark.slow
@pytest.mark.parametrize("path", cython_files(PURE_PACKAGES), ids=lambda path: str(path.relative_to(ROOT)))
def test_a_pure_cython_file_has_no_async_code_io_or_randomness(path: Path) -> None:
    found = list(cython_violations(path.read_text()))
    if path == MAY_LINK:
        found = [violation for violation in found if not violation.startswith("posix.dlfcn.")]
    assert found == []


def test_the_check_finds_planted_violations_in_cython() -> None:
    planted = 'from libc.time cimport time\ncdef extern from "<unistd.h>": pass\nasync def f(): print(1)\n'
    assert list(cython_violations(planted)) == ["async", "print", "libc.time.time", "unistd.h"]
