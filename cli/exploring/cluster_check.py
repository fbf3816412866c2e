"""Finds the commands of a standalone server that a cluster would refuse, and groups them by call site."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import NamedTuple

from shoal.cli.embedded.rules import ReceivedCommand
from shoal.cli.exploring.baseline import Baseline, identity_of
from shoal.cli.exploring.commands import SCRIPTS, action_of, all_keys, patterns_of, show, show_words
from shoal.cli.exploring.runs import Step
from shoal.cluster.slots import key_slot

_REASONS = {
    "cross-slot": (
        "Keys in several slots. Give them one hash tag, as in {user:1}:cart, or send separate commands."
    ),
    "undeclared-keys": "Undeclared keys in a script, outside its slot. Pass them in KEYS, with one hash tag.",
    "database": "Other databases. Use database 0, with a prefix for the keys.",
}


class Refusal(NamedTuple):
    reason: str
    identity: str
    """Refusals with the same identity are listed once. It is their line in a baseline."""
    command: str
    keys: str
    line: str


class RefusalFinder:
    """Reads the commands of a server in order."""

    def __init__(self) -> None:
        self._latest: dict[str, Step] = {}
        """The latest command of each client, to which the commands of a script belong."""

    def check(self, steps: Iterable[Step]) -> tuple[int, list[Refusal]]:
        """Return the number of commands checked, and the distinct refusals."""
        standalone = [step for step in steps if not step.command.is_clustered]
        found: dict[str, Refusal] = {}
        for step in standalone:
            for refusal in self._refusals(step):
                found.setdefault(refusal.identity, refusal)
        return len(standalone), list(found.values())

    def _refusals(self, step: Step) -> Iterator[Refusal]:
        command = step.command
        if database := _other_database(command):
            shown = show(command) if database == command.name else f"{database}; {show(command)}"
            yield Refusal("database", identity_of("database", database), shown, show_words(command.keys), "")
        keys = [*command.watched, *all_keys(command)]
        if command.far_patterns or (len(_slots(keys)) > 1 and not command.is_in_script):
            yield _refusal("cross-slot", step, [*keys, *command.far_patterns])
        if not command.is_in_script:
            self._latest[command.client] = step
        elif script := self._latest.get(command.client):
            slots = _slots(all_keys(script.command))
            if undeclared := [key for key in keys if not _slots([key]) <= slots]:
                yield _refusal("undeclared-keys", script, undeclared)


class ClusterReport:
    """The refusals of all tests."""

    def __init__(self, baseline: Baseline) -> None:
        self._baseline = baseline
        self._checked = 0
        self._refusals: dict[str, Refusal] = {}
        self._tests: dict[str, dict[str, None]] = {}

    def add(self, checked: int, refusals: Iterable[Refusal], test: str = "") -> None:
        self._checked += checked
        for refusal in refusals:
            self._refusals.setdefault(refusal.identity, refusal)
            self._tests.setdefault(refusal.identity, {})[test] = None

    @property
    def findings(self) -> list[Refusal]:
        """The refusals that the baseline does not have."""
        return [each for each in self._refusals.values() if each.identity not in self._baseline]

    def conclude(self, *, accepts: bool) -> bool:
        """Return whether the check passes, as it always does without a baseline. Raises CliError."""
        if self._baseline.path is None:
            return True
        if accepts:
            self._baseline.accept(each.identity for each in self.findings)
        return bool(self._checked) and (accepts or not self.findings)

    def lines(self) -> Iterator[str]:
        if not self._checked:
            yield "Nothing was checked: no command reached a standalone Shoal server."
            return
        for reason, explanation in _REASONS.items():
            refusals = [each for each in self.findings if each.reason == reason]
            if refusals:
                yield explanation
            for refusal in refusals:
                yield from self._describe(refusal)
        yield f"Commands checked: {self._checked}. Kinds that a cluster would refuse: {len(self._refusals)}."
        if self._baseline.path is not None:
            yield f"New findings: {len(self.findings)}"

    def _describe(self, refusal: Refusal) -> Iterator[str]:
        test, *others = self._tests[refusal.identity]
        tests = f"{test} and {len(others)} more" if others else test
        yield f"  {refusal.command}"
        for label, text in (("keys", refusal.keys), ("line", refusal.line), ("test", tests)):
            if text:
                yield f"    {label}: {text}"


def _refusal(reason: str, step: Step, keys: list[str]) -> Refusal:
    """Identify a refusal by the application's line, or else by its commands and its declared keys.

    Keys count by their first part, because the rest is often data, such as a user's name.
    """
    command = step.command
    if step.site is not None and not step.site.is_test:
        parts = ["script" if command.name in SCRIPTS else command.name, step.site.identity]
    else:
        actions = sorted({action_of(each) for each in (command, *command.queued)})
        prefixes = patterns_of(re.split(r"\b[:.|/]", key)[0] for key in all_keys(command))
        parts = [" ".join(actions), show_words(prefixes)]
    line = str(step.site.sender) if step.site else ""
    return Refusal(reason, identity_of(reason, *parts), show(command), show_words(dict.fromkeys(keys)), line)


def _slots(keys: Iterable[str]) -> set[int]:
    return {key_slot(key.encode("utf-8", "surrogateescape")) for key in keys}


def _other_database(command: ReceivedCommand) -> str:
    """Name the use of another database. A pooled connection sends SELECT once, so later commands count."""
    targets = (number for name, number in pairwise(command.words[3:]) if name.upper() == "DB")
    if command.name in ("MOVE", "SWAPDB") or (command.name == "COPY" and set(targets) - {"0"}):
        return command.name
    return f"SELECT {command.database}" if command.database else ""
