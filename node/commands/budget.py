"""`Budget` bounds the time, work and memory of one command."""

from __future__ import annotations

import math
from collections.abc import Callable

from shoal.node.commands.call import Call
from shoal.node.resp.replies import CommandError

BYTES_PER_UNIT = 64
CHECK_EVERY = 2048
"""Units of work. They take about a millisecond."""

TIMED_OUT = "Timeout limit was reached"
TOO_MUCH_WORK = "ERR the command needs too much work"
TOO_MUCH_MEMORY = "ERR the command needs too much memory"


class Budget:
    """What a command may still use. Its long loops spend it, and get a `CommandError` once it is used up.

    A unit of work is one step of Python on a small value, or `BYTES_PER_UNIT` bytes of a large one.
    A limit of 0 means none. `error` replaces the texts for too much work and too much memory.
    """

    __slots__ = (
        "_check_at",
        "_clock",
        "_deadline_ns",
        "_error",
        "_late",
        "_max_size",
        "_max_work",
        "size",
        "work",
    )

    def __init__(self, *, work: int = 0, size: int = 0, error: str | None = None) -> None:
        self._max_work = work or math.inf
        self._max_size = size or math.inf
        self._error = error
        self._clock: Callable[[], int] | None = None
        self._deadline_ns = 0
        self._late = TIMED_OUT
        """The error text for a missed deadline."""
        self._check_at: float = work if work and work < CHECK_EVERY else CHECK_EVERY
        """The amount of work after which `spend` tests the limits next."""
        self.work = 0
        """The units that have been spent."""
        self.size = 0
        """The bytes that are held."""

    @classmethod
    def for_read(
        cls, call: Call, *, timeout_ms: int = 0, work: int = 0, size: int = 0, error: str | None = None
    ) -> Budget:
        """Return the budget of a read. Its time starts now."""
        budget = cls(work=work, size=size, error=error)
        budget.limit_time(call, timeout_ms * 1_000_000)
        return budget

    @classmethod
    def for_write(cls, call: Call, *, work: int = 0, size: int = 0, error: str | None = None) -> Budget:
        """Return the budget of a write. It has no clock, so the same data always gives the same result.

        A write from the primary or the AOF has no limits: it was accepted, maybe under other limits.
        """
        return cls() if call.is_replaying else cls(work=work, size=size, error=error)

    def limit_time(self, call: Call, nanoseconds: int, error: str = TIMED_OUT) -> None:
        """Give a read this much time from now on, as for its next step. 0 removes the limit."""
        self._clock = call.clock_ns if nanoseconds else None
        self._late = error
        self._deadline_ns = call.clock_ns() + nanoseconds if nanoseconds else 0

    def spend(self, work: int = 1, size: int = 0) -> bool:
        """Count units of work, and that of reading `size` bytes.

        Returns True about once in a millisecond of work, when a command that runs in steps should pause.
        """
        self.work += work + size // BYTES_PER_UNIT
        if self.work <= self._check_at:
            return False
        self.check()
        return True

    def check(self) -> None:
        """Test the limits now, after work whose amount is not known."""
        if self.work > self._max_work:
            raise CommandError(self._error or TOO_MUCH_WORK)
        if self._clock is not None and self._clock() > self._deadline_ns:
            raise CommandError(self._late)
        self._check_at = min(self.work + CHECK_EVERY, self._max_work)

    def hold(self, size: int) -> None:
        """Count bytes that the command keeps, before it allocates them if possible."""
        self.size += size
        if self.size > self._max_size:
            raise CommandError(self._error or TOO_MUCH_MEMORY)

    def release(self, size: int) -> None:
        self.size -= size
