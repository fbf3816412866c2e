"""The parser of `shoal`, with its commands in the groups of `--help`."""

from __future__ import annotations

from shoal import __version__
from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.declarations import (
    data,
    inspecting,
    local,
    membership,
    observing,
    slots,
    standalone,
    throwaway,
)
from shoal.cli.declarations.command import Declaration
from shoal.cli.local.current_run import run_folder


def build_parser(only: str | None = None) -> SubcommandParser:
    """Build the parser. Adding all commands takes long, so `only` can name the one that will be parsed.

    It is ignored if there is no such command, or if that command describes the others.
    """
    parser = SubcommandParser(
        prog="shoal",
        description="Start a cluster on this machine, or manage any Redis-compatible cluster.",
        epilog="Each command has its own help with examples: shoal reshard --help",
    )
    parser.add_argument("--version", action="version", version=f"shoal {__version__}")
    commands = parser.add_commands()
    groups: dict[str, tuple[Declaration, ...]] = {
        "run servers on this machine": (
            local.Up(),
            throwaway.Run(),
            local.Down(),
            local.Ls(),
            local.Status(),
            local.Logs(),
            local.Scale(),
        ),
        "act on one local node": tuple(
            throwaway.OnNode(each.name, each.summary) if run_folder() else each
            for each in local.NODE_COMMANDS
        ),
        "inside shoal run": throwaway.INSIDE_RUN,
        "send commands": (standalone.Shell(), inspecting.Call()),
        "watch and explain": (
            *(inspecting.Check(), inspecting.Info(), observing.Why()),
            *(observing.Dashboard(), observing.Top(), observing.Events()),
        ),
        "change any cluster": (
            *(membership.Create(), membership.AddNode(), membership.DelNode(), membership.Failover()),
            *(slots.Reshard(), slots.Rebalance(), slots.Fix(), membership.SetTimeout()),
        ),
        "copy data and check files": (
            *(data.Backup(), data.Restore(), data.Import(), data.Compare()),
            *(data.CheckRdb(), data.CheckAof()),
        ),
        "other commands": (
            standalone.Torture(),
            *(standalone.Completion(parser), standalone.Help(parser), standalone.Version(parser)),
        ),
    }
    named = [each for group in groups.values() for each in group if each.name == only]
    if named and not isinstance(named[0], standalone.AboutTheTool):
        groups = {"command": (named[0],)}
    for title, declarations in groups.items():
        for declaration in declarations:
            declaration.add_to(commands).set_defaults(declaration=declaration)
        parser.list_new_commands(title)
    return parser
