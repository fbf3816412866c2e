"""The list of the tool's commands and options, from its parser."""

from __future__ import annotations

import textwrap
from argparse import SUPPRESS, Action, ArgumentParser, BooleanOptionalAction

from shoal.cli.arguments import build_parser
from tests.reference.markdown import page

INTRODUCTION = """\
# Options of the tool

This page has what `--help` prints for each command of `shoal`. [Command line](command-line.md) explains how
the commands work together. Options that `redis-cli --cluster` has also work with its spelling, so `--yes` and
`--cluster-yes` are the same.
"""


def render() -> str:
    (parsers,) = [action.choices for action in build_parser()._actions if action.dest == "command"]
    common = _rows(parsers["ls"])  # it has no options of its own
    sections = {"Common options": "\n".join(common)}
    for name, parser in parsers.items():
        if parser.description:
            sections[f"shoal {name}"] = _section(parser, common)
    return page("`cli/declarations/`", INTRODUCTION, sections)


def _section(parser: ArgumentParser, common: list[str]) -> str:
    rows, parts = _rows(parser), [parser.description]
    if set(common) <= set(rows):
        rows = [row for row in rows if row not in common]
        parts[0] += " It takes the [common options](#common-options)."
    if rows:
        parts.append("\n".join(rows))
    if parser.epilog:
        examples = textwrap.dedent(parser.epilog.removeprefix("examples:\n"))
        parts.append(f"```text\n{examples}\n```")
    return "\n\n".join(parts)


def _rows(parser: ArgumentParser) -> list[str]:
    shown = [action for action in parser._actions if action.help != SUPPRESS and action.dest != "help"]
    return [f"- {_spelling(action)}" + (f": {action.help}" if action.help else "") for action in shown]


def _spelling(action: Action) -> str:
    value = "|".join(map(str, action.choices or ())) or action.metavar or f"<{action.dest}>"
    if not action.option_strings:
        return f"`{value}`"
    names = action.option_strings
    if not isinstance(action, BooleanOptionalAction):
        aliases = [name for name in names if name.startswith("--")][1:]
        names = [name for name in names if name not in aliases]
    return "`" + "`, `".join(names) + ("`" if action.nargs == 0 else f" {value}`")
