"""Names a fault by the code that it hits. The name decides which findings are the same, and accepts them."""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from shoal.cli.exploring.baseline import identity_of
from shoal.cli.exploring.commands import SCRIPTS, action_of, all_keys, key_prefixes, patterns_of, show_words
from shoal.cli.exploring.runs import Step


class Identity(NamedTuple):
    line: str
    """The line that `--accept` writes: the kind, command or script, sender, callers and key prefixes."""
    code: str
    """The same without the keys."""
    broad: str
    """A line without callers, keys and script, as older baselines have it. It accepts the fault too."""


def by_caller(kind: str, step: Step, fixed_prefixes: Container[str]) -> Identity:
    """Tell apart all uses of a line, because a wrapper sends the commands of a whole application.

    A key prefix counts only if it is among `fixed_prefixes`. Another one is random.
    """
    command = step.command
    site = step.site
    if site is None:
        return _only(identity_of(kind, action_of(command), show_words(patterns_of(all_keys(command)))))
    actions = " ".join(dict.fromkeys(map(action_of, (command, *command.queued))))
    callers = " < ".join(caller.identity.removesuffix(": ") for caller in site.callers)
    # The last part is never empty, so that no line can be taken for a broad one.
    code = identity_of(kind, actions, site.sender.identity, f"from {callers}" if callers else "no caller")
    prefixes = {each if each in fixed_prefixes else "*" for each in key_prefixes(command)}
    broad = identity_of(kind, "script" if command.name in SCRIPTS else action_of(command), site.identity)
    return Identity(identity_of(code, show_words(sorted(prefixes))), code, broad)


def by_package(kind: str, step: Step, fixed_prefixes: Container[str]) -> Identity:
    """Group by the sender's top folder or file, if the fix belongs to its client and not to a line."""
    package = step.site.sender.path.partition("/")[0] if step.site else ""
    return _only(identity_of(kind, "any write", package))


def _only(line: str) -> Identity:
    return Identity(line, line, line)
