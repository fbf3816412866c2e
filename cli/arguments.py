"""The parser of `shoal`, with its commands in the order of `--help`."""

from __future__ import annotations

from shoal import __version__
from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.declarations import data, inspecting, local, membership, observing, slots, standalone


def build_parser() -> SubcommandParser:
    parser = SubcommandParser(
        prog="shoal",
        description="Start a cluster on this machine, or manage any Redis-compatible cluster.",
        epilog="Each command has its own help with examples: shoal reshard --help",
    )
    parser.add_argument("--version", action="version", version=f"shoal {__version__}")
    commands = parser.add_commands()
    for declaration in (
        *(local.Up(), local.Down(), local.Status(), local.Logs(), local.Scale(), *local.NODE_COMMANDS),
        standalone.Shell(),
        *(inspecting.Check(), slots.Fix(), inspecting.Info(), inspecting.Call()),
        *(observing.Dashboard(), observing.Top(), observing.Events(), observing.Why()),
        *(slots.Reshard(), slots.Rebalance()),
        *(membership.Create(), membership.AddNode(), membership.DelNode(), membership.SetTimeout()),
        *(data.Import(), data.Backup(), data.Restore(), data.CheckRdb(), data.CheckAof()),
        standalone.Torture(),
        *(standalone.Completion(parser), standalone.Help(parser), standalone.Version(parser)),
    ):
        declaration.add_to(commands).set_defaults(declaration=declaration)
    return parser
