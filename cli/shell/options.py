"""The command line of `shoal cli`. The options are named as in redis-cli."""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from shoal import __version__
from shoal.cli.console.address_spellings import ADDRESS
from shoal.cli.console.argument_values import SeedAction, natural, port, positive, seconds

_EXAMPLES = """examples:
  shoal cli                              a prompt for the server of shoal up; if it has made none, port 6379
  shoal cli -n 1 DBSIZE                  the application's database, after shoal up --plain
  shoal cli -p 6380 SET greeting hello
  shoal cli -u redis://:PASSWORD@HOST:6379/1 --scan --pattern 'user:*'
Without an address, it means the whole cluster of SHOAL_TARGET or shoal up: --pipe routes by slot, and
KEYS, SCAN, DBSIZE, FLUSHALL and MONITOR go to all primaries."""
_MISSING = {
    **dict.fromkeys(("--rdb", "--functions-rdb"), "shoal backup"),
    **dict.fromkeys(("--hotkeys", "--latency", "--latency-history", "--latency-dist"), "shoal top"),
    **dict.fromkeys(("--keystats", "--keystats-samples", "--memkeys-samples"), "--memkeys"),
    **dict.fromkeys(("--csv", "--json", "--quoted-json", "-d", "-D"), "--raw"),
    **dict.fromkeys(("--ldb", "--ldb-sync-mode", "--lru-test", "--intrinsic-latency", "--replica"), ""),
    **dict.fromkeys(("--quoted-input", "--quoted-pattern", "--show-pushes", "--pipe-timeout", "-X"), ""),
}
"""Options of redis-cli that are refused by name, with what comes closest."""


class _Refuse(argparse.Action):
    def __call__(
        self, parser: argparse.ArgumentParser, namespace: object, values: object, name: str | None = None
    ) -> None:
        closest = _MISSING[name or ""]
        parser.error(f"redis-cli's {name} is not supported{f'; try {closest}' if closest else ''}")


def add_shell_command(
    commands: argparse._SubParsersAction[argparse.ArgumentParser],
) -> argparse.ArgumentParser:
    parser = commands.add_parser(
        "cli",
        help="send commands to a server, as redis-cli does",
        description="Send commands to a server, as redis-cli does.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        add_help=False,
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--help", action="help", help="show this help")
    add("-v", "--version", action="version", version=f"shoal {__version__}")
    add("-h", "--host", dest="host", help="host of the server (default 127.0.0.1)")
    add("-p", "--port", dest="port", type=port, help="port of the server (default 6379)")
    add("-s", dest="socket", help="path of a Unix socket")
    add("-u", dest="seeds", action=SeedAction, metavar="URL", help="URLs or addresses, separated by commas")
    add("--no-auth-warning", action="store_true", help=argparse.SUPPRESS)
    add("--as-redis-cli", action="store_true", help=argparse.SUPPRESS)  # for the image's redis-cli
    add("-n", dest="database", type=natural, help="number of the database")
    add("-t", dest="timeout", type=seconds, help="seconds to wait for a connection")
    add("-2", dest="resp3", action="store_false", default=False, help="use RESP2 (the default)")
    add("-3", dest="resp3", action="store_true", help="use RESP3")
    add("-c", dest="follow", action="store_true", help="follow MOVED and ASK redirects")
    add("-e", dest="fail_on_error", action="store_true", help="exit with status 1 after an error reply")
    add("-x", dest="read_last", action="store_true", help="read the last argument from standard input")
    add("-r", dest="repeat", type=int, default=1, help="how often to run the command; -1 means forever")
    add("-i", dest="interval", type=seconds, default=0.0, help="seconds between repetitions")
    add("--raw", action=argparse.BooleanOptionalAction, help="print bare values (the default in a pipe)")
    add("--scan", action="store_true", help="list the keys")
    add("--bigkeys", action="store_true", help="find the keys with the most elements")
    add("--memkeys", action="store_true", help="find the keys that use the most memory")
    add("--stat", action="store_true", help="print keys, memory, clients and requests every second")
    add("--pattern", default="*", help="which keys --scan, --bigkeys and --memkeys look at")
    add("--count", type=positive, default=1000, help="the COUNT of each SCAN")
    add("--eval", metavar="FILE", help="run a Lua script; the command is then KEY... , ARG...")
    add("--pipe", action="store_true", help="send the commands on standard input, and count the replies")
    add("--cluster", metavar="COMMAND", help="run another command of shoal, such as create or check")
    add(*_MISSING, action=_Refuse, nargs=0, dest="missing", help=argparse.SUPPRESS)
    add("argv", nargs="*", metavar="COMMAND", help="the command; without one, read commands line by line")
    return parser


def split_arguments(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Separate the options from the command, because argparse takes values such as -1 for options.

    An address before the command counts as `-u`.
    """
    with_value = {name for action in parser._actions if action.nargs != 0 for name in action.option_strings}
    options: list[str] = []
    rest = list(arguments)
    while rest and (rest[0].startswith("-") or _is_address(rest[0], options)):
        name = rest.pop(0)
        if not name.startswith("-"):
            options += ["-u", name]
        elif name not in with_value or not rest:
            options.append(name)
        elif (value := rest.pop(0)).startswith("-"):
            options.append(f"{name}={value}")
        else:
            options += [name, value]
    return options, rest


def _is_address(word: str, options: Sequence[str]) -> bool:
    """Whether an argument is the server's address. After `--eval` or `--cluster`, none is."""
    names = {option.partition("=")[0] for option in options}
    return ADDRESS.fullmatch(word) is not None and not names & {"--eval", "--cluster"}


def cluster_command(arguments: Sequence[str]) -> list[str]:
    """Turn `--cluster COMMAND` into that command. redis-cli ignores the same options there."""
    kept: list[str] = []
    words = iter(arguments)
    for word in words:
        if word == "--cluster":
            kept.insert(0, next(words, "help"))
        elif word in ("-h", "-p"):
            next(words, None)
        elif word not in ("-c", "--no-auth-warning", "--as-redis-cli"):
            kept.append(word)
    return kept
