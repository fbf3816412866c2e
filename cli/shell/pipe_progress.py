"""Count the input and the replies of `--pipe`, and show a bar if standard error is a terminal."""

from __future__ import annotations

import io
import os
import stat
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

from shoal.cli.console.output import escape
from shoal.cli.console.terminal import print_stderr
from shoal.cli.network.blocking import Frame

if TYPE_CHECKING:
    from rich.progress import Progress

_REPLIES_PER_UPDATE = 1000
_CHUNK_BYTES = 1 << 17
"""The most input that is in flight to a cluster, apart from one larger command or transaction."""


class PipeProgress:
    def __init__(self, *, has_bar: bool) -> None:
        self.replies = 0
        self.errors = 0
        self.has_redirects = False
        self._bar = _start_bar() if has_bar and sys.stderr.isatty() and not sys.stdin.isatty() else None

    def read_input(self) -> Iterator[bytes]:
        """Yield standard input as it arrives."""
        source = cast(io.BufferedIOBase, sys.stdin.buffer)
        while chunk := source.read1(_CHUNK_BYTES):
            yield chunk
            if self._bar is not None:
                self._bar.update(self._bar.task_ids[0], advance=len(chunk), replies=self.replies)

    def count(self, reply: Frame) -> None:
        """Count a reply, and print it if it is an error."""
        self.replies += 1
        if self._bar is not None and self.replies % _REPLIES_PER_UPDATE == 0:
            self._bar.update(self._bar.task_ids[0], replies=self.replies)
        if reply.is_error:
            self.errors += 1
            self.has_redirects |= reply.data.startswith(b"MOVED ")
            print_stderr(escape(reply.text))

    def close(self) -> None:
        if self._bar is not None:
            self._bar.stop()


def _start_bar() -> Progress:
    """Start a bar for the bytes of the input. Only a file has a known size, and so a remaining time."""
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TimeElapsedColumn, TimeRemainingColumn

    status = os.fstat(sys.stdin.fileno())
    size = status.st_size if stat.S_ISREG(status.st_mode) else None
    bar = Progress(
        BarColumn(bar_width=None),
        DownloadColumn(),
        "{task.fields[replies]:,} replies",
        TimeElapsedColumn() if size is None else TimeRemainingColumn(),
        console=Console(stderr=True, markup=False, emoji=False, highlight=False),
        transient=True,
        redirect_stdout=False,
    )
    bar.add_task("", total=size, replies=0)
    bar.start()
    return bar
