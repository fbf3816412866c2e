"""Heartbeats on the cluster bus while the node runs one long command.

How it arises: a command blocks the event loop while it runs. The union of two sorted sets with a million
members takes seconds.
Why it matters: after `cluster-node-timeout` without a packet, the other nodes replace a healthy node. Writes
that it has acknowledged but not yet replicated are lost.
The rule: a thread watches the event loop. If the bus has not been served for a fraction of the node timeout,
the thread sends a short packet on every outbound link. Peers count any packet as proof that its sender is
alive.
Why a hung node is still replaced: the heartbeats stop after `max_busy_seconds`. By then the node's slots have
been unavailable so long that a failover is better, and its replicas are still recent enough to stand for
election (`cluster-replica-validity-factor`). A stopped process, a power failure or a network failure stops
the heartbeats at once. So does a file operation that blocks the event loop, until it returns.

The packet is an UPDATE about this node that claims no slots and needs no reply. A PING would also carry the
sender's names and shard, which could be out of date.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from threading import Thread

from shoal.cluster.bus.messages import Header, MessageFlag, Update
from shoal.cluster.bus.wire import encode
from shoal.cluster.settings import ClusterSettings, max_busy_seconds
from shoal.cluster.slot_sets import NO_SLOTS
from shoal.node.runtime.process.blocking_io import BlockingIo

BEATS_PER_TIMEOUT = 8
"""Leaves a margin: one long call into C, such as sorting a million strings, blocks this thread too."""
MIN_INTERVAL_SECONDS = 0.05


class Heartbeat:
    """The thread that sends the heartbeats."""

    def __init__(
        self,
        settings: ClusterSettings,
        send: Callable[[bytes], None],
        is_asleep: Callable[[], bool],
        blocking_io: BlockingIo,
        warn: Callable[[str], None],
    ) -> None:
        self._blocking_io = blocking_io
        self._last_call: object | None = None
        """The blocking file operation that the event loop was in at the last interval, if any."""
        self._blocked_intervals = 0
        """For how many intervals the event loop has been in that file operation."""
        self._warn = warn
        self._is_asleep = is_asleep
        """Whether DEBUG SLEEP is simulating a hung node."""
        self._settings = settings
        self._send = send
        self._is_stopped = False
        self._header: Header | None = None
        self._served_at = time.monotonic()
        """When the event loop last served the bus."""

    def start(self) -> None:
        Thread(target=self._run, name="heartbeat", daemon=True).start()

    def mark_served(self, header: Header | None) -> None:
        """Record that the bus was just served.

        `header` must contain only state that is on disk. None suppresses heartbeats.
        """
        self._header = header
        self._served_at = time.monotonic()

    def stop(self) -> None:
        """Stop at shutdown, so that the node does not look alive while it frees a large dataset."""
        self._is_stopped = True

    @property
    def interval_seconds(self) -> float:
        return max(self._settings.node_timeout_ms / 1000 / BEATS_PER_TIMEOUT, MIN_INTERVAL_SECONDS)

    def beat(self, busy_seconds: float) -> None:
        """Send a heartbeat if the node is busy, but does not count as hung yet."""
        self._count_blocked_interval()
        if self._blocked_intervals:
            return
        header = self._header
        is_busy = self.interval_seconds <= busy_seconds <= max_busy_seconds(self._settings)
        if header is not None and is_busy and not self._is_asleep() and not self._is_stopped:
            self._send(encode_heartbeat(header))

    def _count_blocked_interval(self) -> None:
        """Count the intervals that one file operation has blocked. Warn after a node timeout."""
        call = self._blocking_io.call
        if call is None or call is not self._last_call:
            self._last_call = call
            self._blocked_intervals = 0
            return
        self._blocked_intervals += 1
        if self._blocked_intervals == BEATS_PER_TIMEOUT:
            self._warn("The disk has blocked this node for a node timeout. Other nodes see it as failed.")

    def _run(self) -> None:
        while not self._is_stopped:
            time.sleep(self.interval_seconds)
            self.beat(time.monotonic() - self._served_at)


def encode_heartbeat(header: Header) -> bytes:
    """Build a heartbeat without the PAUSED flag, because the pause may have ended since."""
    header = header._replace(message_flags=header.message_flags & ~MessageFlag.PAUSED)
    return encode(Update(header, 0, header.sender, NO_SLOTS))
