"""The options of `shoal torture`. Every start of the tool imports this module, so it must stay light."""

from __future__ import annotations

import argparse
from enum import StrEnum
from functools import partial

from shoal.cli.console.argument_values import integer, natural, positive

_SUMMARY = "test a throwaway cluster under faults; exit status 1 if it breaks a guarantee"
_EXAMPLES = """examples:
  shoal torture
  shoal torture --durable --rounds 10
  shoal torture --single-shard --durable
  shoal torture --plain --durable
  shoal torture --self-managing --plain --durable
  shoal torture --maxmemory 32
  shoal torture --faults planned --node-timeout 3000
  shoal torture --faults planned,kill --server valkey-server
  shoal torture --server redis-server --faults cut --wait
  shoal torture --seed 7 -- --appendonly no        extra directives for every node"""


class FaultKind(StrEnum):
    KILL = "kill"
    PAUSE = "pause"
    CUT = "cut"
    ONE_WAY = "one-way"
    RESHARD = "reshard"
    LAGGING_REPLICA = "lagging-replica"
    STALE_REPLICA = "stale-replica"
    EMPTY_REPLICA = "empty-replica"
    EMPTY_PRIMARY = "empty-primary"
    SLOW_SYNC = "slow-sync"
    STALLED_SYNC = "stalled-sync"
    WIPE = "wipe"
    LAYOUT = "layout"
    LAYOUT_WIPE = "layout-wipe"
    STOP = "stop"
    START = "start"
    FAILOVER = "failover"
    KEY_RESHARD = "key-reshard"
    INTERRUPTED_RESHARD = "interrupted-reshard"
    FIX = "fix"
    ADD_NODE = "add-node"
    MOVE_NODE = "move-node"
    REMOVE_NODE = "remove-node"


OVERLAPPING_FAULTS = (
    FaultKind.LAGGING_REPLICA,
    FaultKind.STALE_REPLICA,
    FaultKind.EMPTY_REPLICA,
    FaultKind.EMPTY_PRIMARY,
)
"""Only durable mode promises to survive these."""
SYNC_FAULTS = (FaultKind.SLOW_SYNC, FaultKind.STALLED_SYNC)
"""These need a dataset that does not fit into the buffers of a connection."""
LAYOUT_FAULTS = (FaultKind.WIPE, FaultKind.LAYOUT, FaultKind.LAYOUT_WIPE)
"""Only a cluster that manages itself recovers from these without a command."""
SINGLE_FAULTS = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.CUT, FaultKind.ONE_WAY, FaultKind.RESHARD)
MULTI_SHARD_OPERATIONS = (
    FaultKind.KEY_RESHARD,
    FaultKind.INTERRUPTED_RESHARD,
    FaultKind.ADD_NODE,
    FaultKind.MOVE_NODE,
    FaultKind.REMOVE_NODE,
)
PLANNED_OPERATIONS = (
    FaultKind.STOP,
    FaultKind.START,
    FaultKind.FAILOVER,
    FaultKind.FIX,
    *MULTI_SHARD_OPERATIONS,
)
"""Any of these makes a round one of planned operations, which may also have `reshard` and `kill`."""
_ALL_PLANNED = "planned"
MOVING_FAULTS = (FaultKind.RESHARD, FaultKind.LAYOUT, FaultKind.LAYOUT_WIPE)
"""These move slots between shards."""


def add_torture_command(
    commands: argparse._SubParsersAction[argparse.ArgumentParser],
) -> argparse.ArgumentParser:
    parser = commands.add_parser(
        "torture",
        help=_SUMMARY,
        description=f"{_SUMMARY.capitalize()}.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--json", action="store_true", help="print one JSON document instead of lines")
    add("--server", help="server program (default: SHOAL_SERVER, or the shoal-server installed with shoal)")
    add(
        "--single-shard",
        action="store_true",
        help="test one shard whose nodes all vote; with one replica, a witness is the third node",
    )
    add(
        "--self-managing",
        action="store_true",
        help="let the nodes form and repair the cluster, and check one that is never killed for leaks",
    )
    add("--plain", action="store_true", help="let the clients use the plain port of any node")
    add("--durable", action="store_true", help="turn on Shoal's durable mode, and allow no lost write")
    add(
        "--linearizable-reads",
        action="store_true",
        help="with --durable: turn on linearizable reads, and allow no stale read",
    )
    add(
        "--wait", action="store_true", help="confirm writes with WAIT, and allow no loss of a confirmed write"
    )
    add(
        "--faults",
        type=_fault_kinds,
        metavar="LIST",
        help=f"kinds of faults (default {', '.join(SINGLE_FAULTS)}; "
        f"with --durable also {', '.join(OVERLAPPING_FAULTS)}; "
        f"with --self-managing also {', '.join(LAYOUT_FAULTS)}; "
        f"with --maxmemory also {', '.join(SYNC_FAULTS)}); "
        f"or planned operations, with or without kill ({_ALL_PLANNED} stands for reshard, "
        f"{', '.join(PLANNED_OPERATIONS)})",
    )
    add(
        "--maxmemory",
        type=positive,
        metavar="MB",
        help="keep the primaries full at this many megabytes, and check how many keys they evict",
    )
    _add_numbers(parser)
    add("--seed", type=natural, help="selects the faults; each round adds one (default: random)")
    add("--logs", metavar="DIR", help="keep the files of all rounds here (default: keep only failed rounds)")
    add("directives", nargs="*", metavar="-- --DIRECTIVE VALUE", help="passed to every node")
    return parser


def _add_numbers(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--primaries",
        type=partial(integer, minimum=3, maximum=16),
        metavar="N",
        help="how many primaries (default 3)",
    )
    add(
        "--replicas",
        type=partial(integer, minimum=0, maximum=4),
        metavar="N",
        help="replicas of each primary (default 1, or 2 with --single-shard)",
    )
    for name, parse, default, text in (
        ("--rounds", positive, 1, "how many rounds, each with a new cluster"),
        ("--seconds", partial(integer, minimum=1, maximum=86400), 60, "length of a round"),
        ("--interval", positive, 5, "seconds from one fault to the next"),
        ("--node-timeout", positive, 1000, "cluster-node-timeout in milliseconds"),
        ("--clients", partial(integer, minimum=1, maximum=256), 12, "how many clients"),
        ("--rate", natural, 400, "requests per second of all clients together; 0: no limit"),
    ):
        add(name, type=parse, default=default, metavar="N", help=f"{text} (default {default})")


def _fault_kinds(text: str) -> list[FaultKind]:
    known = {kind.value: [kind] for kind in FaultKind}
    known[_ALL_PLANNED] = [FaultKind.RESHARD, *PLANNED_OPERATIONS]
    try:
        return [kind for word in text.split(",") for kind in known[word.strip()]]
    except KeyError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of {', '.join(known)}") from None
