"""Tells the nodes which command of the next run gets a fault.

Its number suffices if a test always sends the same sequence. But a heartbeat or a polling worker shifts the
numbers in each run. The command is then counted only among those that have the same words. One that has got
a message is counted without the polls that have got none.
"""

from __future__ import annotations

from functools import cached_property

from shoal.cli.exploring.commands import all_words, fixed_words
from shoal.cli.exploring.kinds import Kind
from shoal.cli.exploring.runs import Injection, Run, Step


class Targeting:
    def __init__(self, clean: Run, other: Run) -> None:
        """Compare two runs without faults."""
        self._clean = clean
        self._other = other
        self.is_order_variable = _sequence_of(clean) != _sequence_of(other)
        """Whether numbers are known to shift between runs."""

    def injection(self, kind: Kind, run: Run, step: Step, *, is_for_any_kind: bool = False) -> Injection:
        """Aim a fault at a step of an earlier run.

        `is_for_any_kind` ignores the step's reply, because a control run may keep the command from running.
        """
        exposed = run.exposed_to(kind.name)
        injection = kind.at(exposed.index(step) + 1)
        if not self.is_order_variable:
            return injection
        words = fixed_words(step.command, self._common_words)
        alike = [each for each in exposed if words <= all_words(each.command)]
        delivery = "" if is_for_any_kind else _required_delivery(kind, step)
        if delivery:
            alike = [each for each in alike if each.command.delivery == delivery]
        selector = {"words": sorted(words), "delivery": delivery, "skip": alike.index(step)}
        return injection._replace(selector=selector)

    @cached_property
    def _common_words(self) -> set[str]:
        return _words_in(self._clean) & _words_in(self._other)


def has_missed(kind: Kind, target: Step, run: Run) -> bool:
    """Whether a fault has hit another command than its target, or none in a run that has passed."""
    hit = run.hit
    if hit is None:
        return run.failure is None
    return not hit.is_like(target) or _required_delivery(kind, target) not in ("", hit.command.delivery)


def _required_delivery(kind: Kind, step: Step) -> str:
    return step.command.delivery if kind.hits_reply else ""


def _sequence_of(run: Run) -> list[object]:
    return [(step.signature, step.command.delivery) for step in run.steps if step.command.exposed_to]


def _words_in(run: Run) -> set[str]:
    return {word for step in run.steps for word in all_words(step.command)}
