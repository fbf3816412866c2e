"""The node's two clocks.

Clients see the wall clock: in expiries, TIME and stream ids. It jumps when the system time is corrected.
Pings, elections and timeouts use the steady clock. It starts at the wall clock's time and is monotonic.
"""

from __future__ import annotations

from time import monotonic_ns, time_ns

_STARTED_AHEAD_NS = time_ns() - monotonic_ns()
_wall_ahead_ms = 0


def set_ahead(milliseconds: int) -> None:
    """Run the wall clock ahead of the system's, so that a test need not wait for an expiry."""
    global _wall_ahead_ms
    _wall_ahead_ms = milliseconds


def unix_ms() -> int:
    return time_ns() // 1_000_000 + _wall_ahead_ms


def unix_us() -> int:
    return time_ns() // 1_000 + _wall_ahead_ms * 1000


def steady_ms() -> int:
    return (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000


def both_ms() -> tuple[int, int]:
    """Return `unix_ms` and `steady_ms`. Inlined because every turn needs both."""
    return time_ns() // 1_000_000 + _wall_ahead_ms, (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000


def offsets_ns() -> tuple[int, int]:
    """How far the wall clock and the steady clock are ahead of the system's real time and monotonic time."""
    return _wall_ahead_ms * 1_000_000, _STARTED_AHEAD_NS
