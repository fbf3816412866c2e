"""Times commands, and reports slow ones to the slow log and the latency monitor.

Reading the clock costs as much as a GET. So the fast path times consecutive calls of the same FAST or O(1)
command together, even across clients. If such a batch is slow, its last call is logged. Every other call is
timed individually.

The same clock readings decide when a client has used up its share of a turn.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.latency import LatencyMonitor
from shoal.node.server.monitoring.meter import Meter, MeteredCall
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

CALLS_TIMED_TOGETHER = 16
"""A batch of this size ends before the next client, so that many quick calls do not look like a slow one."""

NEVER_SLOW_US = 1 << 52
"""More than a century. In nanoseconds, it still fits the 64 bits of the compiled dispatcher."""
MIN_SHARED_TIMING_NS = 1_000_000
"""With a slow-command threshold below this, even FAST commands are timed individually."""

SHARE_NS = 1_000_000
"""How long a client's commands may run before other clients get their share."""


class CommandTimer:
    """The batch of calls made since the clock was last read."""

    def __init__(
        self, context: ServerContext, command_logs: CommandLogs, latency: LatencyMonitor, meter: Meter
    ) -> None:
        self._context = context
        self._command_logs = command_logs
        self._latency = latency
        self.meter = meter
        self.clock_ns = context.clock_ns
        self.started_ns = 0
        """When the clock was last read: at the end of a command, or at the start of the turn."""
        self.calls: list[MeteredCall] = []
        """The batch. All its calls are of one command."""
        self.shared_by: CommandEntry | None = None
        """That command, if more calls of it may follow before the clock is read."""
        self.session: Session | None = None
        """The client of the last call."""
        self.slow_after_ns = 10_000_000
        """The lower of the slow log's and the latency monitor's thresholds."""

    def apply_config(self, entries: Iterable[CommandEntry]) -> None:
        """Set the threshold for slow commands, and decide which commands are timed in batches."""
        config = self._context.config
        slow_us, spike_ms = config.slowlog_log_slower_than, config.latency_monitor_threshold
        thresholds_us = (slow_us if slow_us >= 0 else NEVER_SLOW_US, spike_ms * 1000 or NEVER_SLOW_US)
        self.slow_after_ns = 1000 * min(*thresholds_us, NEVER_SLOW_US)
        shared = self.slow_after_ns >= MIN_SHARED_TIMING_NS
        for entry in entries:
            entry.shares_clock = shared and entry.is_quick
            entry.is_light = entry.shares_clock and entry.key_position != 0
        self.shared_by = None

    def begin(self, entry: CommandEntry) -> None:
        """End the current batch and start one for `entry`."""
        if self.calls:
            self.flush_at(self.clock_ns())
        self.shared_by = entry if entry.shares_clock else None

    def flush(self) -> None:
        """Read the clock and charge the elapsed time to the current batch."""
        clock_ns = self.clock_ns
        if self.calls:
            self.flush_at(clock_ns())
        else:
            self.started_ns = clock_ns()

    def flush_at(self, now_ns: int) -> None:
        """`flush` for a caller that has just read the clock."""
        elapsed, self.started_ns = now_ns - self.started_ns, now_ns
        calls, session = self.calls, self.session
        if not calls:
            return
        _, entry, argv, _, _, _, _ = calls[-1]
        entry.nanoseconds += elapsed
        entry.histogram_ns[(elapsed // len(calls)).bit_length()] += len(calls)
        if entry.is_metered:
            self.meter.count(calls, elapsed, 0)
            if self.meter.profile is not None:
                self.started_ns = self.clock_ns()  # the next key must not pay for the profile
        else:
            calls.clear()
        if elapsed >= self.slow_after_ns and session is not None and session.blocked is None:
            self.record_slow(session, entry, list(argv), elapsed // 1000)

    def is_share_over(self, began_ns: int) -> bool:
        """End the batch and return whether a client that started at `began_ns` has used up its share."""
        clock_ns = self.clock_ns
        self.flush_at(clock_ns())
        return self.started_ns - began_ns > SHARE_NS

    def record_slow(self, session: Session, entry: CommandEntry, argv: Arguments, microseconds: int) -> None:
        """Report a call to the slow log and the latency monitor, if it reaches their thresholds."""
        flags = entry.spec.flags
        threshold_us = self._context.config.slowlog_log_slower_than
        if 0 <= threshold_us <= microseconds and not flags & Flag.SKIP_SLOWLOG:
            self._command_logs.slow.record(session, argv, microseconds)
        threshold_ms = self._context.config.latency_monitor_threshold
        if 0 < threshold_ms <= microseconds // 1000:
            event = "fast-command" if flags & Flag.FAST else "command"
            self._latency.record(event, session.now_ms // 1000, microseconds // 1000)

    def record_spike(self, event: str, began_ns: int) -> None:
        """Report an event that ends now to the latency monitor, if it reaches the threshold."""
        threshold_ms = self._context.config.latency_monitor_threshold
        spent_ms = (self.clock_ns() - began_ns) // 1_000_000
        if 0 < threshold_ms <= spent_ms:
            self._latency.record(event, self._context.keyspace.now_ms // 1000, spent_ms)
