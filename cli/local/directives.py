"""The directives after `shoal up --`: how they are remembered, and what a node ends up with."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local.state import SETTINGS_FILE
from shoal.text_files import read_text

NODE_TIMEOUT = "cluster-node-timeout"
_SECRET = ("pass", "auth", "user")
"""A directive with one of these in its name may hold a password."""


def _split(words: Sequence[str]) -> list[tuple[str, list[str]]]:
    """Return each directive's name, and all its words."""
    groups: list[tuple[str, list[str]]] = []
    for word in words:
        if word.startswith("--") or not groups:
            groups.append((word.removeprefix("--").partition(" ")[0].lower(), []))
        groups[-1][1].append(word)
    return groups


def require_names(words: Sequence[str]) -> None:
    """A value without a name would extend the last directive that the tool itself passes."""
    if words and not words[0].startswith("--"):
        raise CliError(f"{words[0]} is not a directive; give directives as: shoal up -- --NAME VALUE")


def merge(remembered: Sequence[str], given: Sequence[str]) -> list[str]:
    """Keep each remembered directive that is not given again.

    The node timeout is remembered in server.conf instead, where `shoal set-timeout` changes it.
    """
    replaced = {name for name, _ in _split(given)} | {NODE_TIMEOUT}
    return [*(word for name, words in _split(remembered) if name not in replaced for word in words), *given]


def are_same(first: Sequence[str], second: Sequence[str]) -> bool:
    """Whether both have the same directives in any order. The node timeout does not count, as in `merge`."""
    return sorted(_split(merge(first, ()))) == sorted(_split(merge(second, ())))


def without_secrets(directives: Sequence[str]) -> list[str]:
    shown: list[str] = []
    for name, words in _split(directives):
        shown += [f"--{name}", "..."] if any(part in name for part in _SECRET) else words
    return shown


def values_of(directives: Sequence[str]) -> dict[str, str]:
    """Map each name to its last argument. Later directives win, as in the server."""
    values: dict[str, str] = {}
    for name, words in _split(directives):
        values |= {name: words[-1]} if len(words) > 1 else parse_lines([words[0].removeprefix("--")])
    return values


def effective_values(home: Path, directives: Sequence[str]) -> dict[str, str]:
    """Like `values_of`, together with the node's configuration file."""
    values: dict[str, str] = {}
    with suppress(OSError):  # the node reports a file that it cannot read
        values = parse_lines(read_text(home / SETTINGS_FILE).splitlines())
    values.pop("dir", None)  # the tool's own argument overrides it
    return values | values_of(directives)


def parse_lines(lines: Iterable[str]) -> dict[str, str]:
    """Like `values_of`, for the lines of a configuration file."""
    values = {}
    for line in lines:
        with suppress(ValueError):
            name, *_, value = shlex.split(line)
            values[name.lower()] = value
    return values
