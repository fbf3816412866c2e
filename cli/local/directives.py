"""The directives after `shoal up --`: how they are remembered, and what a node ends up with."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local.included import ConfigReader, Line, lines_in, parse_line
from shoal.cli.local.state import SETTINGS_FILE

NODE_TIMEOUT = "cluster-node-timeout"
_SECRET = ("pass", "auth", "user", "secret")
"""A directive with one of these in its name may hold a password."""


def groups_of(words: Sequence[str]) -> list[tuple[str, list[str]]]:
    """Split a command line at each --NAME. Return each name with its words, including the --NAME."""
    groups: list[tuple[str, list[str]]] = []
    for word in words:
        if word.startswith("--") or not groups:
            groups.append((word.removeprefix("--").partition(" ")[0].lower(), []))
        groups[-1][1].append(word)
    return groups


def require_names(words: Sequence[str]) -> None:
    """Raise CliError unless the words begin with a --NAME.

    A value without a name would extend the last directive that the tool itself passes.
    """
    if words and not words[0].startswith("--"):
        raise CliError(f"{words[0]} is not a directive; give directives as: shoal up -- --NAME VALUE")


def merge(remembered: Sequence[str], given: Sequence[str]) -> list[str]:
    """Keep each remembered directive that is not given again.

    The node timeout is remembered in server.conf instead, where `shoal set-timeout` changes it.
    """
    replaced = {name for name, _ in groups_of(given)} | {NODE_TIMEOUT}
    return [
        *(word for name, words in groups_of(remembered) if name not in replaced for word in words),
        *given,
    ]


def are_same(first: Sequence[str], second: Sequence[str]) -> bool:
    """Whether both have the same directives in any order. The node timeout does not count, as in `merge`."""
    return sorted(groups_of(merge(first, ()))) == sorted(groups_of(merge(second, ())))


def without_secrets(directives: Sequence[str]) -> list[str]:
    """Replace the values that may hold a password with dots, for display."""
    shown: list[str] = []
    for name, words in groups_of(directives):
        shown += [f"--{name}", "..."] if any(part in name for part in _SECRET) else words
    return shown


def lines_of(directives: Sequence[str]) -> list[Line]:
    """Parse command-line directives into names and arguments.

    A name and its arguments may also be given as one word.
    """
    return [
        (name, [*parse_line(words[0].removeprefix("--"))[1], *words[1:]])
        for name, words in groups_of(directives)
    ]


def values_of(directives: Sequence[str]) -> dict[str, str]:
    """Map each name to its last argument. Later directives win, as in the server."""
    return {name: arguments[-1] for name, arguments in lines_of(directives) if arguments}


def given_values(node_dir: Path, directives: Sequence[str], include_folder: str) -> dict[str, str]:
    """Map each name to its last argument, in the directives and the files that they include."""
    return _last_arguments(ConfigReader(Path(include_folder or node_dir)).read(lines_of(directives)))


def effective_values(node_dir: Path, directives: Sequence[str], include_folder: str = "") -> dict[str, str]:
    """Return the values that a node starts with: its configuration file, overridden by the directives."""
    values = _last_arguments(ConfigReader(node_dir).read(lines_in(node_dir / SETTINGS_FILE)))
    values.pop("dir", None)  # the tool's own argument overrides it
    return values | given_values(node_dir, directives, include_folder)


def _last_arguments(reader: ConfigReader) -> dict[str, str]:
    return {name: arguments[-1] for name, arguments in reader.values.items()}
