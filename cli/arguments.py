"""The parser of `shoal`, with its commands in the groups of `shoal help`."""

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

_OVERVIEW = """\
examples:
  shoal up --plain                        start six nodes and a proxy
  shoal cli SET greeting hello            send a command
  shoal reshard --ranges 0-99 --to 7001   move 100 slots to the node on 7001
  shoal kill 7001                         crash that node; a replica takes over
  shoal run -- npm test                   test against a throwaway server

run servers on this machine:
  up          start a cluster or a standalone server, or resume it
  down        stop it, and keep its data
  scale       add or remove shards and replicas
  kill        crash one node; also stop, pause and resume
  restart     restart one node, or all in turn
  logs        show the nodes' logs
  run         run a command with a throwaway server

work with any cluster:
  cli         send commands, as redis-cli does
  reshard     move slots with their keys to one node
  failover    promote a replica
  backup      save a snapshot of each primary
  restore     load a backup
  import      copy the keys of another server or cluster

ask a question:
  ls          which servers exist on this machine?
  status      which nodes are up, and in which role?
  info        how many keys and slots does each primary have?
  check       do all nodes agree that every slot has an owner?
  why         what is wrong, and what should I do about it?
  top         how busy is each node right now?
  dashboard   all of that, in a browser

shoal help           lists all commands, such as create, add-node and fix
shoal help COMMAND   shows the options and examples of one
"""
"""The text of `shoal --help`. It must fit 80 columns, and 45 rows with the lines above it."""


def build_parser(only: str | None = None) -> SubcommandParser:
    """Build the parser. Adding all commands takes long, so `only` can name the one that will be parsed.

    It is ignored if there is no such command, or if that command describes the others.
    """
    parser = SubcommandParser(
        prog="shoal",
        description="Start a cluster on this machine, or manage any Redis-compatible cluster.",
        overview=_OVERVIEW,
        epilog="Each command has its own help with examples: shoal help reshard",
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
            throwaway.Scale() if run_folder() else local.Scale(),
        ),
        "act on one local node": tuple(
            throwaway.OnNode(each.name) if run_folder() else each for each in local.NODE_COMMANDS
        ),
        "send commands": (standalone.Shell(), inspecting.Call()),
        "watch and explain": (
            *(inspecting.Check(), inspecting.Info(), observing.Why()),
            *(observing.Dashboard(), observing.Top(), observing.Events()),
        ),
        "change any cluster": (
            *(membership.Create(), membership.AddNode(), membership.DelNode(), membership.Failover()),
            *(slots.Reshard(), slots.Rebalance(), slots.Moves(), slots.Fix(), membership.SetTimeout()),
        ),
        "copy data and check files": (
            *(data.Backup(), data.Restore(), data.Import(), data.Compare()),
            *(data.CheckRdb(), data.CheckAof()),
        ),
        "only inside shoal run": throwaway.INSIDE_RUN,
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
