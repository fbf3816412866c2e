"""The node's two clocks.

The time of day is what clients compare theirs with: keys expire by it, TIME returns it, streams number their
entries by it. It jumps when somebody corrects the machine's clock. Whatever is due after a while goes by the
steady clock: pings, votes, timeouts, waits. It starts at the time of day, and no correction moves it.
"""

from __future__ import annotations

from time import monotonic_ns, time_ns
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.node.dataset.keyspace import Keyspace

_STARTED_AHEAD_NS = time_ns() - monotonic_ns()


def unix_ms() -> int:
    """The time of day."""
    return time_ns() // 1_000_000


def unix_us() -> int:
    """The time of day, as TIME returns it."""
    return time_ns() // 1_000


def steady_ms() -> int:
    """The time since some moment, whatever happens to the time of day."""
    return (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000


def both_ms() -> tuple[int, int]:
    """`unix_ms` and `steady_ms` in one call, for every turn asks for them."""
    return time_ns() // 1_000_000, (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000


def note_time(keyspace: Keyspace) -> None:
    """Bring both clocks of a server up to date where no turn does."""
    keyspace.now_ms, keyspace.steady_ms = both_ms()
