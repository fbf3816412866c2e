"""The summary of what the nodes have refused because they emulate another server."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from shoal.cli.exploring.commands import show
from shoal.cli.exploring.runs import Step

REFUSALS = "refusals"
"""The kind of the `Rule` that records them."""


class Refusal(NamedTuple):
    """One refused feature at one call site."""

    release: str
    feature: str
    needs: str
    line: str
    caller: str
    """If `line` is in an installed library, the project's line that has called it."""
    command: str
    """An example. It does not tell refusals apart."""

    @property
    def identity(self) -> tuple[str, ...]:
        return self[:-1]


def refusals_in(steps: Iterable[Step]) -> list[Refusal]:
    """Return the distinct refusals among recorded commands."""
    found: dict[tuple[str, ...], Refusal] = {}
    for step in steps:
        release, feature, needs = step.command.refusal
        line = str(step.site.sender) if step.site else ""
        caller = str(step.site.caller) if step.site and step.site.caller else ""
        refusal = Refusal(release, feature, needs, line, caller, show(step.command))
        found.setdefault(refusal.identity, refusal)
    return list(found.values())


class EmulationReport:
    """The refusals of all tests. They never fail a run, because an application may have a fallback."""

    def __init__(self) -> None:
        self._refusals: dict[tuple[str, ...], Refusal] = {}
        self._tests: dict[tuple[str, ...], dict[str, None]] = {}

    def add(self, refusals: Iterable[Refusal], test: str = "") -> None:
        for refusal in refusals:
            self._refusals.setdefault(refusal.identity, refusal)
            self._tests.setdefault(refusal.identity, {})[test] = None

    def lines(self) -> Iterator[str]:
        if not self._refusals:
            yield "The emulated server refused nothing."
        for refusal in sorted(self._refusals.values()):
            test, *others = self._tests[refusal.identity]
            details = {
                "command": refusal.command,
                "line": refusal.line,
                "called from": refusal.caller,
                "test": f"{test} and {len(others)} more" if others else test,
            }
            yield f"{refusal.release} refused {refusal.feature}, which needs {refusal.needs}."
            yield from (f"    {label}: {text}" for label, text in details.items() if text)
