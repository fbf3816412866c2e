"""The clock by which the keys of a server or a cluster expire."""

from __future__ import annotations

import time
from math import inf
from typing import NamedTuple

import trio

from shoal.cli.network.client import Client
from shoal.cli.transfer.router import Router

TOLERANCE_MS = 1000
"""How far two expiries may differ and still be the same, if one was read or written as a TTL."""
_MAX_SKEW_SECONDS = 0.1
_REFRESH_SECONDS = 5.0


class _Reading(NamedTuple):
    offset: float
    """What to add to trio's clock, in seconds."""
    uncertainty: float

    def agrees_with(self, other: _Reading) -> bool:
        return abs(self.offset - other.offset) <= self.uncertainty + other.uncertainty + _MAX_SKEW_SECONDS


class Clock:
    """Relates expiries to the present. Call `synchronize` first.

    Expiries are exact times on the servers' clock. That needs PEXPIRETIME (Redis 7.0), TIME, and primaries
    whose clocks agree. Otherwise they come from PTTL, and are inexact times on our own clock.
    """

    def __init__(self, router: Router) -> None:
        self._router = router
        self._reading = _Reading(0, 0)
        self._read_at = -inf
        self.is_exact = False

    async def synchronize(self, key: bytes) -> None:
        """Read the time, unless that was just done. `key` must be real: an ACL may forbid a made-up one."""
        if trio.current_time() - self._read_at < _REFRESH_SECONDS:
            return
        first, *others = (await self._router.on_primaries(_read_time)).values()
        if self._read_at == -inf and first:  # decided once, so that all expiries are comparable
            (expiries,) = await self._router.call_each([key], b"PEXPIRETIME")
            is_common = all(other and other.agrees_with(first) for other in others)
            self.is_exact = is_common and isinstance(expiries[key], int)
        self._read_at = trio.current_time()
        if not self.is_exact:
            self._reading = _Reading(time.time() - self._read_at, 0)
        elif first:
            self._reading = first

    def agrees_with(self, other: Clock) -> bool:
        """Whether a Unix time means the same moment on both sides."""
        return self.is_exact and other.is_exact and self._reading.agrees_with(other._reading)

    def now_ms(self) -> int:
        return int((trio.current_time() + self._reading.offset) * 1000)

    @property
    def expiry_command(self) -> bytes:
        return b"PEXPIRETIME" if self.is_exact else b"PTTL"

    @property
    def expiry_base_ms(self) -> int:
        """What to add to the reply of `expiry_command`."""
        return 0 if self.is_exact else self.now_ms()

    @property
    def tolerance_ms(self) -> int:
        """How far two readings of the same expiry may differ."""
        return 0 if self.is_exact else TOLERANCE_MS

    def ttl_ms(self, expiry_ms: int) -> int:
        """Return the time that is left, or 0 for no expiry. It holds whatever the target's clock says."""
        return max(expiry_ms - self.now_ms(), 1) if expiry_ms else 0

    def is_same_expiry(self, first_ms: int, second_ms: int) -> bool:
        return abs(first_ms - second_ms) <= self.tolerance_ms


async def _read_time(node: Client) -> _Reading | None:
    sent = trio.current_time()
    match await node.call_many([("TIME",)]):
        case [[bytes() as seconds, bytes() as micros]] if seconds.isdigit() and micros.isdigit():
            one_way = (trio.current_time() - sent) / 2
            return _Reading(float(seconds) + float(micros) / 1e6 - sent - one_way, one_way)
    return None
