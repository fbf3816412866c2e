"""The limit that ARGREP and AROP share."""

from __future__ import annotations

from shoal.node.commands.budget import Budget
from shoal.node.commands.call import Call

MAX_ATOMIC_NS = 2_000_000_000
_TOO_SLOW = "ERR the command takes too long for a transaction or script: use a smaller range"


def budget_for(call: Call) -> Budget:
    """A read in steps delays no other client, so only one that cannot pause has a time limit."""
    budget = Budget()
    if not call.can_wait:
        budget.limit_time(call, MAX_ATOMIC_NS, _TOO_SLOW)
    return budget
