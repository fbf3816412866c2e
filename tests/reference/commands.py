"""The list of commands, from their declarations."""

from __future__ import annotations

from collections import defaultdict

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS
from shoal.node.commands.spec import CommandSpec
from tests.reference.markdown import page, table

TITLES = {
    "generic": "Keys",
    "string": "Strings",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "array": "Arrays",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLog",
    "geo": "Geospatial indexes",
    "json": "JSON documents",
    "search": "Search",
    "time_series": "Time series",
    "probabilistic": "Probabilistic types",
    "vector_sets": "Vector sets",
    "pubsub": "Publish and subscribe",
    "transactions": "Transactions",
    "scripting": "Scripts and functions",
    "connection": "Connections",
    "server": "The server",
    "cluster": "The cluster",
    "sentinel": "Sentinel",
}
"""By the command's group, or by the package of a built-in module."""
INTRODUCTION = """\
# Commands

Shoal has these commands, and a few internal ones. `shoal cli COMMAND DOCS GET` shows a command's arguments.
[Compatibility](compatibility.md) lists what is missing, and where replies differ from Redis's.
"""


def render() -> str:
    builtin_commands.load()
    rows = defaultdict(list)
    for command in COMMANDS.values():
        for spec in (command, *command.subcommands.values()):
            if spec.handler and not (spec.internal or spec.plug_in or spec.name.endswith("|HELP")):
                rows[_title(command)].append(_row(spec))
    sections = {title: table(("Command", "What it does"), sorted(rows[title])) for title in TITLES.values()}
    return page("the declarations", INTRODUCTION, sections)


def _title(command: CommandSpec) -> str:
    if command.group != "module":
        return TITLES[command.group]
    handler = command.handler or next(iter(command.subcommands.values())).handler
    return TITLES[handler.__module__.split(".")[3]]  # as in shoal.node.modules.json


def _row(spec: CommandSpec) -> tuple[str, str]:
    note = " Deprecated." if spec.deprecated_since else ""
    return spec.name.replace("|", " "), spec.summary + note
