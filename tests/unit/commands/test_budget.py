"""The limits that a command sets on its own time, work and memory."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.commands.budget import CHECK_EVERY
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from shoal.plugin import Budget, CommandError


class Clock:
    now_ns = reads = 0

    def __call__(self):
        self.reads += 1
        return self.now_ns


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def call(clock):
    return Server(Config(), Random(1), clock, now_ms=0, run_id="0" * 40).connect("client", "node")


def test_the_clock_is_read_by_work_and_not_by_calls(call, clock):
    budget = Budget.for_read(call, timeout_ms=5)
    clock.reads, clock.now_ns = 0, 5_000_000
    assert sum(budget.spend() for _ in range(3 * CHECK_EVERY + 10)) == clock.reads == 3
    clock.now_ns += 1
    with pytest.raises(CommandError, match="Timeout limit was reached"):
        budget.spend(1, size=1 << 20)


@pytest.mark.parametrize("limit", [1, 10, CHECK_EVERY, 3 * CHECK_EVERY + 7])
def test_a_write_gets_exactly_its_work_and_never_reads_the_clock(call, clock, limit):
    clock.reads, budget = 0, Budget.for_write(call, work=limit)
    for _ in range(limit):
        budget.spend()
    with pytest.raises(CommandError, match="too much work"):
        budget.spend()
    assert clock.reads == 0


def test_released_bytes_can_be_held_again():
    budget = Budget(size=100, error="ERR too large")
    budget.hold(100)
    budget.release(40)
    budget.hold(40)
    with pytest.raises(CommandError, match="ERR too large"):
        budget.hold(1)


def test_a_replayed_write_has_no_limits(call):
    call.is_replay = call.keyspace.is_replaying = True
    budget = Budget.for_write(call, work=1, size=1)
    budget.spend(1 << 40)
    budget.hold(1 << 40)
    assert (budget.work, budget.size) == (1 << 40, 1 << 40)
