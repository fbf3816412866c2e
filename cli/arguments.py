"""The definitions of all commands and options, with their help texts.

Cluster options are named as in `redis-cli --cluster`. Its longer spelling, such as `--cluster-yes` for
`--yes`, also works.
"""

from __future__ import annotations

import argparse
import os

from shoal import __version__
from shoal.cli.console.argument_values import (
    NodeAction,
    SeedAction,
    natural,
    one_server,
    path_name,
    percentage,
    port,
    port_or_zero,
    positive,
    ranges,
    slot_amount,
    weight,
)
from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.shell.options import add_shell_command
from shoal.cli.torture.options import add_torture_command


def build_parser() -> SubcommandParser:
    parser = SubcommandParser(
        prog="shoal",
        description="Start a cluster on this machine, or manage any Redis-compatible cluster.",
        epilog="Each command has its own help with examples: shoal reshard --help",
    )
    parser.add_argument("--version", action="version", version=f"shoal {__version__}")
    commands = parser.add_commands()
    _add_local_commands(commands)
    _add_node_commands(commands)
    _login_options(add_shell_command(commands))
    _add_inspecting_commands(commands)
    _add_observing_commands(commands)
    _add_moving_commands(commands)
    _add_membership_commands(commands)
    _add_data_commands(commands)
    _add_file_commands(commands)
    add_torture_command(commands)
    commands.add_parser(
        "completion",
        help="print a completion script for a shell",
        description='Print a completion script. In bash, load it with: eval "$(shoal completion bash)"',
    ).add_argument("shell", choices=("bash", "fish", "zsh"))
    commands.add_parser("help", help="show this, or the help of a command").add_argument("topic", nargs="?")
    commands.add_parser("version", help="show the version")
    return parser


def _command(
    commands: argparse._SubParsersAction[argparse.ArgumentParser], name: str, summary: str, examples: str
) -> argparse.ArgumentParser:
    """Add a command with its examples and the common options: --json and the credentials."""
    parser = commands.add_parser(
        name,
        help=summary,
        description=f"{summary[0].upper()}{summary[1:]}.",
        epilog=f"examples:\n{examples}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--json", action="store_true", help="print one JSON document instead of lines")
    _login_options(parser)
    return parser


def _login_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "-a",
        "--password",
        "--pass",
        default=os.environ.get("REDISCLI_AUTH"),
        help="password of the nodes (default: the environment variable REDISCLI_AUTH)",
    )
    parser.add_argument("--user", help="user name that goes with the password")
    parser.add_argument("--askpass", action="store_true", help="ask for the password on the terminal")
    _tls_options(parser.add_argument_group("TLS"))


def _tls_options(tls: argparse._ArgumentGroup) -> None:
    tls.add_argument("--tls", action="store_true", help="use TLS; each option below implies it")
    tls.add_argument("--cacert", metavar="FILE", help="CA certificates to trust (default: the system's)")
    tls.add_argument("--cacertdir", metavar="DIR", help="folder of CA certificates to trust")
    tls.add_argument("--cert", metavar="FILE", help="client certificate")
    tls.add_argument("--key", metavar="FILE", help="private key of the client certificate")
    tls.add_argument("--sni", metavar="HOST", help="server name to ask for")
    tls.add_argument("--insecure", action="store_true", help="do not verify the server's certificate")
    tls.add_argument("--tls-ciphers", metavar="LIST", help="ciphers for TLS 1.2, separated by colons")
    tls.add_argument("--tls-ciphersuites", metavar="LIST", help="ciphers for TLS 1.3, separated by colons")


def _option(parser: argparse.ArgumentParser, *names: str, **settings: object) -> None:
    """Add an option under each name, with and without redis-cli's `cluster-` prefix."""
    spellings = [f"--{prefix}{name}" for prefix in ("", "cluster-") for name in names]
    parser.add_argument(*spellings, dest=names[0].replace("-", "_"), **settings)  # type: ignore[arg-type]


def _add_local_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    up = _command(
        commands,
        "up",
        "start a cluster on this machine, or restart the one that ran here before",
        "  shoal up                               3 primaries and 3 replicas on ports 7000-7005\n"
        "  shoal up --primaries 5 --replicas 0 --port 7100\n"
        "  shoal up --detach && shoal status && shoal down\n"
        "  shoal up -a PASSWORD                   a new cluster with this password\n"
        "  shoal up --tls                         a new cluster with TLS and its own certificates\n"
        "  shoal up --durable                     a new cluster in which failovers lose no writes\n"
        "  shoal up -- --maxmemory 100mb          extra directives for every node",
    )
    _option(up, "primaries", type=positive, help="how many primaries (default 3)")
    _option(up, "replicas", type=natural, help="replicas of each primary (default 1)")
    up.add_argument(
        "--durable", action="store_true", help="create the cluster in durable mode (default: 2 replicas)"
    )
    up.add_argument("--host", help="address to listen on (default 127.0.0.1)")
    up.add_argument(
        "--detach", action="store_true", help="return when the cluster is ready, leave it running"
    )
    up.add_argument(
        "--server", help="server program (default: SHOAL_SERVER, or the shoal-server installed with shoal)"
    )
    up.add_argument(
        "--node-timeout",
        type=positive,
        metavar="MS",
        help="milliseconds after which a silent node counts as failing (default: last value, or 5000)",
    )
    up.add_argument("--forget-directives", action="store_true", help="drop the directives of earlier starts")
    up.add_argument(
        "directives", nargs="*", metavar="-- --DIRECTIVE VALUE", help="passed to every node, and remembered"
    )
    down = _command(
        commands, "down", "stop a local cluster", "  shoal down\n  shoal down --port 7100 --delete"
    )
    down.add_argument("--delete", action="store_true", help="also delete its data, configuration and logs")
    status = _command(
        commands,
        "status",
        "show each node of a local cluster; exit status 1 unless all serve",
        "  shoal status\n  shoal status --port 7100 --json",
    )
    up.add_argument(
        "--port", type=port_or_zero, default=7000, help="port of the first node (default 7000; 0: free ports)"
    )
    for parser in (down, status):
        parser.add_argument("--port", type=port, help="port of the first node (default 7000)")
    for parser in (up, down, status):
        parser.add_argument(
            "--dir",
            type=path_name,
            help="where the nodes keep their data (default: ~/.local/state/shoal/PORT)",
        )


def _add_node_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    for name, summary in {
        "stop": "shut down one node of a local cluster",
        "kill": "crash one node of a local cluster, without saving",
        "pause": "make one node of a local cluster hang",
        "resume": "end the pause of a node",
        "restart": "start one node of a local cluster again, after stopping it if it runs",
    }.items():
        parser = _command(commands, name, summary, f"  shoal {name} 7001")
        parser.add_argument("node", action=NodeAction, metavar="NODE", help="port or address of the node")
        parser.add_argument("--dir", type=path_name, help="the --dir of shoal up, if it had one")


def _add_inspecting_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    check = _command(
        commands,
        "check",
        "check that a cluster is healthy; exit status 1 if not",
        "  shoal check 127.0.0.1:7000\n  shoal check 127.0.0.1:7000 --json",
    )
    _seed(check)
    _option(
        check, "search-multiple-owners", action="store_true", help="look for slots claimed by several nodes"
    )
    _add_fix(commands)
    _seed(
        _command(
            commands, "info", "show keys, slots and replicas of each primary", "  shoal info 127.0.0.1:7000"
        )
    )
    call = _command(
        commands,
        "call",
        "send one command to every node",
        "  shoal call 127.0.0.1:7000 DBSIZE\n"
        "  shoal call --only-primaries 127.0.0.1:7000 CONFIG SET maxmemory 1gb",
    )
    _option(call, "only-primaries", "only-masters", action="store_true", help="leave replicas out")
    _option(call, "only-replicas", "only-slaves", action="store_true", help="leave primaries out")
    _seed(call, alone=False)
    call.add_argument(
        "argv", nargs=argparse.REMAINDER, metavar="COMMAND", help="the command and its arguments"
    )


def _add_observing_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    dashboard = _command(
        commands,
        "dashboard",
        "serve a live, read-only web page about a cluster",
        "  shoal dashboard\n  shoal dashboard 10.0.0.1:7000 --port 9000",
    )
    dashboard.add_argument("--host", default="127.0.0.1", help="address to listen on (default 127.0.0.1)")
    dashboard.add_argument(
        "--port", type=port_or_zero, default=8379, help="port of the page (default 8379; 0: a free port)"
    )
    dashboard.add_argument(
        "--allow-host", action="append", default=[], metavar="NAME", help="another name that browsers may use"
    )
    top = _command(
        commands,
        "top",
        "watch a cluster's nodes, hot keys and events in the terminal",
        "  shoal top\n  shoal top 10.0.0.1:7000 --json        one report",
    )
    events = _command(
        commands,
        "events",
        "list the failures, votes and slot moves of all nodes",
        "  shoal events --last 20\n  shoal events 10.0.0.1:7000 --follow --json        one event per line",
    )
    events.add_argument("-f", "--follow", action="store_true", help="keep printing new events")
    events.add_argument(
        "-n", "--last", type=natural, default=100, metavar="N", help="how many past events (default 100)"
    )
    for parser in (dashboard, top, events):
        _seed(parser)
    why = _command(
        commands,
        "why",
        "explain the state of a node, slot or key; exit status 1 if it has a problem",
        "  shoal why 7001                        why is this node down, or not replaced?\n"
        "  shoal why user:1000 10.0.0.1:7000     why is this key redirected or refused?\n"
        "  shoal why 7001 --as slot\n"
        "  shoal why cluster                     all problems",
    )
    why.add_argument(
        "subject", metavar="NODE|SLOT|KEY|cluster", help="a node can be named by its port, address or id"
    )
    _seed(why, alone=False)
    why.add_argument(
        "--as", dest="kind", choices=("node", "slot", "key"), help="what it is (default: the first that fits)"
    )


def _add_fix(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    fix = _command(
        commands,
        "fix",
        "repair a cluster: close open slots, cover unowned slots, move stray keys to their owner",
        "  shoal fix 127.0.0.1:7000 --dry-run          show what would be done\n"
        "  shoal fix 127.0.0.1:7000 --yes\n"
        "  shoal fix 127.0.0.1:7000 --search-multiple-owners\n"
        "Completes an interrupted reshard. No key is dropped: if a key has different values on two nodes,\n"
        "the hidden one is saved as shoal-conflict:..., unless --replace lets the source's value win.",
    )
    _seed(fix)
    _option(
        fix, "search-multiple-owners", action="store_true",
        help="also look for keys on nodes that do not own their slot",
    )  # fmt: skip
    _option(
        fix, "fix-with-unreachable-masters", "fix-with-unreachable-primaries", action="store_true",
        help="give away the slots of primaries that do not answer; their keys are lost when they come back",
    )  # fmt: skip
    fix.add_argument("--dry-run", action="store_true", help="show the plan, change nothing")
    _option(fix, "yes", action="store_true", help="do not ask")
    _transfer_options(fix)


def _transfer_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that control MIGRATE."""
    _option(
        parser, "timeout", type=positive, default=60000, metavar="MS",
        help="milliseconds one transfer may take (default 60000)",
    )  # fmt: skip
    _option(
        parser, "pipeline", type=positive, metavar="N",
        help="move key by key, with this many keys per transfer",
    )  # fmt: skip
    _option(parser, "replace", action="store_true", help="overwrite keys the target already has")


def _add_moving_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    reshard = _command(
        commands,
        "reshard",
        "move slots with their keys to one node",
        "  shoal reshard 127.0.0.1:7000 --from all --to 127.0.0.1:7002 --slots 1000 --yes\n"
        "  shoal reshard 127.0.0.1:7000 --to 127.0.0.1:7002 --ranges 0-99,200\n"
        "Slots that an interrupted run left open are continued; with the same --ranges, the rest is done.",
    )
    _seed(reshard)
    _option(reshard, "from", metavar="NODES", help="ids or addresses of sources, comma-separated, or all")
    _option(reshard, "to", metavar="NODE", help="id or address of the node that gets the slots")
    amount = reshard.add_mutually_exclusive_group()
    amount.add_argument("--slots", "--cluster-slots", type=slot_amount, help="how many slots to move")
    amount.add_argument("--ranges", type=ranges, default=(), help="which slots to move, such as 0-99,200")
    _option(reshard, "dry-run", action="store_true", help="show the moves without making them")
    _option(reshard, "yes", action="store_true", help="do not ask")
    rebalance = _command(
        commands,
        "rebalance",
        "give every primary its share of the slots",
        "  shoal rebalance 127.0.0.1:7000 --simulate\n"
        "  shoal rebalance 127.0.0.1:7000 --use-empty-primaries\n"
        "  shoal rebalance 127.0.0.1:7000 --weight 127.0.0.1:7001=2 127.0.0.1:7002=0",
    )
    _seed(rebalance)
    _option(
        rebalance,
        "weight",
        type=weight,
        action="extend",
        nargs="+",
        default=[],
        metavar="NODE=WEIGHT",
        help="share of a node, named by id or address; 0 empties it (default 1 for each)",
    )
    _option(
        rebalance,
        "use-empty-primaries",
        "use-empty-masters",
        action="store_true",
        help="also give slots to primaries that have none",
    )
    _option(
        rebalance, "threshold", type=percentage, default=2.0, metavar="PERCENT",
        help="do nothing while every node is this close to its share (default 2)",
    )  # fmt: skip
    rebalance.add_argument(
        "--by", choices=("slots", "keys", "bytes"), default="slots", help="what to even out (default slots)"
    )
    _option(rebalance, "simulate", "dry-run", action="store_true", help="show the moves without making them")
    _option(rebalance, "yes", action="store_true", help=argparse.SUPPRESS)
    for parser in (reshard, rebalance):
        _move_options(parser)


def _move_options(parser: argparse.ArgumentParser) -> None:
    _transfer_options(parser)
    parser.add_argument(
        "--key-by-key", action="store_true", help="use MIGRATE even if the nodes can move slots atomically"
    )


def _add_membership_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    create = _command(
        commands,
        "create",
        "create a cluster from empty nodes",
        "  shoal create 10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000 --yes\n"
        "  shoal create 7000 7001 7002 7003 7004 7005 --replicas 1       ports of this machine",
    )
    create.add_argument("addresses", action=SeedAction, nargs="+", metavar="HOST:PORT")
    _option(create, "replicas", type=natural, default=0, help="replicas of each primary (default 0)")
    _option(create, "yes", action="store_true", help="do not ask")
    create.add_argument(
        "--if-needed",
        action="store_true",
        help="if the cluster exists, reconnect nodes whose addresses changed and wait until it serves",
    )
    add = _command(
        commands,
        "add-node",
        "add an empty node to a cluster",
        "  shoal add-node 7006 --start            a new node in the cluster of shoal up\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000 --replica\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000 --primary-id 127.0.0.1:7001",
    )
    add.add_argument("new", action=NodeAction, metavar="NEW", help="address of the node that joins")
    _seed(add, alone=False)
    _option(
        add, "replica", "slave", action="store_true", help="replicate the primary with the fewest replicas"
    )
    _option(add, "primary-id", "master-id", "primaries-id", metavar="NODE", help="replicate this primary")
    add.add_argument("--start", action="store_true", help="first start it, as a node of a local cluster")
    add.add_argument(
        "--dir", dest="local_dir", type=path_name, metavar="DIR", help="the --dir of shoal up, if it had one"
    )
    _option(add, "yes", action="store_true", help=argparse.SUPPRESS)
    remove = _command(
        commands,
        "del-node",
        "move a node's slots to the other primaries, and remove it",
        "  shoal del-node 127.0.0.1:7000 127.0.0.1:7006\n  shoal del-node 127.0.0.1:7000 NODE_ID",
    )
    _seed(remove, alone=False)
    remove.add_argument("node", metavar="NODE", help="id or address of the node to remove")
    _option(remove, "dry-run", action="store_true", help="show the moves without making them")
    _option(remove, "yes", action="store_true", help="do not ask before moving slots")
    _move_options(remove)


def _add_data_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    timeout = _command(
        commands,
        "set-timeout",
        "set cluster-node-timeout on every node, and in its configuration file",
        "  shoal set-timeout 127.0.0.1:7000 10000",
    )
    _seed(timeout, alone=False)
    timeout.add_argument("milliseconds", type=positive, help="how long a node may be silent; at least 100")
    imported = _command(
        commands,
        "import",
        "move or copy the keys of a server outside the cluster into it",
        "  shoal import 127.0.0.1:7000 --from 127.0.0.1:6379             moves every key of database 0\n"
        "  shoal import 127.0.0.1:7000 --from 127.0.0.1:6379 --copy      leaves them there as well\n"
        "A key the cluster already has is reported and skipped, unless the values are equal or --replace\n"
        "is given. The server may be in use meanwhile: each key moves atomically.",
    )
    _seed(imported)
    _option(
        imported, "from", type=one_server, required=True, metavar="HOST:PORT", help="the server with the keys"
    )
    _option(imported, "from-user", help="user name for the source server")
    _option(imported, "from-pass", metavar="PASSWORD", help="password for the source server")
    _option(imported, "from-askpass", action="store_true", help="ask for that password on the terminal")
    _option(imported, "copy", action="store_true", help="keep the keys on the source server")
    _transfer_options(imported)
    backup = _command(
        commands,
        "backup",
        "save a snapshot of each primary, and the slot map, in a directory",
        "  shoal backup 127.0.0.1:7000 /var/backups/cluster\n"
        "Writes redis-node-HOST-PORT-ID.rdb for each primary, and nodes.json. shoal restore reads them.",
    )
    _seed(backup, alone=False)
    backup.add_argument("directory", type=path_name, help="output directory; created if missing")
    _option(backup, "replace", action="store_true", help="replace a backup that is in the directory")
    restore = _command(
        commands,
        "restore",
        "load a backup into a cluster",
        "  shoal restore 127.0.0.1:7000 /var/backups/cluster\n"
        "  shoal restore 127.0.0.1:7000 dump.rdb --dry-run\n"
        "The cluster may have any number of primaries. A key that it has with another value is reported and\n"
        "kept, unless --replace is given.",
    )
    _seed(restore, alone=False)
    restore.add_argument("directory", type=path_name, help="a backup, a folder of snapshots, or one snapshot")
    _option(
        restore, "dry-run", action="store_true", help="check the files and count the keys, change nothing"
    )
    _option(restore, "yes", action="store_true", help="do not ask before --replace overwrites keys")
    _transfer_options(restore)


def _add_file_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    rdb = _command(
        commands,
        "check-rdb",
        "validate and summarize a snapshot file; exit status 1 if it is damaged",
        "  shoal check-rdb /var/lib/shoal/dump.rdb",
    )
    rdb.add_argument("file", help="a snapshot of Redis, Valkey or Shoal")
    aof = _command(
        commands,
        "check-aof",
        "validate an append-only file; exit status 1 if it is damaged",
        "  shoal check-aof appendonlydir/appendonly.aof.manifest\n"
        "  shoal check-aof --fix appendonlydir/appendonly.aof.manifest",
    )
    aof.add_argument("file", help="the manifest, or one file by itself")
    aof.add_argument("--fix", action="store_true", help="truncate the last file after its last valid command")
    aof.add_argument("--yes", action="store_true", help="do not ask")


def _seed(parser: argparse.ArgumentParser, *, alone: bool = True) -> None:
    """Add the seed argument. It may be several words if it is the only positional argument (`alone`)."""
    help_text = "any node of the cluster, or several separated by commas; a port alone means this machine"
    help_text += "; default: the cluster that shoal up started"
    parser.add_argument(
        "seeds", nargs="*" if alone else None, action=SeedAction, metavar="HOST:PORT", help=help_text
    )
