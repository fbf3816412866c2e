"""A bounded log of commands, used for the slow log and the two other command logs."""

from __future__ import annotations

from collections import deque

from shoal.lazy_dataclasses import dataclass
from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.redaction import redacted
from shoal.node.server.state.session import Session

MAX_SHOWN_ARGUMENTS = 32
MAX_SHOWN_BYTES = 128


@dataclass(frozen=True, slots=True)
class SlowEntry:
    """One logged command. `unix_time` is in seconds."""

    id: int
    unix_time: int
    measure: int
    """The duration in microseconds, or the size in bytes."""
    arguments: Arguments
    address: str
    client_name: bytes


class Slowlog:
    """The latest entries, newest first."""

    def __init__(self, max_length: int = 128) -> None:
        self.entries: deque[SlowEntry] = deque(maxlen=max_length)
        self.next_id = 0

    def resize(self, max_length: int) -> None:
        """Change the maximum length, keeping the newest entries."""
        self.entries = deque(list(self.entries)[:max_length], maxlen=max_length)

    def record(self, session: Session, argv: Arguments, measure: int) -> None:
        """Log a command, with its arguments redacted and truncated."""
        shown = [_shorten(argument) for argument in redacted(argv)[:MAX_SHOWN_ARGUMENTS]]
        if len(argv) > MAX_SHOWN_ARGUMENTS:
            rest = len(argv) - MAX_SHOWN_ARGUMENTS + 1
            shown[-1] = b"... (%d more arguments)" % rest
        entry = SlowEntry(self.next_id, session.now_ms // 1000, measure, shown, session.address, session.name)
        self.entries.appendleft(entry)
        self.next_id += 1


def _shorten(argument: bytes) -> bytes:
    if len(argument) <= MAX_SHOWN_BYTES:
        return argument
    return b"%b... (%d more bytes)" % (argument[:MAX_SHOWN_BYTES], len(argument) - MAX_SHOWN_BYTES)
