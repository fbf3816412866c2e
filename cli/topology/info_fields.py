"""The text of INFO and CLUSTER INFO. No I/O."""

from __future__ import annotations

from collections.abc import Mapping


def parse_info(text: str) -> dict[str, str]:
    """The `name:value` lines of INFO and CLUSTER INFO."""
    pairs = (line.partition(":") for line in text.split("\r\n") if not line.startswith("#"))
    return {name: value for name, colon, value in pairs if colon}


def other_databases(info: Mapping[str, str]) -> list[str]:
    """The databases other than 0 that hold keys, such as `db1`."""
    return [name for name in info if name.startswith("db") and name[2:].isdigit() and name != "db0"]
