"""An argument parser that suggests corrections for misspelled commands and options."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Collection, Sequence
from difflib import get_close_matches
from typing import NoReturn

from shoal.cli.console.address_spellings import ADDRESS, option_names, respell_address, take_url
from shoal.cli.console.argument_values import apply_url
from shoal.cli.console.repeated_options import CommandParser, command_parser

_SYNONYMS = {
    "start": "up", "serve": "up", "shutdown": "down", "ps": "status", "list": "ls",
    "shell": "cli", "connect": "cli", "dump": "backup", "export": "backup", "load": "restore",
    "remove-node": "del-node", "monitor": "top", "migrate": "reshard", "move": "reshard", "--force": "--yes",
}  # fmt: skip
"""What other tools call a command or an option."""


class SubcommandParser(argparse.ArgumentParser):
    """A parser whose first argument is the name of a command."""

    def __init__(self, *, prog: str, description: str, overview: str, epilog: str) -> None:
        super().__init__(prog=prog, description=description, epilog=epilog)
        self._overview = overview
        self._known: dict[str, argparse.ArgumentParser] = {}
        self._groups: dict[str, list[argparse.Action]] = {}

    def add_commands(self) -> argparse._SubParsersAction[argparse.ArgumentParser]:
        """Create the group of subparsers. Call this once."""
        parser_class: type[argparse.ArgumentParser] = CommandParser
        self._commands = self.add_subparsers(
            dest="command", metavar="COMMAND", required=True, parser_class=parser_class
        )
        self._known = self._commands.choices
        return self._commands

    def list_new_commands(self, title: str) -> None:
        """Show the commands that were added since the last call under this title in the full list."""
        listed = sum(map(len, self._groups.values()))
        self._groups[title] = self._commands._choices_actions[listed:]

    def format_help(self) -> str:
        """Format the short help, which has examples and the everyday commands."""
        return f"{self.format_usage()}\n{self.description}\n\n{self._overview}"

    def format_all_commands(self) -> str:
        """Format the full list of commands, in groups. argparse would put them all in one list."""
        formatter = self.formatter_class(prog=self.prog)
        formatter.add_usage(self.usage, self._actions, [])
        formatter.add_text(self.description)
        options = [action for action in self._actions if action.option_strings]
        for title, actions in (*self._groups.items(), ("options", options)):
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        formatter.add_text(self.epilog)
        return formatter.format_help()

    def parse(
        self, arguments: Sequence[str] | None = None, *, as_redis_cli: bool = False
    ) -> argparse.Namespace:
        """Parse the arguments. Exits with status 2 if they are invalid."""
        args = list(sys.argv[1:] if arguments is None else arguments)
        if not args:
            self.print_help(sys.stderr)
            self.exit(2)
        if args[0] == "--json" and len(args) > 1:  # other tools take it before the command
            args.insert(1, args.pop(0))
        url = None
        if not args[0].startswith("-"):
            rest = args[1:]
            command = self.find(args[0], rest)
            command_parser(command).takes_last_values = as_redis_cli
            _refuse_singular_slot(command, rest)
            url = take_url(command, rest)
            args[1:] = respell_address(command, rest)
        options, unknown = self.parse_known_args(args)
        if unknown:
            self._refuse(self._known[options.command], unknown)
        if url is not None:
            apply_url(url, options)
        return options

    def find(self, name: str, arguments: Sequence[str] = ()) -> argparse.ArgumentParser:
        """Return a command's parser. Exits with status 2 if the command is unknown."""
        if name not in self._known:
            starts_node = name.lower() == "start" and arguments and ADDRESS.fullmatch(arguments[0])
            suggestion = _suggest("restart" if starts_node else name.lower(), self._known)
            self.error(f"{name!r} is not a command{suggestion or '; see shoal help for all commands'}")
        return self._known[name]

    @staticmethod
    def _refuse(command: argparse.ArgumentParser, unknown: Sequence[str]) -> NoReturn:
        word = unknown[0].partition("=")[0]
        others = [name for name in option_names(command) if name != word]
        suggestion = _suggest(word, others) if word.startswith("-") else ""
        if not suggestion and any(action.dest == "directives" for action in command._actions):
            suggestion = "; a directive for the nodes goes after --, as in: shoal up -- --maxmemory 100mb"
        command.error(f"unrecognized arguments: {' '.join(unknown)}{suggestion}")


def _refuse_singular_slot(command: argparse.ArgumentParser, args: Sequence[str]) -> None:
    """Refuse `--slot 100`. argparse would take it for `--slots 100`, and a hundred other slots would move."""
    names = [arg.partition("=")[0] for arg in args]
    if "--slot" in names and "--slots" in option_names(command):
        command.error("--slot is ambiguous; use --ranges for which slots to move, or --slots for how many")


def _suggest(word: str, known: Collection[str]) -> str:
    """Return a "did you mean" suffix, or an empty string if nothing is close enough to be a typing error."""
    if _SYNONYMS.get(word) in known:
        return f"; did you mean {_SYNONYMS[word]}?"
    names = {name.lstrip("-"): name for name in known}  # the dashes would make all options look alike
    bare = word.lstrip("-")
    similar = get_close_matches(bare, names, n=1, cutoff=0.75)
    similar = similar or [name for name in names if len(bare) > 2 and name.startswith(bare)]
    return f"; did you mean {names[similar[0]]}?" if similar else ""
