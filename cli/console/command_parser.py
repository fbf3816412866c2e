"""An argument parser that suggests corrections for misspelled commands and options."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from typing import NoReturn


class SubcommandParser(argparse.ArgumentParser):
    """A parser whose first argument is the name of a command."""

    def __init__(self, *, prog: str, description: str, epilog: str) -> None:
        super().__init__(prog=prog, description=description, epilog=epilog)
        self._known: dict[str, argparse.ArgumentParser] = {}

    def add_commands(self) -> argparse._SubParsersAction[argparse.ArgumentParser]:
        """Create the group of subparsers. Call this once."""
        commands = self.add_subparsers(
            dest="command", metavar="COMMAND", required=True, parser_class=argparse.ArgumentParser
        )
        self._known = commands.choices
        return commands

    def parse(self, arguments: Sequence[str] | None = None) -> argparse.Namespace:
        """Parse the arguments. Exits with status 2 if they are invalid."""
        args = list(sys.argv[1:] if arguments is None else arguments)
        if not args:
            self.print_help(sys.stderr)
            self.exit(2)
        if not args[0].startswith("-"):
            self.find(args[0])
        options, unknown = self.parse_known_args(args)
        if unknown:
            self._refuse(self._known[options.command], unknown)
        return options

    def find(self, name: str) -> argparse.ArgumentParser:
        """Return a command's parser. Exits with status 2 if the command is unknown."""
        if name not in self._known:
            suggestion = _suggest(name.lower(), self._known)
            self.error(f"{name!r} is not a command{suggestion or '; see shoal --help for all commands'}")
        return self._known[name]

    @staticmethod
    def _refuse(command: argparse.ArgumentParser, unknown: Sequence[str]) -> NoReturn:
        options = re.findall(r"(?<!\S)--[a-z-]+", command.format_help())
        suggestion = _suggest(unknown[0].partition("=")[0], options)
        command.error(f"unrecognized arguments: {' '.join(unknown)}{suggestion}")


def _suggest(arg: str, known: Iterable[str]) -> str:
    """Return a "did you mean" suffix with the closest match, or an empty string."""
    similar = get_close_matches(arg, list(known), n=1)
    return f"; did you mean {similar[0]}?" if similar else ""
