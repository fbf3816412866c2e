"""The report at the end of exploring: the findings by call site, and what was tried and skipped."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from textwrap import indent

from shoal.cli.exploring.findings import Outcome, Result, Skipped, Verdict, distinct
from shoal.cli.exploring.kinds import KINDS, Kind
from shoal.cli.exploring.runs import LOST_REPLY


class Summary:
    def __init__(self, results: Sequence[Result]) -> None:
        self._results = results
        self._faults = [outcome for result in results for outcome in result.outcomes if outcome.kind]

    @property
    def findings(self) -> list[Outcome]:
        """The new findings, one for each identity."""
        return distinct(finding for result in self._results for finding in result.findings)

    @property
    def identities(self) -> set[str]:
        """The lines that a baseline needs to accept the new findings, also where they were not repeated."""
        new = {finding.identity for result in self._results for finding in result.findings}
        return new.union(*(result.known for result in self._results))

    @property
    def is_empty(self) -> bool:
        """Whether no fault was injected, and none was spared by the baseline."""
        return not self._faults and not any(result.known for result in self._results)

    def lines(self, kinds: Sequence[Kind], option_prefix: str, *, is_verbose: bool) -> Iterator[str]:
        yield from self._remarks(is_verbose=is_verbose)
        if self.findings:
            yield f"New findings: {len(self.findings)}"
        for finding in self.findings:
            tests = sum(_reaches(result, finding.identity) for result in self._results)
            yield f"  {finding.headline}" + (f", reached by {tests} tests" if tests > 1 else "")
        for kind in kinds:
            verdicts = Counter(each.verdict for each in self._faults if each.kind == kind.name)
            yield f"Tried {kind.name}: {_counts(verdicts, Verdict)}."
        skipped = sum((Counter(result.skipped) for result in self._results), Counter[str]())
        if skipped:
            yield f"Skipped: {_counts(skipped, Skipped)}."
        if skipped[Skipped.OVER_BUDGET]:
            yield f"The time of {option_prefix}budget has run out, so some faults were not tried."
        if untried := [kind.name for kind in KINDS if kind not in kinds]:
            every_kind = ",".join(["all", *(kind.name for kind in KINDS if not kind.is_in_all)])
            yield f"Not tried: {', '.join(untried)}. Select from {option_prefix}faults={every_kind}."
        if any(each.kind == LOST_REPLY and each.verdict == Verdict.PROPAGATED for each in self._faults):
            yield "A client did not retry. If it does in production, give it the same retry settings here."

    def totals(self) -> str:
        """Count the faults, and the tests by their verdicts."""
        lost = sum(each.kind == LOST_REPLY for each in self._faults)
        others = f" Other faults: {len(self._faults) - lost}." if len(self._faults) > lost else ""
        tests = Counter[str](result.verdict for result in self._results)
        return f"Replies lost: {lost}.{others} Tests: {_counts(tests, Verdict)}."

    def _remarks(self, *, is_verbose: bool) -> Iterator[str]:
        """List what fails no test, but deserves a look."""
        for result in self._results:
            for verdict in (Verdict.INCOMPLETE, Verdict.UNSTABLE):
                if reports := [each.report for each in result.outcomes if each.verdict == verdict]:
                    yield f"{result.test}: {verdict}"
                    yield indent("\n".join(reports), "  ")
        for outcome in distinct(each for each in self._faults if each.verdict == Verdict.WAITING):
            yield outcome.headline
            yield indent(outcome.report, "  ")
        listed = [Verdict.HANDLED, Verdict.NOT_RETRIED]
        if is_verbose:
            listed += [Verdict.PROPAGATED, Verdict.INCONCLUSIVE]
        for verdict in listed:
            for outcome in distinct(each for each in self._faults if each.verdict == verdict):
                yield outcome.headline


def _reaches(result: Result, identity: str) -> bool:
    return identity in result.known or any(each.identity == identity for each in result.findings)


def _counts(counts: Counter[str], order: Iterable[str]) -> str:
    parts = ", ".join(f"{name}: {counts[name]}" for name in order if counts[name])
    return f"{counts.total()} ({parts})" if parts else "0"
