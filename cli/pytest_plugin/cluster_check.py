"""`--shoal-check-cluster`: lists the commands of a standalone server that a cluster would refuse."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, closing
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

import pytest

from shoal.cli.embedded.faults import everywhere
from shoal.cli.embedded.rules import Received, Rule
from shoal.cli.pytest_plugin.commands import action_of, patterns_of, show, show_words
from shoal.cluster.slots import key_slot

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter

_SLOTS = "Keys in several slots. Give them one hash tag, as in {user:1}:cart, or send separate commands."
_UNDECLARED = "Undeclared keys in a script, outside its slot. Pass them in KEYS, with one hash tag."
_DATABASES = "Other databases. Use database 0, with a prefix for the keys."


class Refusal(NamedTuple):
    reason: str
    kind: str
    """Refusals of one kind are listed once."""
    command: str
    keys: str


class ClusterCheck:
    """The findings travel with the tests' reports, because xdist prints them in another process."""

    def __init__(self, config: pytest.Config) -> None:
        cleanup = ExitStack()
        config.add_cleanup(cleanup.close)
        self._rule = cleanup.enter_context(closing(Rule(None, "record")))
        cleanup.enter_context(everywhere(self._rule))
        self._last_commands: dict[str, Received] = {}
        self._checked = 0
        self._found: dict[str, tuple[Refusal, dict[str, None]]] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        commands = [command for command in self._rule.read() if not command.is_clustered]
        found: dict[str, list[str]] = {}
        for command in commands:
            for refusal in self._refusals(command):
                found.setdefault(refusal.kind, list(refusal))
        vars(report)["shoal_cluster_check"] = len(commands), list(found.values())
        return report

    def _refusals(self, command: Received) -> Iterator[Refusal]:
        if database := _other_database(command):
            shown = show(command) if database == command.name else f"{database}; {show(command)}"
            yield Refusal(_DATABASES, database, shown, show_words(command.keys))
        keys = [*command.watched, *command.keys, *(key for each in command.queued for key in each.keys)]
        if command.far_patterns or (len(_slots(keys)) > 1 and not command.is_in_script):
            yield _refusal(_SLOTS, command, [*keys, *command.far_patterns])
        if not command.is_in_script:
            self._last_commands[command.client] = command
        elif script := self._last_commands.get(command.client):
            slots = _slots(key for each in (script, *script.queued) for key in each.keys)
            if far := [key for key in keys if not _slots([key]) <= slots]:
                yield _refusal(_UNDECLARED, script, far)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        checked, found = getattr(report, "shoal_cluster_check", (0, ()))
        self._checked += checked
        for refusal in map(Refusal._make, found):
            self._found.setdefault(refusal.kind, (refusal, {}))[1][report.nodeid] = None

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        terminalreporter.section("Shoal: ready for a cluster?")
        write = terminalreporter.line
        for reason in (_SLOTS, _UNDECLARED, _DATABASES):
            if found := [each for each in self._found.values() if each[0].reason == reason]:
                write(reason, bold=True)
            for refusal, (test, *others) in found:
                write(f"  {refusal.command}")
                if refusal.keys:
                    write(f"    keys: {refusal.keys}")
                write(f"    test: {test}" + (f" and {len(others)} more" if others else ""))
        if self._checked:
            write(
                f"Commands checked: {self._checked}. Kinds that a cluster would refuse: {len(self._found)}."
            )
        else:
            write("Nothing was checked: no command reached a standalone Shoal server.", yellow=True)


def _refusal(reason: str, command: Received, keys: list[str]) -> Refusal:
    """Keys count by their first part, because the rest is often data, such as a user's name."""
    actions = sorted({action_of(each) for each in (command, *command.queued)})
    kind = repr((reason, actions, patterns_of(re.split(r"\b[:.|/]", key)[0] for key in keys)))
    return Refusal(reason, kind, show(command), show_words(dict.fromkeys(keys)))


def _slots(keys: Iterable[str]) -> set[int]:
    return {key_slot(key.encode("utf-8", "surrogateescape")) for key in keys}


def _other_database(command: Received) -> str:
    """A pooled connection sends SELECT only once, so its later commands stand for that."""
    targets = (number for name, number in pairwise(command.words[3:]) if name.upper() == "DB")
    if command.name in ("MOVE", "SWAPDB") or (command.name == "COPY" and set(targets) - {"0"}):
        return command.name
    return f"SELECT {command.database}" if command.database else ""
