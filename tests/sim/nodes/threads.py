"""Calls that block, such as an fsync on a hung disk, while the rest of the simulation goes on."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from greenlet import getcurrent, greenlet

_BLOCKED = object()
_running: list[Thread] = []
"""The threads inside `advance`, with the innermost last."""


class Thread(greenlet):
    """Runs a function on a stack of its own, so that it can call `block`."""

    def __init__(self, function: Callable[[], Any]) -> None:
        super().__init__(function)
        self.result: Any = None
        self.blocked_in: greenlet = self
        """The greenlet that has called `block`. A script runs in one of its own."""

    def advance(self) -> bool:
        """Run the function until it blocks or ends, and return whether it has ended. Raises its exception."""
        self.parent = getcurrent()
        _running.append(self)
        try:
            self.result = self.blocked_in.switch()
            while not self.dead and self.result is not _BLOCKED:
                self.result = self.switch(self.result)  # a script's greenlet replies to the main one
        finally:
            _running.pop()
        return self.dead


def block() -> None:
    """Suspend the current thread until its next `advance`."""
    thread = _running[-1]
    thread.blocked_in = getcurrent()
    thread.parent.switch(_BLOCKED)
