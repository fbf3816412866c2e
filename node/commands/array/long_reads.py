"""Runs the steps of ARGREP and AROP."""

from __future__ import annotations

from typing import cast

from shoal.node.commands.budget import Budget
from shoal.node.commands.call import Call, Steps
from shoal.node.resp.replies import Reply

MAX_ATOMIC_NS = 2_000_000_000
_TOO_SLOW = "ERR the command takes too long without a pause: use a smaller range"


def run_read(call: Call, steps: Steps) -> Reply:
    """Most reads end in their first step, and so need no scheduling."""
    try:
        next(steps)
    except StopIteration as end:
        return cast(Reply, end.value)
    return call.run_in_steps(_limited(call, steps))


def _limited(call: Call, steps: Steps) -> Steps:
    """The time starts again in each turn. So it runs out only for a read that cannot pause."""
    budget, turn_ms = Budget(), None
    while True:
        if turn_ms != call.steady_ms:
            turn_ms = call.steady_ms
            budget.limit_time(call, MAX_ATOMIC_NS, _TOO_SLOW)
        budget.check()
        try:
            next(steps)
        except StopIteration as end:
            return cast(Reply, end.value)
        yield
