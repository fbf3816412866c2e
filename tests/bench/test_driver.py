"""The driver selects cases, checks targets and records results. No time is judged here."""

import json
from pathlib import Path

import pytest

from tests.bench.__main__ import TABLES
from tests.bench.cases import TYPES
from tests.bench.report import Table, exit_status


@pytest.mark.parametrize("name", TABLES)
def test_the_titles_of_a_table_differ(name: str) -> None:
    titles = [case.title for case in TABLES[name].cases]
    assert len(set(titles)) == len(titles)


def test_selecting_a_pop_selects_its_push_before_it() -> None:
    assert [case.title for case in TYPES.selected(["?POP"])] == ["LPUSH", "RPOP", "SADD", "SPOP"]


def test_the_result_file_has_each_row_and_its_miss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    results = tmp_path / "results.jsonl"
    monkeypatch.setattr(Table, "result_file", results)
    table, figures = Table("CPU", ["shoal", "redis88"]), {"shoal": 3, "redis88": 2}
    table.add("GET", figures, at_most=2)
    table.add("SET", figures, at_most=1)
    assert [json.loads(line) for line in results.read_text().splitlines()] == [
        {"table": "CPU", "row": "GET", "figures": figures, "missed": None},
        {"table": "CPU", "row": "SET", "figures": figures, "missed": "ratio 1.500, target 1"},
    ]
    assert exit_status(table) == 1


def test_a_reference_figure_of_zero_misses_the_target() -> None:
    table = Table("Bytes", ["shoal", "redis88"])
    table.add("Keys", {"shoal": 1, "redis88": 0}, at_most=2)
    assert exit_status(table) == 1
