"""Loses each reply of one test, and judges the runs."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable

from shoal.cli.pytest_plugin.commands import likeness, show, usual_cure
from shoal.cli.pytest_plugin.runs import Run

WRONG = "wrong result"
RAISES = "raises the connection's error"
UNSTEADY = "differs between runs"
CUT_SHORT = "not fully explored"
SAFE = "safe"

_MAX_ERROR_LENGTH = 200


def writes_to_lose(run: Run) -> list[int]:
    """The number of the first of all alike writes. A flush is a test's own cleaning.

    Each name has its turn before any has a second, so that many SETs cannot push an INCR past the limit.
    """
    places: dict[object, tuple[int, int]] = {}
    turns: Counter[str] = Counter()
    for number, write in enumerate(run.writes, 1):
        if write.name not in ("FLUSHALL", "FLUSHDB") and (kind := likeness(write)) not in places:
            places[kind] = turns[write.name], number
            turns[write.name] += 1
    return [number for _, number in sorted(places.values())]


class Exploration:
    def __init__(self, nodeid: str, first: Run) -> None:
        self._nodeid, self._first = nodeid, first
        self.findings: dict[str, list[str]] = {}
        """The texts for each verdict."""
        self.lost_replies = 0
        self._is_repeatable = True

    def explore(self, rerun: Callable[[Run], Run], limit: int) -> None:
        """A result is wrong only if the test then passes without the fault, and fails with it again."""
        numbers = writes_to_lose(self._first)
        for number in sorted(numbers[:limit]):
            run = rerun(Run(number))
            self._compare(run)
            self.lost_replies += run.lost is not None
            if run.lost is None and not self.check_control(run):
                return
            if run.lost is None or run.error is None:
                continue
            if run.raised is not None:
                self._add(RAISES, f"{show(run.lost)}: {type(run.raised).__name__} ({self._option(run)})")
            elif not self.check_control(rerun(Run())):
                self._add(UNSTEADY, f"So this failure is not confirmed:\n{self.describe(run)}")
                return
            else:
                self._confirm(run, rerun(Run(number, finds_call_site=True)))
        if len(numbers) > limit:
            marker = f"pytest.mark.shoal_explore(max_replies={len(numbers)})"
            self._add(CUT_SHORT, f"{limit} of {len(numbers)} replies were lost. For all, use {marker}.")

    def check_control(self, run: Run) -> bool:
        """Returns whether a run without a fault has passed."""
        if run.error is not None and self._is_repeatable:
            self._is_repeatable = False
            self._add(UNSTEADY, f"A run without a fault fails: {_summary(run.error)}")
        self._compare(run)
        return run.error is None

    def _confirm(self, run: Run, second: Run) -> None:
        assert run.lost is not None
        self._compare(second)
        if second.lost is None or second.error is None or second.raised is not None:
            self._add(UNSTEADY, f"It failed only in one of two runs:\n{self.describe(run)}")
        else:
            self._add(WRONG, self.describe(second))

    def _compare(self, run: Run) -> None:
        """Up to the fault, the writes must be those of the first run."""
        before, now = (each.writes[: run.lose or None] for each in (self._first, run))
        for number in range(max(len(before), len(now))):
            pair = before[number : number + 1], now[number : number + 1]
            if list(map(likeness, pair[0])) != list(map(likeness, pair[1])):
                old, new = (show(each[0]) if each else "missing" for each in pair)
                self.findings.setdefault(UNSTEADY, [f"Write {number + 1} was {old}, and then {new}."])
                return

    def _add(self, verdict: str, text: str) -> None:
        self.findings.setdefault(verdict, []).append(text)

    def _option(self, run: Run) -> str:
        return f"--shoal-repeat={shlex.quote(f'{self._nodeid}@{run.lose}')}"

    def describe(self, run: Run) -> str:
        assert run.lost is not None and run.error is not None
        rows = [
            ("Lost reply:", show(run.lost)),
            *zip(("Sent by:", "Through:"), run.call_site, strict=False),
            ("Then:", _summary(run.error)),
            ("Usual cure:", usual_cure(run.lost)),
            ("Repeat:", self._option(run)),
        ]
        return "\n".join(f"{label:<12}{text}" for label, text in rows)


def _summary(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    line = (
        str(error).strip().partition("\n")[0][:_MAX_ERROR_LENGTH].encode(errors="backslashreplace").decode()
    )
    return line if line.startswith("assert ") else f"{type(error).__name__}: {line}".removesuffix(": ")
