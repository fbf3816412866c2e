"""The file of accepted findings: one on each line, without line numbers, so that code can move."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from shoal.cli.errors import CliError

_SEPARATOR = " | "
_HEADER = "# Findings that Shoal does not report again. Delete a line to have it checked.\n"


def identity_of(*parts: str) -> str:
    """Join the parts that identify a finding into one line of a baseline."""
    line = " ".join(_SEPARATOR.join(filter(None, parts)).split())
    return line.encode(errors="backslashreplace").decode()


class Baseline:
    """The accepted findings. A file that does not exist has none. All methods raise CliError."""

    def __init__(self, path: Path | None) -> None:
        self.path = path
        self._accepted: set[str] = set()
        for number, line in enumerate(map(str.strip, self._read().split("\n")), 1):
            if not line or line.startswith("#"):
                continue
            if _SEPARATOR not in line:
                raise CliError(f"{path} is not a baseline: line {number} is neither a finding nor a comment")
            self._accepted.add(line)

    def __contains__(self, identity: str) -> bool:
        return identity in self._accepted

    def accept(self, identities: Iterable[str]) -> None:
        """Append findings to the file. Its other lines stay, because a run may have only some tests."""
        assert self.path is not None
        text = self._read()
        try:
            with self.path.open("a", encoding="utf-8") as file:
                if not text.endswith("\n"):
                    file.write("\n" if text else _HEADER)
                file.writelines(f"{line}\n" for line in sorted(set(identities) - self._accepted))
        except OSError as problem:
            raise CliError(f"cannot write the baseline {self.path}: {problem.strerror}") from None

    def _read(self) -> str:
        if self.path is None or (self.path.parent.is_dir() and not self.path.exists()):
            return ""
        try:
            return self.path.read_text(encoding="utf-8-sig")
        except OSError as problem:
            raise CliError(f"cannot read the baseline {self.path}: {problem.strerror}") from None
        except UnicodeError:
            raise CliError(f"{self.path} is not a baseline: it is not text in UTF-8") from None
