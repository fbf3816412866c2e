"""Reads and writes the tool's JSON files: cluster.json, and the nodes.json of a backup."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from shoal.cli.atomic_files import replace_file
from shoal.support.text_files import read_text

Result = TypeVar("Result")


def read_json(path: Path, interpret: Callable[[Any], Result]) -> Result:
    """Read a file as an editor may have saved it. Raises OSError, or ValueError with a cause for users."""
    try:
        return interpret(json.loads(read_text(path)))
    except json.JSONDecodeError as problem:
        raise ValueError(f"it is not JSON in line {problem.lineno}, column {problem.colno}") from None
    except KeyError as problem:
        raise ValueError(f"it lacks the field {problem}") from None
    except (TypeError, IndexError, AttributeError, OverflowError, RecursionError):
        raise ValueError("a value has the wrong type") from None


def write_json(path: Path, value: object, mode: int = 0o666) -> None:
    """Replace a file atomically, so that a crash or a full disk leaves the old one. Raises OSError."""
    replace_file(path, f"{json.dumps(value, indent=2)}\n".encode(), mode)
