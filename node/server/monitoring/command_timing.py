"""How long commands take, and who is told when one takes long: the slow log, the latency monitor.

Reading the clock costs as much as a GET does. A command that is declared FAST or O(1) takes no time worth
knowing by itself, so a run of the same one in a pipeline is timed as a whole, and if that was slow, the
latest of them is noted. So are runs of some clients one after the other, unless one was slow. Every other
call is timed alone.

The same clock tells when a client's commands have taken their share of a turn (`is_share_over`).
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.server.command_entry import CommandEntry
from shoal.node.server.context import ServerContext
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.latency import LatencyMonitor
from shoal.node.server.session import Session

CALLS_TIMED_TOGETHER = 16
"""With so many a run ends where the next client's begins: many quick ones are not to seem a slow one."""


SHARE_NS = 1_000_000
"""When a client's commands have taken so long, others have their say before the next of them."""


class CommandTimer:
    """The time since the clock was last read, and the calls that took it."""

    def __init__(self, context: ServerContext, command_logs: CommandLogs, latency: LatencyMonitor) -> None:
        self._context = context
        self._command_logs = command_logs
        self._latency = latency
        self.clock_ns = context.clock_ns
        self.started_ns = 0
        """When the clock was last read: at the end of a command, or at the start of the turn."""
        self.entry: CommandEntry | None = None
        self.shared_by: CommandEntry | None = None
        """`entry`, if more calls of it may follow before the clock is read."""
        self.latest: tuple[Session | None, Arguments] = None, []
        """Whose call of it was the latest, and its words."""
        self.calls = 0
        """Calls of `entry` whose time has not been put down yet."""
        self.slow_after_ns = 10_000_000
        """From here on a command is worth a second look: the slow log's threshold, or the monitor's."""

    def share(self, entries: Iterable[CommandEntry], *, shared: bool) -> None:
        """Whether runs of quick commands are timed as a whole: not when even they are to be noted."""
        for entry in entries:
            is_quick = bool(entry.spec.flags & Flag.FAST) or entry.spec.complexity == "O(1)"
            entry.shares_clock = shared and is_quick
            entry.is_light = entry.shares_clock and entry.key_position != 0
        self.shared_by = None

    def begin(self, entry: CommandEntry) -> None:
        """The calls that follow are of another command, or are to be timed alone."""
        if self.calls:
            self.flush_at(self.clock_ns())
        self.entry = entry
        self.shared_by = entry if entry.shares_clock else None

    def flush(self) -> None:
        """Read the clock, and put down the time since it was last read to the calls made since."""
        self.flush_at(self.clock_ns())

    def flush_at(self, now_ns: int) -> None:
        """`flush` for who has just read the clock."""
        elapsed, self.started_ns = now_ns - self.started_ns, now_ns
        calls, entry = self.calls, self.entry
        if not calls or entry is None:
            return
        self.calls = 0
        entry.nanoseconds += elapsed
        entry.histogram_ns[(elapsed // calls).bit_length()] += calls
        if elapsed >= self.slow_after_ns:
            session, argv = self.latest
            if session is not None and session.blocked is None:
                self.note_slow(session, entry, list(argv), elapsed // 1000)

    def is_share_over(self, began_ns: int) -> bool:
        """After a call timed alone: whether a client that began then has had its share of the turn."""
        self.flush()
        return self.started_ns - began_ns > SHARE_NS

    def note_slow(self, session: Session, entry: CommandEntry, argv: Arguments, microseconds: int) -> None:
        """A command took long: for the slow log, the latency monitor, or both."""
        flags = entry.spec.flags
        threshold_us = self._context.config.slowlog_log_slower_than
        if 0 <= threshold_us <= microseconds and not flags & Flag.SKIP_SLOWLOG:
            self._command_logs.slow.note(session, argv, microseconds)
        threshold_ms = self._context.config.latency_monitor_threshold
        if 0 < threshold_ms <= microseconds // 1000:
            event = "fast-command" if flags & Flag.FAST else "command"
            self._latency.note(event, session.now_ms // 1000, microseconds // 1000)

    def note_spike(self, event: str, began_ns: int) -> None:
        """For the latency monitor: what ends now has taken long, perhaps."""
        threshold_ms = self._context.config.latency_monitor_threshold
        spent_ms = (self.clock_ns() - began_ns) // 1_000_000
        if 0 < threshold_ms <= spent_ms:
            self._latency.note(event, self._context.keyspace.now_ms // 1000, spent_ms)
