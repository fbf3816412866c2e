"""The node's two clocks.

Clients see the wall clock: in expiries, TIME and stream ids. It jumps when the system time is corrected.
Pings, elections and timeouts use the steady clock. It starts at the wall clock's time and is monotonic.
"""

from __future__ import annotations

from time import monotonic_ns, time_ns

_STARTED_AHEAD_NS = time_ns() - monotonic_ns()
_wall_ahead_ms = 0
_stopped_ms: int | None = None


def simulate(*, ahead_ms: int = 0, stopped_ms: int | None = None) -> None:
    """For tests: run the wall clock ahead of the system's or behind it, or stop it at a Unix time."""
    global _wall_ahead_ms, _stopped_ms
    _wall_ahead_ms = ahead_ms
    _stopped_ms = stopped_ms


def real_ms() -> int:
    """The system's Unix time, which `simulate` does not affect."""
    return time_ns() // 1_000_000


def unix_ms() -> int:
    """The wall clock, as clients see it."""
    return unix_us() // 1000


def unix_us() -> int:
    return time_ns() // 1_000 + _wall_ahead_ms * 1000 if _stopped_ms is None else _stopped_ms * 1000


def steady_ms() -> int:
    return (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000


def both_ms() -> tuple[int, int]:
    """Return `unix_ms` and `steady_ms`. Inlined because every turn needs both."""
    return (
        time_ns() // 1_000_000 + _wall_ahead_ms if _stopped_ms is None else _stopped_ms,
        (monotonic_ns() + _STARTED_AHEAD_NS) // 1_000_000,
    )


def settings() -> tuple[int, int | None, int]:
    """The arguments of `simulate`, and how many nanoseconds the steady clock is ahead of monotonic time.

    The compiled event loop needs them, because it reads the system's clocks itself.
    """
    return _wall_ahead_ms, _stopped_ms, _STARTED_AHEAD_NS
