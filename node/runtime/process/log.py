"""The server log, in the formats of redis-server and valkey-server so that existing parsers work.

`log-format legacy` is `pid:role day month year hour:minute:second.millisecond mark message`. The role is M
for a primary and S for a replica. The mark is the level: `.` debug, `-` verbose, `*` notice, `#` warning.
`logfmt` and `json` have the same fields, with names. `log-timestamp-format` sets the format of the time.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from shoal.cluster.effects import Level
from shoal.node.runtime.process.blocking_io import BLOCKING_IO
from shoal.node.runtime.process.working_directory import located

_MARKS = {Level.DEBUG: ".", Level.VERBOSE: "-", Level.NOTICE: "*", Level.WARNING: "#"}
_ORDER = [Level.DEBUG, Level.VERBOSE, Level.NOTICE, Level.WARNING]
_AS_LOGFMT = str.maketrans({'"': "'", "\n": " ", "\r": " "})
"""logfmt has no common way to escape these."""


class Log:
    """Writes to a file or to standard output. A line that cannot be written is dropped."""

    def __init__(self, path: str, level: str) -> None:
        self.path = path
        self.is_primary = True
        self.format = "legacy"
        self.timestamp_format = "legacy"
        self.set_level(level)

    def set_level(self, level: str) -> None:
        """Show this level and those above it: `debug`, `verbose`, `notice`, `warning` or `nothing`."""
        shown = [known for known in _ORDER if known.value == level]
        self._shown = frozenset(_ORDER[_ORDER.index(shown[0]) :] if shown else ())

    def set_format(self, form: str, timestamp_format: str) -> None:
        """Apply `log-format` and `log-timestamp-format`."""
        self.format = form
        self.timestamp_format = timestamp_format

    def check(self) -> None:
        """Raise OSError if the file is not writable. Later failures are silent."""
        if self.path:
            with Path(self.path).open("a"):
                pass

    def write(self, level: Level, text: str) -> None:
        """Write one line if its level is enabled."""
        if level not in self._shown:
            return
        line = self._line(level, text, datetime.now().astimezone())
        with BLOCKING_IO, suppress(OSError):
            if self.path:
                with located(Path(self.path)).open("a", encoding="utf-8", errors="replace") as file:
                    file.write(line)
            else:
                sys.stdout.buffer.write(line.encode("utf-8", "replace"))
                sys.stdout.buffer.flush()

    def _line(self, level: Level, text: str, now: datetime) -> str:
        """Format a message as `log-format` asks, with its newline."""
        time = _timestamp(now, self.timestamp_format)
        if self.format == "legacy":
            return f"{os.getpid()}:{'M' if self.is_primary else 'S'} {time} {_MARKS[level]} {text}\n"
        fields = {
            "pid": os.getpid(),
            "role": "primary" if self.is_primary else "replica",
            "timestamp": time,
            "level": level.value,
            "message": text,
        }
        if self.format == "json":
            return json.dumps(fields, separators=(",", ":"), ensure_ascii=False) + "\n"
        fields["timestamp"] = f'"{time}"'
        fields["message"] = f'"{text.translate(_AS_LOGFMT)}"'
        return " ".join(f"{name}={value}" for name, value in fields.items()) + "\n"

    def notice(self, text: str) -> None:
        self.write(Level.NOTICE, text)

    def warning(self, text: str) -> None:
        self.write(Level.WARNING, text)


def _timestamp(now: datetime, form: str) -> str:
    """Format a time as `log-timestamp-format` asks."""
    if form == "iso8601":
        return now.isoformat(timespec="milliseconds")
    if form == "milliseconds":
        return str(int(now.timestamp() * 1000))
    return f"{now:%d %b %Y %H:%M:%S}.{now.microsecond // 1000:03d}"
