"""The file with the shared users, functions and directives. It is next to nodes.conf."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from shoal.node.runtime.disk.disk import Disk

PRIVATE = 0o600
"""It has the digests of passwords."""


class SharedFile:
    def __init__(self, nodes_conf: Path, disk: Disk) -> None:
        self._path = nodes_conf.with_name(f"{nodes_conf.name}.shared")
        self._disk = disk

    def __str__(self) -> str:
        return str(self._path)

    def read(self) -> bytes | None:
        return self._disk.read(self._path) if self._disk.exists(self._path) else None

    def write(self, chunks: Iterable[bytes]) -> None:
        temporary = self._path.with_name(f"{self._path.name}.tmp")
        self._disk.replace(self._path, chunks, temporary=temporary, mode=PRIVATE)
