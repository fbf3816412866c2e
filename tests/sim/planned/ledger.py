"""No acknowledged write is lost, and no pop or deletion is undone. Nothing excuses either.

A command without a reply may or may not have run. A command that got an error has not run.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from tests.sim.checkers import Violation


@dataclass
class Register:
    """A string that one client writes, one command at a time. Each write returns the value that it replaces.

    A read would prove less, because a replaced primary may serve stale data without losing any.
    """

    key: str
    acknowledged: str | None = None
    """The value after the last write with a reply. None means that the key is absent."""
    unanswered: list[str | None] = field(default_factory=list)
    """The values of the writes without a reply since then."""
    may_exist: bool = False

    def record_unanswered_write(self, value: str | None) -> None:
        self.unanswered.append(value)
        self.may_exist = True

    def record_write(self, value: str | None, replaced: str | None) -> None:
        if replaced != self.acknowledged and replaced not in self.unanswered:
            if self.acknowledged is None:
                raise Violation(f"undone deletion: {self.key} is back with the value {replaced}")
            raise Violation(f"lost write: {self.key} is {replaced} instead of {self.acknowledged}")
        self.acknowledged = value
        self.unanswered.clear()
        self.may_exist = value is not None


@dataclass(frozen=True)
class UnansweredPop:
    began_ms: int
    ended_ms: int


class Queue:
    """A list to which one client pushes, one command at a time. So its jobs leave in ascending order."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.may_exist = False
        self._pushed_ms: list[int] = []
        """For each job, when its push began."""
        self._acknowledged: list[int] = []
        self._popped_ms: dict[int, int] = {}
        self._unanswered: list[UnansweredPop] = []
        """One entry for each job that such a pop has asked for."""

    def new_jobs(self, count: int, now_ms: int) -> range:
        self.may_exist = True
        self._pushed_ms += [now_ms] * count
        return range(len(self._pushed_ms) - count, len(self._pushed_ms))

    def record_push(self, jobs: range) -> None:
        self._acknowledged += jobs

    def record_pop(self, jobs: list[int], now_ms: int) -> None:
        for job in jobs:
            if job in self._popped_ms:
                first_ms = self._popped_ms[job]
                raise Violation(f"undone pop: job {job} of {self.key} was already popped at {first_ms}")
            self._popped_ms[job] = now_ms

    def record_unanswered_pop(self, count: int, began_ms: int, now_ms: int) -> None:
        self._unanswered += [UnansweredPop(began_ms, now_ms)] * count

    def check_drained(self) -> int:
        """Require a pop for each acknowledged job. Returns how many jobs went to pops without a reply.

        Such a pop can have taken a job only after its push, and before a client got a job behind it.
        """
        unanswered = sorted(self._unanswered, key=lambda pop: pop.ended_ms)
        missing = [job for job in self._acknowledged if job not in self._popped_ms]
        for job in missing:
            passed_ms = min((ms for later, ms in self._popped_ms.items() if later > job), default=inf)
            pushed_ms = self._pushed_ms[job]
            fitting = [pop for pop in unanswered if pushed_ms <= pop.ended_ms and pop.began_ms <= passed_ms]
            if not fitting:
                raise Violation(f"lost write: job {job} of {self.key}, pushed at {pushed_ms}, has vanished")
            unanswered.remove(fitting[0])
        return len(missing)
