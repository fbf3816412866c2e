"""No test runs the benchmarks, so a change to what they share could break one unnoticed."""

from importlib import import_module
from pathlib import Path

import pytest

PROGRAMS = sorted(
    path.stem for path in Path(__file__).parent.glob("*.py") if "\ndef main(" in path.read_text()
)
PROGRAMS.append("schedules.__main__")


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_benchmark_can_be_imported(name: str) -> None:
    assert callable(import_module(f"tests.bench.{name}").main)
