"""A script that writes twice, and a clock that gets it suspended in between."""

from __future__ import annotations

from shoal.node.server.server import Server
from tests.unit.server.client import SteppingClock

SLOW = b"redis.call('incr', KEYS[1]) for i = 1, 400000 do end return redis.call('incr', KEYS[1])"
EVAL = (b"EVAL", SLOW, b"1", b"count")


def speed_up_clock(server: Server) -> None:
    """Advance the clock by a second on every reading."""
    timer = SteppingClock()
    timer.step_us = 1_000_000
    server.timer.clock_ns = timer
    server.config.busy_reply_threshold = 1
