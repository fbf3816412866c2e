"""Explores one test: plans its faults from a clean run, injects each, and confirms the findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import zip_longest
from typing import NamedTuple, Protocol

from shoal.cli.exploring.commands import fingerprint, key_prefixes, show
from shoal.cli.exploring.evidence import FLUSHES, Trial
from shoal.cli.exploring.findings import Outcome, Result, Skipped, Verdict
from shoal.cli.exploring.history import History
from shoal.cli.exploring.identities import Identity
from shoal.cli.exploring.kinds import Judgment, Kind
from shoal.cli.exploring.runs import LOST_REPLY, Cause, Injection, Run, Step

DEFAULT_LIMIT = 20
"""How many faults of each kind a test gets."""
_MAX_CALLERS_SHOWN = 4


class Subject(Protocol):
    """A test, or a command, that can be run again from the same data."""

    @property
    def name(self) -> str: ...

    def run(self, injection: Injection | None) -> Run: ...

    def repeat_option(self, injection: Injection) -> str:
        """Return the option with which the user makes only this run."""

    def limit_option(self, limit: int) -> str:
        """Return how the user sets this limit."""


class Target(NamedTuple):
    kind: Kind
    number: int
    step: Step


def has_exposed_command(run: Run, kinds: Sequence[Kind]) -> bool:
    """Whether exploring may find something to try. A flush is a test's own cleanup."""
    return any(step.command.name not in FLUSHES for kind in kinds for step in run.exposed_to(kind.name))


class Exploration:
    def __init__(self, subject: Subject, clean: Run, other: Run, history: History) -> None:
        """Plan from a run without faults. `other` is a second one, which shows what is random."""
        self._subject = subject
        self._clean = clean
        self._history = history
        self._fixed_prefixes = _prefixes_in(clean) & _prefixes_in(other)
        self._is_repeatable = True
        self.result = Result(subject.name)
        self.check_clean(clean)
        self.check_clean(other)

    def explore(self, kinds: Sequence[Kind], limit: int) -> None:
        """Try up to `limit` faults of each kind.

        Known findings count towards the limit. Otherwise accepting some would bring up others.
        """
        for kind in kinds:
            for target in self._plan(kind, limit):
                if not self._is_repeatable:
                    self.result.skip(Skipped.UNSTABLE)
                elif not self._skip_if_known(self._identity(kind, target.step)):
                    self._try(target)

    def check_clean(self, run: Run) -> bool:
        """Note if another run without a fault fails, or has other writes. Returns whether it has passed."""
        if run.failure is not None:
            self._is_repeatable = False
            self._note_unstable(f"A run without a fault fails: {run.failure.summary}")
            return False
        pairs = zip_longest(self._clean.exposed_to(LOST_REPLY), run.exposed_to(LOST_REPLY))
        for number, pair in enumerate(pairs, 1):
            if len({step and fingerprint(step.command) for step in pair}) > 1:
                one, other = (show(step.command) if step else "missing" for step in pair)
                self._note_unstable(f"Write {number} is {one} in one run, and {other} in another.")
                break
        return True

    # --- planning ----------------------------------------------------------------------------------

    def _plan(self, kind: Kind, limit: int) -> list[Target]:
        """Choose the most varied targets, in the order of the test.

        Each fingerprint has its turn before any has a second. So does each command name, so that many SETs
        cannot push an INCR past the limit.
        """
        ranked = []
        similar: Counter[object] = Counter()
        names: Counter[object] = Counter()
        for number, step in self._candidates(kind):
            group = (step.signature, step.site and step.site.callers, fingerprint(step.command))
            turn = similar[group]
            if turn == kind.max_similar:
                self.result.skip(Skipped.SIMILAR)
            elif kind.is_target(self._clean, step):
                ranked.append((turn, names[turn, step.command.name], number, step))
                similar[group] += 1
                names[turn, step.command.name] += 1
        if len(ranked) > limit:
            self.result.skip(Skipped.OVER_LIMIT, len(ranked) - limit)
            option = self._subject.limit_option(len(ranked))
            text = (
                f"{kind.name}: skipped {len(ranked) - limit} of {len(ranked)} faults. For all, use {option}."
            )
            self.result.outcomes.append(Outcome(Verdict.INCOMPLETE, report=text))
        chosen = [Target(kind, number, step) for _, _, number, step in sorted(ranked)[:limit]]
        return sorted(chosen, key=lambda target: target.number)

    def _candidates(self, kind: Kind) -> list[tuple[int, Step]]:
        """Number the exposed commands, and leave out those with which a test only arranges its data.

        Those are the test's own, if the application in another file sends commands too. A transaction
        stays, because the application may have filled it.
        """
        has_application = any(step.site and not step.site.is_in_test_file for step in self._clean.steps)
        candidates = []
        for number, step in enumerate(self._clean.exposed_to(kind.name), 1):
            if step.command.name in FLUSHES:
                continue
            blamed = kind.blames(self._clean, step)
            site = blamed and blamed.site
            if step.command.queued or not (has_application and site and site.is_test):
                candidates.append((number, step))
            elif kind.is_target(self._clean, step):
                self.result.skip(Skipped.OWN)
        return candidates

    def _identity(self, kind: Kind, step: Step) -> Identity:
        return kind.identifies(kind.name, kind.blames(self._clean, step) or step, self._fixed_prefixes)

    def _skip_if_known(self, identity: Identity) -> bool:
        """Count a fault as skipped if its finding is accepted or already reported. Return whether it is."""
        if accepting_line := self._history.accepting_line(identity):
            self.result.skip(Skipped.ACCEPTED)
        elif self._history.is_reported(identity):
            self.result.skip(Skipped.REPORTED)
        else:
            return False
        self.result.known.append(accepting_line or identity.line)
        return True

    # --- injecting ---------------------------------------------------------------------------------

    def _try(self, target: Target) -> None:
        """Inject one fault. A finding counts only if a clean run then passes, and the fault has it again."""
        kind = target.kind
        trial = self._inject(target)
        if trial is None:
            return
        judgment = _judge(kind, trial)
        outcome = self._describe(kind, trial, judgment)
        if judgment.verdict.is_finding:
            identity = self._identity(kind, trial.target)
            if self._skip_if_known(identity):
                return
            second = self._inject(target) if self.check_clean(self._subject.run(None)) else None
            if second is not None and _judge(kind, second).verdict is judgment.verdict:
                self._history.note_finding(identity)
            else:
                outcome.verdict = Verdict.UNSTABLE
                outcome.report = f"This could not be confirmed:\n{outcome.report}"
        self.result.outcomes.append(outcome)

    def _inject(self, target: Target) -> Trial | None:
        """Make one run. If the commands come in another order, the fault counts for the one that it hits."""
        kind = target.kind
        injection = kind.at(target.number)
        run = self._subject.run(injection)
        hit = run.hit
        if hit is None:
            self.check_clean(run)
        else:
            for step in (target.step, *self._clean.exposed_to(kind.name)):
                if _is_same_command(step, hit) and kind.is_target(self._clean, step):
                    return Trial(injection, self._clean, step, run, hit, self._subject.run)
        self._note_unstable(f"{show(target.step.command)} was missing in the run with the fault {kind.name}.")
        return None

    def _note_unstable(self, text: str) -> None:
        if not any(each.verdict == Verdict.UNSTABLE for each in self.result.outcomes):
            self.result.outcomes.append(Outcome(Verdict.UNSTABLE, report=text))

    def _describe(self, kind: Kind, trial: Trial, judgment: Judgment) -> Outcome:
        """Write the report on one fault: the command, its sender, the effect and the remedy."""
        step = kind.blames(trial.run, trial.hit) or trial.hit
        site = step.site
        failure = trial.failure
        option = self._subject.repeat_option(trial.injection)
        callers = [each for each in site.callers if each.text and each != site.caller] if site else []
        rows = {
            kind.label: show(step.command),
            "Sent by": site and (site.caller or site.sender),
            "Through": site and site.caller and site.sender,
            "Called by": f"\n{'':<12}".join(map(str, callers[:_MAX_CALLERS_SHOWN])),
            "Then": judgment.evidence or (failure and failure.summary),
            "Raised by": failure and failure.location,
            "Remedy": judgment.remedy,
            "Repeat": option,
        }
        place = (
            f"{site.sender.path}:{site.sender.number}: {step.command.name}" if site else show(step.command)
        )
        nearest = next((each for each in site.callers if each.text), None) if site else None
        origin = f", called by {nearest.path}:{nearest.number}" if nearest else ""
        return Outcome(
            judgment.verdict,
            kind.name,
            self._identity(kind, trial.target).line,
            crash_site=failure.location if failure and judgment.verdict is Verdict.CRASH else "",
            headline=f"{place}: {judgment.verdict} after {kind.name} ({option}){origin}",
            report="\n".join(f"{label + ':':<12}{text}" for label, text in rows.items() if text),
        )


def _prefixes_in(run: Run) -> set[str]:
    return {prefix for step in run.steps for prefix in key_prefixes(step.command)}


def _judge(kind: Kind, trial: Trial) -> Judgment:
    return Judgment(Verdict.INCONCLUSIVE) if trial.cause is Cause.SKIP else kind.judge(trial)


def _is_same_command(planned: Step, hit: Step) -> bool:
    """Compare steps of two runs. Keys are no help, because they may be random in any way."""
    return planned.signature == hit.signature if hit.site else planned.signature[0] == hit.signature[0]
