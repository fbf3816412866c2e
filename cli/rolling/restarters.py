"""How a rolling restart has one node restarted."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from tempfile import TemporaryFile

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError
from shoal.cli.topology.views import LiveNode, Topology, Unreachable

_FIELDS = ("name", "address", "host", "port", "id")
_PLACEHOLDER = re.compile(r"(?<![${])\{([a-z]+)\}")
_SAFE_VALUE = re.compile(r"\w[\w.:-]*|:[\w.:]+|\[[\w.:]+\]:\d+", re.ASCII)
"""A name or an address that is neither an option nor a shell's syntax. The command may pass it on to ssh."""
_SHELL_OPERATORS = frozenset({";", "&", "&&", "|", "||", "<", ">", ">>"})
_LINES_SHOWN = 10


class Restarter(ABC):
    """A way to stop a node cleanly, and to start it with its own files."""

    words: Sequence[str]
    """What it runs. If a second run has other words, it restarts all nodes again."""

    @abstractmethod
    async def prepare(self, view: Topology) -> None:
        """Raise CliError unless all of these nodes can be restarted. It changes nothing."""

    @abstractmethod
    async def restart(self, node: LiveNode | Unreachable) -> None:
        """Restart a node, which need not serve yet on return. Raises CliError."""

    @abstractmethod
    def describe(self, node: LiveNode | Unreachable) -> str:
        """Name a node, and how it is restarted."""

    def verify(self, node: LiveNode, state: Mapping[str, str]) -> None:  # noqa: B027
        """Raise CliError if the INFO of a restarted node shows that it runs the wrong program."""


class CommandRestarter(Restarter):
    """Runs the user's command for each node, without a shell."""

    def __init__(self, command: str) -> None:
        self.words = _split(command)
        self._commands: dict[str, list[str]] = {}

    async def prepare(self, view: Topology) -> None:
        nodes: list[LiveNode | Unreachable] = [*view.nodes, *view.unreachable]
        template = list(self.words)
        if not any(map(_PLACEHOLDER.search, template)):
            has_own_names = len({node.entry.name for node in nodes} - {""}) == len(nodes)
            template.append("{name}" if has_own_names else "{address}")
        meant: dict[str, LiveNode | Unreachable] = {}
        for node in nodes:
            command = self._commands[node.entry.id] = [_fill_in(word, node) for word in template]
            other = meant.setdefault(shlex.join(command), node)
            if other is not node:
                raise CliError(
                    f"the command is the same for {other.address} and {node.address}: {shlex.join(command)}",
                    ["It must restart only one node, so add {port} or {address} to it."],
                )
            if shutil.which(command[0]) is None:
                raise CliError(f"there is no program {command[0]}; correct --command")

    def describe(self, node: LiveNode | Unreachable) -> str:
        return f"{node.address}: {shlex.join(self._commands[node.entry.id])}"

    async def restart(self, node: LiveNode | Unreachable) -> None:
        await _run(self._commands[node.entry.id])


def _split(command: str) -> list[str]:
    try:
        words = shlex.split(command)
    except ValueError as problem:
        raise CliError(f"cannot split --command into words: {str(problem).lower()}") from None
    if not words:
        raise CliError("--command is empty; give one such as 'docker compose restart'")
    if operators := _SHELL_OPERATORS.intersection(words):
        raise CliError(f"no shell runs --command, so it cannot have {min(operators)}; put it into a script")
    for field in _PLACEHOLDER.findall(command):
        if field not in _FIELDS:
            known = ", ".join(f"{{{each}}}" for each in _FIELDS)
            raise CliError(f"--command has the unknown placeholder {{{field}}}; use one of {known}")
    return words


def _fill_in(word: str, node: LiveNode | Unreachable) -> str:
    """Replace the placeholders in a word. The values come from the servers, so they are checked."""
    address = node.address
    values = (node.entry.name, str(address), address.host, str(address.port), node.entry.id)

    def value_of(placeholder: re.Match[str]) -> str:
        value = values[_FIELDS.index(placeholder[1])]
        if not value:
            raise CliError(f"{address} announces no host name; use {{host}} and {{port}} in --command")
        if not _SAFE_VALUE.fullmatch(value):
            raise CliError(f"the {placeholder[1]} of {address} is not safe to put into a command: {value}")
        return value

    return _PLACEHOLDER.sub(value_of, word)


async def _run(command: Sequence[str]) -> None:
    """Run a command, and raise CliError with the end of its output if it fails."""
    with TemporaryFile() as output:  # a pipe would stay open in a server that the command starts
        done = await trio.run_process(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, check=False
        )
        if done.returncode:
            output.seek(0)
            lines = text_of(output.read()).splitlines()[-_LINES_SHOWN:]
            raise CliError(f"{shlex.join(command)} ended with status {done.returncode}", lines)
