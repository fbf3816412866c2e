"""Wait for a cluster as long as it makes progress, and show that progress."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from shoal.cli.console.output import Printer
from shoal.cli.tasks import POLL_SECONDS

PRINT_EVERY_SECONDS = 3.0
POLL_SECONDS_PER_LINE = 0.0002
MAX_POLL_SECONDS = 2.0


class Progress:
    """Counts how far each stage of a wait has come. Only a new maximum is progress, so every wait ends."""

    def __init__(self, printer: Printer | None = None) -> None:
        self._printer = printer if printer is not None and printer.is_terminal else None
        """Scripts get the same output however long the wait takes."""
        self._furthest: Counter[str] = Counter()
        self._timeouts: dict[trio.CancelScope, float] = {}
        self._printed_at = trio.current_time()

    @contextmanager
    def move_on_if_stalled(self, seconds: float) -> Iterator[trio.CancelScope]:
        """Like `trio.move_on_after`, but any progress restarts the timeout."""
        with trio.move_on_after(seconds) as scope:
            self._timeouts[scope] = seconds
            try:
                yield scope
            finally:
                del self._timeouts[scope]

    def update(self, stage: str, done: int, total: int) -> None:
        """Record a stage's count. `stage` completes the sentence "3 of 6 ..."."""
        if done <= self._furthest[stage]:
            return
        self._furthest[stage] = done
        self.restart_timeouts()
        now = trio.current_time()
        if self._printer is not None and done < total and now >= self._printed_at + PRINT_EVERY_SECONDS:
            self._printed_at = now
            self._printer.line(f"{done:,} of {total:,} {stage}")

    def restart_timeouts(self) -> None:
        for scope, seconds in self._timeouts.items():
            scope.deadline = trio.current_time() + seconds


async def pause_between_polls(nodes: int) -> None:
    """Sleep in proportion to the cost of a poll, in which each node reports a line for each node."""
    await trio.sleep(min(max(POLL_SECONDS, POLL_SECONDS_PER_LINE * nodes**2), MAX_POLL_SECONDS))
