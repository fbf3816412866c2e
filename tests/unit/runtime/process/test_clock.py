"""The wall clock follows corrections of the system time. The steady clock does not."""

from __future__ import annotations

import time
from random import Random

import trio

from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.process import clock
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from tests.unit.runtime.reactor_parts import NoEffects

HOUR_MS = 3_600_000


async def test_a_turn_sees_a_corrected_time_of_day_and_a_steady_clock(monkeypatch, nursery: trio.Nursery):
    server = Server(Config(), Random(1), time.perf_counter_ns, now_ms=clock.unix_ms(), run_id="0" * 40)
    reactor = Reactor(server, NoEffects(), nursery)
    reactor.turn([])
    before = server.keyspace.now_ms, server.keyspace.steady_ms
    real_ns = time.time_ns
    monkeypatch.setattr(clock, "time_ns", lambda: real_ns() - HOUR_MS * 1_000_000)
    reactor.turn([])
    after = server.keyspace.now_ms, server.keyspace.steady_ms
    assert after[0] < before[0] - HOUR_MS // 2
    assert before[1] <= after[1] < before[1] + HOUR_MS // 2


def test_both_clocks_start_at_unix_time_and_time_has_microseconds():
    assert abs(clock.steady_ms() - clock.unix_ms()) < HOUR_MS
    microseconds = {clock.unix_us() % 1000 for _ in range(10_000)}
    assert len(microseconds) > 1
