"""A bounded log of commands, used for the slow log and the two other command logs."""

from __future__ import annotations

from collections import deque

from shoal.node.resp.parser import Arguments
from shoal.node.server.config.config import Config
from shoal.node.server.monitoring.redaction import redacted
from shoal.node.server.state.session import Session
from shoal.support.lazy_dataclasses import dataclass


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

    def __init__(self, config: Config) -> None:
        self._config = config
        self.entries: deque[SlowEntry] = deque(maxlen=config.slowlog_max_len)
        self.next_id = 0

    def resize(self, max_length: int) -> None:
        """Change the maximum length, keeping the newest entries."""
        self.entries = deque(list(self.entries)[:max_length], maxlen=max_length)

    def record(self, session: Session, argv: Arguments, measure: int) -> None:
        """Log a command, with its arguments redacted and truncated."""
        if session.is_link:
            argv = _as_typed(argv)
        max_count = self._config.slowlog_entry_max_argc
        max_bytes = self._config.slowlog_entry_max_string_len
        shown = [_shorten(argument, max_bytes) for argument in redacted(argv)[:max_count]]
        if len(argv) > max_count:
            rest = len(argv) - max_count + 1
            shown[-1] = b"... (%d more arguments)" % rest
        entry = SlowEntry(self.next_id, session.now_ms // 1000, measure, shown, session.address, session.name)
        self.entries.appendleft(entry)
        self.next_id += 1


def _as_typed(argv: Arguments) -> Arguments:
    """Undo the proxy's rewriting of a command, so that the log shows what the client has sent.

    The proxy serves clients without cluster support. It renames SCAN and XREAD, and wraps a command such as
    KEYS or FLUSHALL as `PLAIN-KEYS slots command...` or `PLAIN-FLUSH slots command...`.
    """
    if argv[0] in (b"PLAIN-SCAN", b"PLAIN-XREAD"):
        return [argv[0].removeprefix(b"PLAIN-"), *argv[1:]]
    return argv[2:] if argv[0] in (b"PLAIN-KEYS", b"PLAIN-FLUSH") and len(argv) > 2 else argv


def _shorten(argument: bytes, max_bytes: int) -> bytes:
    if len(argument) <= max_bytes:
        return argument
    return b"%b... (%d more bytes)" % (argument[:max_bytes], len(argument) - max_bytes)
