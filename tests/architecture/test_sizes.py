"""Files and functions stay short enough to read from top to bottom."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from tests.architecture.cython_source import definitions
from tests.architecture.source_index import PRODUCT, cython_files, files

FILE_LINES_MAX = 600
FUNCTION_LINES_MAX = 70


def source_files() -> list[Path]:
    return [*files("*.py", PRODUCT), *cython_files()]


def line_count(path: Path) -> int:
    return len(path.read_text().splitlines())


def test_no_file_exceeds_the_line_limit() -> None:
    assert {str(path): line_count(path) for path in source_files() if line_count(path) > FILE_LINES_MAX} == {}


@pytest.mark.slow
def test_no_function_exceeds_the_line_limit() -> None:
    too_long = {
        f"{path}:{function.lineno} {function.name}": body_lines(function)
        for path in files("*.py", PRODUCT)
        for function in ast.walk(ast.parse(path.read_text()))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and body_lines(function) > FUNCTION_LINES_MAX
    }
    assert too_long == {}


def test_no_cython_function_exceeds_the_line_limit() -> None:
    too_long = [
        f"{path} {name}"
        for path in cython_files()
        for name, is_function, text in definitions(path.read_text())
        if is_function and len(text.splitlines()) > FUNCTION_LINES_MAX
    ]
    assert too_long == []


def body_lines(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """Lines from `def` to the end; a declaration in the decorators is data and not counted."""
    assert function.end_lineno is not None
    return function.end_lineno - function.lineno + 1
