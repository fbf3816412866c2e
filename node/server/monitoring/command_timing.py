"""Times commands, and reports slow ones to the slow log and the latency monitor."""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.monitoring.latency import LatencyMonitor
from shoal.node.server.monitoring.meter import Meter
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

NEVER_SLOW_US = 1 << 52
"""More than a century. In nanoseconds, it still fits the 64 bits of the compiled dispatcher."""

SHARE_NS = 1_000_000
"""How long a client's commands may run before other clients get their share."""


class CommandTimer:
    def __init__(
        self, context: ServerContext, command_logs: CommandLogs, latency: LatencyMonitor, meter: Meter
    ) -> None:
        self._context = context
        self._command_logs = command_logs
        self._latency = latency
        self.meter = meter
        self.clock_ns = context.clock_ns
        self.started_ns = 0
        """When the running command started, or the last one ended."""
        self.slow_after_ns = 10_000_000
        """The lower of the slow log's and the latency monitor's thresholds."""

    def apply_config(self) -> None:
        """Set the threshold for slow commands."""
        config = self._context.config
        slow_us = config.slowlog_log_slower_than
        spike_ms = config.latency_monitor_threshold
        thresholds_us = (slow_us if slow_us >= 0 else NEVER_SLOW_US, spike_ms * 1000 or NEVER_SLOW_US)
        self.slow_after_ns = 1000 * min(*thresholds_us, NEVER_SLOW_US)

    def start(self) -> None:
        self.started_ns = self.clock_ns()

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
