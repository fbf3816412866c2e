"""Runs `shoal` on a terminal of 80 columns."""

from __future__ import annotations

import os
import pty
import subprocess
from contextlib import suppress

from tests.cli.conftest import shoal_command
from tests.patience import DEADLINE_SECONDS

COLUMNS = 80


def on_terminal(*arguments: object, status: int = 0, **variables: str) -> list[str]:
    """Return the lines that the command shows. None may wrap."""
    ours, theirs = pty.openpty()
    environment = {**os.environ, "COLUMNS": str(COLUMNS), "NO_COLOR": "1", **variables}
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    with subprocess.Popen(shoal_command(*arguments), env=environment, **streams) as process:
        os.close(theirs)
        shown = b""
        with suppress(OSError):  # Linux raises this once the last writer is gone
            while part := os.read(ours, 65536):
                shown += part
        os.close(ours)
        assert process.wait(DEADLINE_SECONDS) == status, shown
    lines = shown.decode().splitlines()
    assert [line for line in lines if len(line) > COLUMNS and os.environ["XDG_STATE_HOME"] not in line] == []
    return lines
