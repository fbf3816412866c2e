"""The verdicts of exploring, and its results for one test."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from json import dumps, loads


class Verdict(StrEnum):
    """The result of one fault. A test counts under the first of these that it has."""

    WRONG = "wrong result"
    CRASH = "crash"
    LOST_TTL = "lost TTL"
    LOST_ELEMENT = "lost element"
    NO_RECOVERY = "no recovery"

    KNOWN = "known finding"
    UNSTABLE = "differs between runs"
    INCOMPLETE = "not fully explored"
    WAITING = "still waiting"
    HANDLED = "error handled"
    PROPAGATED = "error propagated"
    NOT_RETRIED = "failed without a retry"
    INCONCLUSIVE = "inconclusive"
    SURVIVED = "survived"
    FLAKY = "failed at first"
    NOTHING_TO_TRY = "nothing to try"

    @property
    def is_finding(self) -> bool:
        """Whether it means a bug, and fails the test."""
        order = list(Verdict)
        return order.index(self) < order.index(Verdict.KNOWN)


class Skipped(StrEnum):
    """Why a fault was not injected."""

    ACCEPTED = "in the baseline"
    REPORTED = "already reported"
    OWN = "sent by the test itself"
    SIMILAR = "like one that was tried"
    SETTLED = "with a known verdict"
    OVER_LIMIT = "over the limit"
    OVER_BUDGET = "over the time budget"
    UNSTABLE = "in a test that cannot be repeated"


@dataclass
class Outcome:
    """What became of one fault, or a remark on a whole test."""

    verdict: str
    kind: str = ""
    identity: str = ""
    """The line that a baseline has for a finding."""
    headline: str = ""
    report: str = ""
    crash_site: str = ""


def distinct(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Keep one outcome for each identity, and one for all faults that crash the same line."""
    first: dict[str, Outcome] = {}
    for outcome in outcomes:
        first.setdefault(outcome.crash_site or outcome.identity, outcome)
    return list(first.values())


@dataclass
class Result:
    """All that exploring has learnt about one test."""

    test: str
    outcomes: list[Outcome] = field(default_factory=list)
    skipped: dict[str, int] = field(default_factory=dict)
    """The number of faults for each reason of `Skipped`."""
    known: list[str] = field(default_factory=list)
    """The identities of the earlier findings that this test reaches too."""
    settled: list[str] = field(default_factory=list)
    """The verdicts of the faults that were skipped because earlier ones had settled them."""

    @property
    def findings(self) -> list[Outcome]:
        return [each for each in self.outcomes if Verdict(each.verdict).is_finding]

    @property
    def verdict(self) -> Verdict:
        verdicts = {each.verdict for each in self.outcomes}.union(self.settled)
        if Skipped.OVER_BUDGET in self.skipped:
            verdicts.add(Verdict.INCOMPLETE)
        if self.known:
            verdicts.add(Verdict.KNOWN)
        return next((each for each in Verdict if each in verdicts), Verdict.NOTHING_TO_TRY)

    def skip(self, reason: Skipped, count: int = 1) -> None:
        self.skipped[reason] = self.skipped.get(reason, 0) + count

    def to_json(self) -> str:
        return dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Result:
        fields = loads(text)
        fields["outcomes"] = [Outcome(**each) for each in fields["outcomes"]]
        return cls(**fields)
