"""The page /metrics."""

from __future__ import annotations

import math
import time

import trio

from shoal.node.server.metrics.collectors import COLLECTORS
from shoal.node.server.metrics.exposition import CONTENT_TYPE, encode
from shoal.node.server.server import Server
from shoal.support.http_server import Response

MAX_CPU_SHARE = 0.05
MAX_PAUSE_SECONDS = 1.0


class MetricsPage:
    """Limits the time spent on collecting, however often the page is requested.

    A pause follows each collection. Requests that arrive meanwhile share the next one, so no response is
    older than its request.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._lock = trio.Lock()
        self._body = b""
        self._collected_at = self._paused_until = -math.inf

    async def get(self) -> Response:
        """Return the metrics, from a collection that began no earlier than this request."""
        requested_at = trio.current_time()
        async with self._lock:
            if self._collected_at < requested_at:
                await trio.sleep_until(self._paused_until)
                await self._collect()
            return Response(self._body, content_type=CONTENT_TYPE)

    async def _collect(self) -> None:
        """Run all collectors, yielding between them, and set a pause in proportion to their CPU time."""
        started_at = trio.current_time()
        cpu_seconds = 0.0
        parts = []
        for collect in COLLECTORS:
            before = time.thread_time()
            parts.append(encode(collect(self._server)))
            cpu_seconds += time.thread_time() - before
            await trio.lowlevel.cancel_shielded_checkpoint()  # a cancelled request must not skip the pause
        self._body = b"".join(parts)
        self._collected_at = started_at
        self._paused_until = started_at + min(cpu_seconds / MAX_CPU_SHARE, MAX_PAUSE_SECONDS)
