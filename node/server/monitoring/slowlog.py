"""A log of the latest commands that took long, or were long, newest first."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.redaction import redacted
from shoal.node.server.session import Session

MAX_SHOWN_ARGUMENTS = 32
MAX_SHOWN_BYTES = 128


@dataclass(frozen=True, slots=True)
class SlowEntry:
    """One command; `unix_time` in seconds."""

    id: int
    unix_time: int
    measure: int
    """What the log is about: microseconds of execution, or bytes."""
    arguments: Arguments
    address: str
    client_name: bytes


class Slowlog:
    """A ring of the latest such commands."""

    def __init__(self, max_length: int = 128) -> None:
        self.entries: deque[SlowEntry] = deque(maxlen=max_length)
        self.next_id = 0

    def resize(self, max_length: int) -> None:
        """Keep at most so many from now on; the newest stay."""
        self.entries = deque(list(self.entries)[:max_length], maxlen=max_length)

    def note(self, session: Session, argv: Arguments, measure: int) -> None:
        """Keep a command, its arguments shortened to what is worth showing."""
        shown = [_shorten(word) for word in redacted(argv)[:MAX_SHOWN_ARGUMENTS]]
        if len(argv) > MAX_SHOWN_ARGUMENTS:
            rest = len(argv) - MAX_SHOWN_ARGUMENTS + 1
            shown[-1] = b"... (%d more arguments)" % rest
        entry = SlowEntry(self.next_id, session.now_ms // 1000, measure, shown, session.address, session.name)
        self.entries.appendleft(entry)
        self.next_id += 1


def _shorten(word: bytes) -> bytes:
    if len(word) <= MAX_SHOWN_BYTES:
        return word
    return b"%b... (%d more bytes)" % (word[:MAX_SHOWN_BYTES], len(word) - MAX_SHOWN_BYTES)
