"""An argument parser that suggests corrections for misspelled commands and options."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from typing import NoReturn

from shoal.cli.console.argument_values import OMITTED_SEED

_ADDRESS = re.compile(r"\w+://.*|([^/]*[:,])?\d{1,5}")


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
            args[1:] = _mark_omitted_seed(self.find(args[0]), args[1:])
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
        options = [name for action in command._actions for name in action.option_strings]
        suggestion = _suggest(unknown[0].partition("=")[0], options)
        if not suggestion and any(action.dest == "directives" for action in command._actions):
            suggestion = "; a directive for the nodes goes after --, as in: shoal up -- --maxmemory 100mb"
        command.error(f"unrecognized arguments: {' '.join(unknown)}{suggestion}")


def _mark_omitted_seed(command: argparse.ArgumentParser, args: list[str]) -> list[str]:
    """Insert a placeholder if the seed is one of two positional arguments and was left out.

    An optional positional would not do: argparse skips it if an option stands between the two.
    """
    positionals = [action for action in command._actions if not action.option_strings]
    if len(positionals) != 2 or not (found := _positional_indexes(command, args)):
        return args
    first, second = positionals
    word = args[found[0]]
    if second.nargs == argparse.REMAINDER:
        is_omitted = word[:1].isalpha() and ":" not in word  # the name of a command
    else:
        is_omitted = len(found) == 1 and not (second.dest == "directory" and _ADDRESS.fullmatch(word))
    at = found[0] + (first.dest != "seeds")
    return [*args[:at], OMITTED_SEED, *args[at:]] if is_omitted else args


def _positional_indexes(command: argparse.ArgumentParser, args: Sequence[str]) -> list[int]:
    options = {name: action.nargs != 0 for action in command._actions for name in action.option_strings}

    def takes_value(arg: str) -> bool:
        abbreviated = (value for name, value in options.items() if len(arg) > 2 and name.startswith(arg))
        return options.get(arg, any(abbreviated))

    pairs = enumerate(zip(["", *args], args, strict=False))
    return [index for index, (before, arg) in pairs if not arg.startswith("-") and not takes_value(before)]


def _suggest(arg: str, known: Iterable[str]) -> str:
    """Return a "did you mean" suffix with the closest match, or an empty string."""
    similar = get_close_matches(arg, list(known), n=1)
    return f"; did you mean {similar[0]}?" if similar else ""
