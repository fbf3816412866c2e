"""`oom-score-adj`: how likely the kernel is to kill this process when the machine runs out of memory."""

from __future__ import annotations

from pathlib import Path

from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config
from shoal.node.server.config.directive_types import DirectiveError
from shoal.node.server.server import Server

_FILE = Path("/proc/self/oom_score_adj")
_MIN_SCORE = -1000
_MAX_SCORE = 1000
_PRIMARY, _REPLICA, _WRITER = range(3)
"""Indexes into `oom-score-adj-values`."""


class OomScore:
    """Adjusts the score of this process, and remembers the original so that it can be restored."""

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self._original: int | None = None
        """The score before the first adjustment; None while unadjusted."""

    def apply_config(self, *, is_primary: bool) -> None:
        """Set the configured score for this role, or restore the original.

        Lowering a score needs privileges. On failure, logs the cause and raises DirectiveError.
        """
        wanted = self._config.oom_score_adj
        if wanted == "no" and self._original is None:
            return
        try:
            original = int(_FILE.read_text()) if self._original is None else self._original
            score = original
            if wanted != "no":
                score = self._config.oom_score_adj_values[_PRIMARY if is_primary else _REPLICA]
                if wanted != "absolute":
                    score += original
            _FILE.write_text(_clamp(score))
        except OSError as error:
            self._log.warning(f"Unable to write oom_score_adj: {error.strerror}")
            raise DirectiveError(
                "Failed to apply new oom_score_adj configuration, check server logs."
            ) from None
        self._original = None if wanted == "no" else original


def score_writer(server: Server, pid: int, log: Log) -> None:
    """Set the score of a file writer process. Its work can be repeated, so it should be killed first."""
    config = server.config
    if config.oom_score_adj == "no":
        return
    values = config.oom_score_adj_values
    score = values[_WRITER]
    try:
        if config.oom_score_adj != "absolute":
            # The values are relative to the original score, which is ours without our own adjustment.
            score += int(_FILE.read_text()) - values[_PRIMARY if server.is_primary else _REPLICA]
        Path(f"/proc/{pid}/oom_score_adj").write_text(_clamp(score))
    except OSError as error:
        log.warning(f"Unable to write oom_score_adj of process {pid}: {error.strerror}")


def _clamp(score: int) -> str:
    return str(min(max(score, _MIN_SCORE), _MAX_SCORE))
