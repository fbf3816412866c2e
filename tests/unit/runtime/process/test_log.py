"""The three log formats."""

import json
import re
from pathlib import Path

import pytest

from shoal.node.runtime.process.log import Log

TEXT = 'a "quoted" word,\nand another line'
TIMESTAMPS = {
    "legacy": r"\d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}",
    "iso8601": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}[+-]\d\d:\d\d",
    "milliseconds": r"\d{13}",
}


def written(directory: Path, form: str, timestamp_format: str, *, is_primary: bool = True) -> str:
    log = Log(str(directory / "log"), "notice")
    log.set_format(form, timestamp_format)
    log.is_primary = is_primary
    log.warning(TEXT)
    return (directory / "log").read_text()


@pytest.mark.parametrize("timestamp_format", TIMESTAMPS)
def test_timestamps_have_the_configured_format(tmp_path: Path, timestamp_format: str) -> None:
    line = written(tmp_path, "legacy", timestamp_format)
    assert re.fullmatch(rf"\d+:M {TIMESTAMPS[timestamp_format]} # {re.escape(TEXT)}\n", line)


def test_json_preserves_the_message(tmp_path: Path) -> None:
    line = written(tmp_path, "json", "milliseconds", is_primary=False)
    fields = json.loads(line)
    assert list(fields) == ["pid", "role", "timestamp", "level", "message"]
    assert (fields["role"], fields["level"], fields["message"]) == ("replica", "warning", TEXT)
    assert line.count("\n") == 1


def test_logfmt_replaces_quotes_and_newlines_in_the_message(tmp_path: Path) -> None:
    line = written(tmp_path, "logfmt", "iso8601")
    fields = dict(re.findall(r'(\w+)=("[^"\n]*"|\S+)', line))
    assert (fields["role"], fields["level"]) == ("primary", "warning")
    assert fields["message"] == "\"a 'quoted' word, and another line\""


def test_level_nothing_writes_no_log(tmp_path: Path) -> None:
    log = Log(str(tmp_path / "log"), "nothing")
    log.warning(TEXT)
    assert not (tmp_path / "log").exists()
