"""The logs of slow commands, large requests and large replies (COMMANDLOG).

Sizes are bytes on the wire. Few commands need to be measured. A request can be large only if its read was
large or continued an earlier one. A large reply exceeds its client's output credit, which the dispatcher
checks anyway. A reply threshold below that credit leaves every command to Python.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.slowlog import Slowlog
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import CREDIT_BYTES, Session

NEVER = 1 << 62
_FEW_ARGUMENTS = 64
"""More are measured faster by counting those of each length."""


class CommandLogs:
    """The three command logs of one server."""

    def __init__(self, context: ServerContext, table: CommandTable) -> None:
        self._context = context
        self._table = table
        self.slow, self.large_requests, self.large_replies = (Slowlog(context.config) for _ in range(3))
        self.by_type = {
            b"slow": self.slow,
            b"large-request": self.large_requests,
            b"large-reply": self.large_replies,
        }
        self.request_bytes = self.reply_bytes = NEVER
        """The sizes from which requests and replies are logged."""

    def apply_config(self) -> None:
        """Apply the thresholds and the maximum lengths."""
        config = self._context.config
        self.request_bytes = _threshold(config.commandlog_request_larger_than)
        self.reply_bytes = _threshold(config.commandlog_reply_larger_than)
        self._context.gates.measures_every_reply = self.reply_bytes <= CREDIT_BYTES
        self.slow.resize(config.slowlog_max_len)
        self.large_requests.resize(config.commandlog_large_request_max_len)
        self.large_replies.resize(config.commandlog_large_reply_max_len)

    def record_requests(self, session: Session, commands: Iterable[Arguments]) -> None:
        """Log the large requests among the commands of a large read."""
        for argv in commands:
            size = request_size(argv)
            if size >= self.request_bytes:
                entry = self._table.entries.get(argv[0])
                if entry is None or not entry.spec.flags & Flag.SKIP_SLOWLOG:
                    self.large_requests.record(session, argv, size)

    def record_reply(self, session: Session, argv: Arguments, size: int) -> None:
        """Log a command if its reply is large. A transaction's replies count for EXEC."""
        if size >= self.reply_bytes and argv:
            self.large_replies.record(session, argv, size)


def _threshold(directive: int) -> int:
    return directive if directive >= 0 else NEVER


def request_size(argv: Sequence[bytes]) -> int:
    """The size of a command in RESP."""
    size = len(str(len(argv))) + len("*\r\n") + len(argv) * len("$\r\n\r\n")
    if len(argv) > _FEW_ARGUMENTS:
        lengths = Counter(map(len, argv))
        return size + sum((len(str(length)) + length) * times for length, times in lengths.items())
    for length in map(len, argv):
        size += len(str(length)) + length
    return size
