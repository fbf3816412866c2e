"""Lets a SCAN go on in another process.

How it arises: a cursor holds a slot and a position in it. Positions follow a hash whose seed each process
picks for itself. Through the proxy, the next call may reach a new primary.
Why it matters: that node would skip the keys which lie before the position in its own order.
The rule: a position leaves this process only as a random *ticket*. With an unknown one, the slot starts
again. SCAN may return a key twice, so that is allowed.
"""

from __future__ import annotations

from random import Random

from shoal.cluster.slots import SLOT_COUNT

MAX_TICKETS = 10_000
"""Each is used once, so there are as many as scans have been given up or are under way."""
_TICKETS = (1 << 53) // SLOT_COUNT
"""JavaScript clients keep a cursor in a double."""


class ScanTickets:
    """Maps opaque SCAN cursors, the tickets, to cursors that are valid only in this process."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._cursors: dict[int, int] = {}

    def issue(self, cursor: int) -> int:
        """Return a ticket for a cursor. One that points to the start of a slot needs none."""
        if cursor < SLOT_COUNT:
            return cursor
        if len(self._cursors) >= MAX_TICKETS:
            del self._cursors[next(iter(self._cursors))]
        ticket = self._rng.randrange(1, _TICKETS) * SLOT_COUNT + cursor % SLOT_COUNT
        self._cursors[ticket] = cursor
        return ticket

    def redeem(self, ticket: int) -> int:
        """Return a ticket's cursor, or the start of its slot if the ticket is unknown."""
        return self._cursors.pop(ticket, ticket % SLOT_COUNT)
