"""Reads the logs of local nodes as they grow, and merges them by time."""

from __future__ import annotations

import heapq
import os
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import BinaryIO

from shoal.cli.console.output import text_of
from shoal.cli.local.directives import values_of
from shoal.cli.local.state import LOG_FILE, LocalCluster, node_directory
from shoal.cli.supervisor.launch import OUTPUT_FILE

_BLOCK_BYTES = 1 << 16
_TIMESTAMP = re.compile(
    r"(?P<legacy>\d\d [A-Z][a-z]{2} \d{4} [\d:]{8}\.\d{3})"
    r"|(?P<iso8601>\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}[+-][\d:]{5})"
    r"|(?P<milliseconds>\b\d{13}\b)"
)
_TIMESTAMP_WITHIN = 80
"""Every `log-format` has the time in its first characters. A later one is part of the message."""


@dataclass(frozen=True, slots=True)
class LogLine:
    port: int
    time: float
    text: str


class LogFile:
    """One file of a node. Each read continues where the last one ended."""

    def __init__(self, port: int, path: Path) -> None:
        self._port = port
        self._path = path
        self._inode = 0
        self._offset = 0

    def read(self, last: int | None = None) -> list[LogLine]:
        """Return the new complete lines, or the `last` of them. A missing file has none."""
        if not self._path.is_file():  # `logfile` may also name a device
            return []
        with suppress(FileNotFoundError), self._path.open("rb") as file:
            status = os.fstat(file.fileno())
            if status.st_ino != self._inode or status.st_size < self._offset:  # it was rotated or emptied
                self._inode = status.st_ino
                self._offset = 0
            start = self._offset if last is None else _start_of_last(file, status.st_size, last)
            file.seek(start)
            data = file.read()
            *lines, unfinished = data.split(b"\n")
            self._offset = start + len(data) - len(unfinished)
            if last is not None:
                lines = lines[-last:] if last else []
            return self._with_times([text_of(line) for line in lines], status.st_mtime)
        return []

    def _with_times(self, texts: list[str], modified: float) -> list[LogLine]:
        """Attach a timestamp to each line.

        A line without a time, as in a traceback, stays with its neighbors.
        """
        times = [_time_of(text) for text in texts]
        current = next(filter(None, times), modified)
        lines = []
        for text, time in zip(texts, times, strict=True):
            current = time or current
            lines.append(LogLine(self._port, current, text))
        return lines


def files_of(directory: Path, cluster: LocalCluster, port: int) -> list[LogFile]:
    """A node's log, and its output, which explains an exit before the log was open."""
    node_dir = node_directory(directory, port)
    return [LogFile(port, log_path(node_dir, cluster)), LogFile(port, node_dir / OUTPUT_FILE)]


def log_path(node_dir: Path, cluster: LocalCluster) -> Path:
    """Return where a node logs. That is no regular file if the user's `logfile` is empty or a device."""
    values = values_of(cluster.directives)
    if "logfile" not in values:
        return node_dir / LOG_FILE
    return node_dir / values.get("dir", "") / values["logfile"]


def merged(files: Iterable[LogFile], last: int | None = None) -> list[LogLine]:
    """Read the new lines of all files, in the order of their times."""
    lines = list(heapq.merge(*(file.read(last) for file in files), key=lambda line: line.time))
    return lines[-last:] if last else lines


def _start_of_last(file: BinaryIO, size: int, count: int) -> int:
    """An offset before the last `count` complete lines. The log of a node can be very long."""
    start = size
    ends = 0
    while start and ends <= count:
        length = min(start, _BLOCK_BYTES)
        start = file.seek(start - length)
        ends += file.read(length).count(b"\n")
    return start


def _time_of(text: str) -> float | None:
    if found := _TIMESTAMP.search(text, 0, _TIMESTAMP_WITHIN):
        with suppress(ValueError):
            if found["legacy"]:
                return datetime.strptime(found[0], "%d %b %Y %H:%M:%S.%f").timestamp()
            return datetime.fromisoformat(found[0]).timestamp() if found["iso8601"] else int(found[0]) / 1000
    return None
