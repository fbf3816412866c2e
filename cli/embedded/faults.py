"""Faults on single commands, and the list of the commands received.

Both work through a `Rule`, which tells the nodes which commands to fail or record, and counts the matches.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any, Literal, get_args

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.rules import Rule

Kind = Literal[
    "error",
    "delay",
    "close",
    "lost-reply",
    "noscript",
    "expire",
    "drop-subscribers",
    "readonly",
    "lost-write",
    "timeout",
    "data-loss",
]
KINDS: tuple[str, ...] = get_args(Kind)
RESUBSCRIBE_MS = 1500
"""How long "drop-subscribers" holds a message, so that the subscribers can return."""
_DEFAULT_ERROR = "ERR simulated fault"
_NO_MATCH = "no such command ran that it can affect (a client may send another, such as INCRBY for INCR)"
_MAX_SECONDS = 86400
_Members = Callable[[], list[NodeProcess]]


class NeverFiredError(Error, AssertionError):
    """Raised when a fault has matched no command. unittest counts only an AssertionError as a failure."""


class CommandFaults(ABC):
    """The part of a `NodeGroup` that concerns single commands."""

    @property
    @abstractmethod
    def _processes(self) -> list[NodeProcess]: ...

    def fault(
        self,
        kind: Kind,
        command: str | None = None,
        *,
        key: str | bytes | None = None,
        count: int | None = 1,
        skip: int = 0,
        error: str | None = None,
        seconds: float | None = None,
    ) -> AbstractContextManager[None]:
        """Make commands fail within a `with` block. Its end raises AssertionError if none has.

        Args:
            kind: "error", "delay" or "close" before the command runs, or "lost-reply" or "timeout" after
                it has run. "noscript", "expire", "drop-subscribers", "readonly", "lost-write" and "data-loss"
                are the other effects of a failover. Each matches only the commands that it can affect.
            command: A name such as "INCR" or "CONFIG GET". By default, any that does not set up a connection.
            key: A pattern as for KEYS, which one of the command's keys must match.
            count: How many commands fail, on all nodes together. None means all.
            skip: How many matching commands pass first.
            error: The reply of an "error", beginning with its code.
            seconds: The length of a "delay".
        """
        options = _selection(command, key, count, skip) | _effect(kind, error, seconds)
        target = (command or "any command") + ("" if key is None else f" with the key {key!r}")
        return _fault(lambda: self._processes, kind, options, target)

    @contextmanager
    def record(self) -> Iterator[list[tuple[str, ...]]]:
        """Give a list that has the clients' commands when the `with` block ends, such as `("GET", "key")`."""
        commands: list[tuple[str, ...]] = []
        with closing(Rule(self._processes[0].node_dir.parent, "record")) as rule:
            try:
                with _in_force(lambda: self._processes, rule):
                    yield commands
            finally:
                commands += [tuple(each.words) for each in rule.read() if not each.is_in_script]

    def _end_rules(self) -> None:
        """End all faults and recordings, for a reset."""
        affected = [process for process in self._processes if process.rules]
        for process in affected:
            process.rules = []
            process.are_rules_reset = True
        _apply(affected)


def has_fault_rule(process: NodeProcess) -> bool:
    return any(rule.message["kind"] in KINDS for rule in process.rules)


def _selection(command: str | None, key: str | bytes | None, count: int | None, skip: int) -> dict[str, Any]:
    """Validate the arguments that select commands, and return them as options of a rule."""
    if not (isinstance(command, str | None) and isinstance(key, str | bytes | None)):
        raise TypeError("command is one name, and key is one pattern")
    if command is not None and not 1 <= len(command.split()) <= 2:
        raise ValueError(f'command is a name such as "INCR" or "CONFIG GET", not {command!r}')
    if not (count is None or (isinstance(count, int) and count > 0)):
        raise ValueError(f"count must be at least 1, or None for all commands, not {count!r}")
    if not (isinstance(skip, int) and skip >= 0):
        raise ValueError(f"skip must be a number of commands, not {skip!r}")
    pattern = key.encode("utf-8", "surrogateescape") if isinstance(key, str) else key
    return {
        "command": command and "|".join(command.upper().split()),
        "key": None if pattern is None else pattern.decode("latin-1"),
        "count": count,
        "skip": skip,
    }


def _effect(kind: str, error: str | None, seconds: float | None) -> dict[str, Any]:
    """Validate the arguments that say what a fault does, and return them as options of a rule."""
    if kind not in KINDS:
        raise ValueError(f"the kinds of fault are {', '.join(KINDS)}, not {kind!r}")
    if (error is not None and kind != "error") or (seconds is not None and kind != "delay"):
        raise ValueError('error is only for the kind "error", and seconds only for "delay"')
    if kind == "drop-subscribers":
        return {"delay_ms": RESUBSCRIBE_MS}
    if kind == "delay":
        if seconds is None or not 0 < seconds <= _MAX_SECONDS:
            raise ValueError(f"a delay needs seconds above 0 and up to {_MAX_SECONDS}, not {seconds!r}")
        return {"delay_ms": math.ceil(seconds * 1000)}
    if error is not None and not (isinstance(error, str) and error.strip() and error.isprintable()):
        raise ValueError(f'error must be one line such as "OOM no memory", not {error!r}')
    return {"error": error or _DEFAULT_ERROR}


@contextmanager
def _fault(members: _Members, kind: str, options: dict[str, Any], target: str) -> Iterator[None]:
    """Apply a fault within the block, and raise NeverFiredError if it hits no command."""
    __tracebackhide__ = True
    processes = members()
    with closing(Rule(processes[0].node_dir.parent, kind, **options)) as rule:
        with _in_force(members, rule):
            yield
            was_reset = all(rule not in process.rules for process in processes)
        if rule.matches <= options["skip"]:
            reason = f"all {rule.matches} matches were skipped" if rule.matches else _NO_MATCH
            reason = "a reset has ended it" if was_reset else reason
            raise NeverFiredError(f"the fault {kind!r} on {target} never fired: {reason}")


@contextmanager
def _in_force(members: _Members, rule: Rule) -> Iterator[None]:
    """Apply a rule on a group's nodes within the block. A node that joins meanwhile copies it."""
    processes = members()
    for process in processes:
        process.rules.insert(0, rule)  # the innermost block comes first
        process.are_rules_reset = False
    try:
        _apply(processes)
        yield
    finally:
        with suppress(Error):  # the group may have stopped
            processes = members()
        for process in processes:
            if rule in process.rules:
                process.rules.remove(rule)
        _apply(processes)


@contextmanager
def on_all_nodes(*rules: Rule) -> Iterator[None]:
    """Apply rules to all nodes of this program, also to those that start or are reset meanwhile."""
    NodeProcess.common_rules.extend(rules)
    try:
        NodeProcess.apply_to_all_instances()
        yield
    finally:
        for rule in rules:
            NodeProcess.common_rules.remove(rule)
        NodeProcess.apply_to_all_instances()


def _apply(processes: Iterable[NodeProcess]) -> None:
    """Send the nodes their current rules, ignoring any that has just exited."""
    for process in processes:
        try:
            process.apply()
        except Error as problem:
            if not isinstance(problem.__cause__, ConnectionError):  # or it is exiting, as after SHUTDOWN
                raise
