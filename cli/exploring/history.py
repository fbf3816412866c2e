"""What exploring has learnt from the earlier tests of a session, and how much time it has left.

Most faults of a suite hit the same few lines. If an error has propagated from a line once, it will in every
test that reaches the line by the same route, so that verdict is *settled*. One that depends on the test's
assertions is not: a later test may be the first to notice a double charge.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from shoal.cli.embedded.clock import real_seconds
from shoal.cli.exploring.baseline import Baseline
from shoal.cli.exploring.commands import action_of, fingerprint
from shoal.cli.exploring.evidence import Trial
from shoal.cli.exploring.findings import Verdict
from shoal.cli.exploring.identities import Identity
from shoal.cli.exploring.kinds import Kind
from shoal.cli.exploring.runs import Cause, Run, Step

_MAX_FINDINGS_PER_CODE = 3
"""How often the same code is reported with other keys. In some suites, each test has keys of its own."""
_TRIALS_WITHOUT_SITE = 3
"""How many trials settle a command of unknown origin. Different code may send commands that look alike."""
_ALIKE_IN_ALL_TESTS = (Verdict.PROPAGATED, Verdict.NOT_RETRIED, Verdict.WAITING)


def situation_of(kind: Kind, run: Run, step: Step) -> Hashable:
    """Return what decides a verdict, apart from the test: the code, the client and what is at stake."""
    command = step.command
    if step.site is None:
        origin: Hashable = fingerprint(command)
    else:
        actions = tuple(dict.fromkeys(map(action_of, (command, *command.queued))))
        origin = (actions, step.site.sender, step.site.route, step.site.client, step.site.socket_timeout)
    may_lose_ttl = step in run.before_first_ttl
    return kind.name, origin, command.delivery, may_lose_ttl, may_lose_ttl and bool(command.persistent)


class History:
    def __init__(self, baseline: Baseline, budget: float | None = None) -> None:
        """`budget` limits the seconds of all reruns."""
        self._baseline = baseline
        self._reported: defaultdict[str, set[str]] = defaultdict(set)
        """The lines of the confirmed findings, by `Identity.code`."""
        self._verdicts: defaultdict[Hashable, list[Verdict | None]] = defaultdict(list)
        """For each situation, the verdict of each trial, or None if it has depended on the test."""
        self._is_target: dict[Hashable, bool] = {}
        self._budget = budget
        self._spent = 0.0
        self._spending_since: float | None = None

    # --- findings ----------------------------------------------------------------------------------

    def accepting_line(self, identity: Identity) -> str | None:
        """Return the line of the baseline that accepts a fault, if there is one."""
        return next((each for each in (identity.line, identity.broad) if each in self._baseline), None)

    def is_reported(self, identity: Identity) -> bool:
        lines = self._reported[identity.code]
        return identity.line in lines or len(lines) >= _MAX_FINDINGS_PER_CODE

    def note_finding(self, identity: Identity) -> None:
        self._reported[identity.code].add(identity.line)

    # --- faults that would teach nothing -----------------------------------------------------------

    def note_trial(self, kind: Kind, trial: Trial, verdict: Verdict) -> None:
        is_general = _holds_for_any_test(kind, trial, verdict)
        self._verdicts[situation_of(kind, trial.clean, trial.target)].append(verdict if is_general else None)

    def settled_verdict(self, kind: Kind, run: Run, step: Step) -> Verdict | None:
        """Return the verdict that a fault would get, if the earlier trials agree on one."""
        verdicts = self._verdicts.get(situation_of(kind, run, step), [])
        is_enough = len(verdicts) >= (1 if step.site else _TRIALS_WITHOUT_SITE)
        return verdicts[0] if is_enough and len(set(verdicts)) == 1 else None

    def note_choice(self, kind: Kind, run: Run, step: Step, *, is_target: bool) -> None:
        context = _context_of(kind, run, step)
        self._is_target[context] = self._is_target.get(context, False) or is_target

    def may_be_target(self, kind: Kind, run: Run, step: Step) -> bool:
        """Whether a command may be worth a fault, in a run whose calls are unknown.

        It is not if the same command after the same predecessor has never been.
        """
        return step.site is None or self._is_target.get(_context_of(kind, run, step), True)

    # --- the time budget ---------------------------------------------------------------------------

    @contextmanager
    def spending(self) -> Iterator[None]:
        """Count the time of the block against the budget."""
        started = real_seconds()
        self._spending_since = started
        try:
            yield
        finally:
            self._spent += real_seconds() - started
            self._spending_since = None

    @property
    def is_over_budget(self) -> bool:
        """Whether no further fault may start. The first one always may."""
        if self._budget is None or not self._verdicts:
            return False
        current = 0.0 if self._spending_since is None else real_seconds() - self._spending_since
        return self._spent + current > self._budget


def _holds_for_any_test(kind: Kind, trial: Trial, verdict: Verdict) -> bool:
    if trial.hit.command.delivery != trial.target.command.delivery:  # another worker has won the message
        return False
    if verdict is Verdict.SURVIVED:
        return kind.is_harmless(trial)
    if verdict is Verdict.INCONCLUSIVE:
        return trial.cause is Cause.HANG  # another test might tell, but each hang takes long
    return verdict in _ALIKE_IN_ALL_TESTS


def _context_of(kind: Kind, run: Run, step: Step) -> Hashable:
    steps = [each for each in (run.previous(step), step) if each is not None]
    return tuple((situation_of(kind, run, each), bool(each.command.volatile)) for each in steps)
