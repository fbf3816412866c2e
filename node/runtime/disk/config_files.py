"""Reads the configuration at startup: its file, included files and standard input."""

from __future__ import annotations

import glob
import sys
from pathlib import Path

from shoal.support.text_files import read_text, text_of


class RealFiles:
    """The file access that `shoal.node.server.config.command_line` needs."""

    def absolute(self, path: str) -> str:
        return str(Path(path).absolute())

    def read(self, path: str) -> str:
        return read_text(path)

    def matching(self, pattern: str) -> list[str]:
        """Return the paths that match a glob pattern. A plain path is returned even if it does not exist."""
        return sorted(glob.glob(pattern)) if glob.has_magic(pattern) else [pattern]

    def standard_input(self) -> str:
        return text_of(sys.stdin.buffer.read())
