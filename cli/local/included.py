"""Reads configuration lines, with the files that they include, as a node would.

The node's own reader cannot serve here. It stops at a directive that it does not know, which a plug-in or the
program of `--server` may accept, and it would load all directives into every command of the tool.
"""

from __future__ import annotations

import glob
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from shoal.node.resp.inline import UnbalancedQuotes, split_words
from shoal.support.text_files import read_text

Line = tuple[str, list[str]]
"""The name of a directive in lower case, and its arguments."""

LOCATION_DIRECTIVES = (
    "port",
    "dir",
    "logfile",
    "pidfile",
    "daemonize",
    "cluster-enabled",
    "cluster-config-file",
)
"""These say where one server runs. A file that all nodes include cannot decide them."""


@dataclass(slots=True)
class ConfigReader:
    """The last arguments of each directive. What cannot be read is left out; the node reports it."""

    folder: Path
    """Where a relative name starts. Each `dir` changes it."""
    values: dict[str, list[str]] = field(default_factory=dict)
    """Without the `LOCATION_DIRECTIVES` of included files."""
    included: dict[str, list[str]] = field(default_factory=dict)
    """Only what the included files set."""

    def read(self, lines: Iterable[Line], open_files: tuple[Path, ...] = ()) -> ConfigReader:
        """Apply the lines in order, following includes. `open_files` is the current chain of includes."""
        for name, arguments in lines:
            if not arguments or "\0" in arguments[-1]:
                continue
            if name == "include":
                self._include(str(Path(glob.escape(str(self.folder)), arguments[-1])), open_files)
            elif name == "dir":
                self.folder /= arguments[-1]
            if open_files:
                self.included[name] = arguments
            if not (open_files and name in LOCATION_DIRECTIVES):
                self.values[name] = arguments
        return self

    def _include(self, pattern: str, open_files: tuple[Path, ...]) -> None:
        for name in sorted(glob.glob(pattern)):
            path = Path(name).resolve()
            if path not in open_files and path.is_file():  # reading a pipe would leave nothing for the node
                self.read(lines_in(path), (*open_files, path))


def lines_in(path: Path) -> list[Line]:
    with suppress(OSError):
        return [parse_line(line) for line in read_text(path).split("\n")]
    return []


def parse_line(text: str) -> Line:
    """Split a configuration line into its name and arguments. An empty or invalid line has no arguments."""
    with suppress(UnbalancedQuotes):
        if words := split_words(text.encode("utf-8", "surrogateescape")):
            name, *arguments = (word.decode("utf-8", "surrogateescape") for word in words)
            return name.lower(), arguments
    return "", []
