"""`shoal run`, and the commands that talk to its supervisor. Tests call them often, so none loads trio."""

from __future__ import annotations

import time
from argparse import REMAINDER, SUPPRESS, ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable
from functools import partial
from typing import Any

from shoal.cli.console.argument_values import (
    SeedAction,
    natural,
    path_name,
    port_or_zero,
    positive,
    positive_seconds,
    seconds,
)
from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.declarations.command import Declaration, Subparsers, add_command
from shoal.cli.declarations.shared_options import add_emulate_option, add_login_options, add_option
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import ENDED, VARIABLE, run_folder
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX

_OF_CLUSTERS = ("single_shard", "endpoint", "plain", "durable", "primaries", "replicas", "node_timeout")
_OF_ALL_SERVERS = ("port", "tls", "password", "snapshot", "config", "env")
_OF_EXPLORING = ("explore", "faults", "max_faults", "hang_timeout", "budget")
_OF_CHECKS = (*_OF_EXPLORING, "inject", "check_cluster", "baseline", "accept")
_DONE = {"stop": "Stopped", "kill": "Killed", "pause": "Paused", "resume": "Resumed", "restart": "Restarted"}
_FAULTS = (
    "error", "delay", "close", "lost-reply", "timeout",
    "noscript", "expire", "drop-subscribers", "readonly", "lost-write", "data-loss",
)  # fmt: skip
_POLL_SECONDS = 0.05


class Run(Declaration):
    name = "run"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = add_command(
            commands,
            self.name,
            "run a command with a throwaway server, whose address is in REDIS_URL",
            "  shoal run -- npm test\n"
            "  shoal run --faults all --baseline .shoal-baseline -- npm test\n"
            "  shoal run --single-shard -- go test ./...\n"
            "  shoal run --env REDIS_HOST=host --env REDIS_PORT=port -- npm test\n"
            "  shoal run --tls --env NODE_EXTRA_CA_CERTS=cacert -- npm test\n"
            "  shoal run --snapshot seed.rdb --config 'maxmemory 10mb' -- bash",
        )
        parser.usage = "%(prog)s [OPTION ...] -- COMMAND [ARGUMENT ...]"
        kind = parser.add_mutually_exclusive_group().add_argument
        add = parser.add_argument
        kind("--standalone", action="store_true", help="one server without cluster mode (the default)")
        kind("--single-shard", action="store_true", help="one primary with replicas, for any client")
        kind("--cluster", action="store_true", help="a cluster, for cluster clients")
        add("--plain", action="store_true", help="a cluster that any client can use")
        add(
            "--endpoint",
            choices=("proxy", "primary"),
            help="the URL of --single-shard: primary shows failovers (default), proxy hides them",
        )
        add("--durable", action="store_true", help="durable mode, in which failovers lose no writes")
        add("--primaries", type=positive, metavar="N", help="how many primaries (default 3)")
        add(
            "--replicas", type=natural, metavar="N", help="replicas of each primary (default: as in shoal up)"
        )
        add("--node-timeout", type=positive, metavar="MS", help="when a silent node fails (default 2000)")
        add("--port", type=port_or_zero, default=0, help="the port in REDIS_URL (default: a free one)")
        add("--tls", action="store_true", help="use TLS, with a new CA whose path is in SHOAL_CACERT")
        add(
            "--env",
            type=_variable,
            action="append",
            default=[],
            metavar="NAME=FIELD",
            help="also set this variable to the url, host, port, nodes, sentinel or cacert",
        )
        add_emulate_option(parser)
        add("-a", "--password", help="password of the server (default: none)")
        add("--snapshot", type=path_name, metavar="PATH", help="RDB file or backup to start from")
        add("--config", action="append", default=[], metavar="'NAME VALUE'", help="directive for every node")
        add("--explore", action="store_true", help="run the command again for each write, and lose its reply")
        add("--faults", metavar="LIST", help="explore these kinds of fault, such as noscript,expire or all")
        add("--max-faults", type=positive, metavar="N", help="explore up to N of each kind (default 20)")
        add("--hang-timeout", type=positive_seconds, metavar="SECONDS", help="stop a rerun after this time")
        add("--budget", type=positive_seconds, metavar="SECONDS", help="start no fault after this time")
        add("--inject", metavar="ID", help="repeat one run from the report of --explore")
        add("--check-cluster", action="store_true", help="list the commands that a cluster would refuse")
        add("--baseline", type=path_name, metavar="FILE", help="accepted findings; any other fails the run")
        add("--accept", action="store_true", help="add the new findings to the baseline")
        add("argv", nargs=REMAINDER, metavar="COMMAND", help="the program to run, with its arguments")
        self._parser = parser
        return parser

    def run(self, options: Namespace, printer: Printer) -> int:
        command = options.argv[1:] if options.argv[:1] == ["--"] else options.argv
        if not command or command[0].startswith("-"):
            self._parser.error("give a command after --, and any directive with --config")
        request = {name: getattr(options, name) for name in (*_OF_CLUSTERS, *_OF_ALL_SERVERS)}
        given = [name for name in _OF_CLUSTERS if request[name] is not self._parser.get_default(name)]
        if options.standalone and given:
            raise CliError(f"--{given[0].replace('_', '-')} is for a cluster; leave it out with --standalone")
        if options.single_shard and options.primaries not in (None, 1):
            raise CliError("a single shard has one primary; leave out --primaries")
        if options.endpoint and (options.plain or not options.single_shard):
            raise CliError("--endpoint needs --single-shard, without --plain")
        if options.check_cluster and (given or options.cluster):
            raise CliError("--check-cluster needs a standalone server")
        if not CAN_RUN_NODES:
            raise CliError(NEEDS_POSIX)
        from shoal.cli.throwaway.runner import Command, run_with_server

        request["standalone"] = not (given or options.cluster)
        run: Callable[[Command], int] = Command.run
        if any(getattr(options, name) is not self._parser.get_default(name) for name in _OF_CHECKS):
            from shoal.cli.throwaway.checks import Checks

            run = Checks(options).run
        if options.emulate:
            request["config"] = [*options.config, f"emulate {options.emulate}"]
        if any(line.lower().split()[:1] == ["emulate"] for line in request["config"]):
            from shoal.cli.throwaway.emulation import run_and_report

            run = partial(run_and_report, run)
        return run_with_server(request, command, run)


class _InsideRun(Declaration):
    summary: str
    examples = ""

    def add_options(self, parser: ArgumentParser) -> None:
        """Add the options besides --json."""

    def perform(self, options: Namespace, printer: Printer) -> dict[str, Json] | None:
        """Run the command, and return the fields for --json."""
        raise NotImplementedError

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = add_command(commands, self.name, self.summary, self.examples or f"  shoal {self.name}")
        parser.add_argument("--json", action="store_true", help="print one JSON document instead of lines")
        self.add_options(parser)
        return parser

    def run(self, options: Namespace, printer: Printer) -> int:
        printer.document(self.perform(options, printer) or {})
        return 0


class Fault(_InsideRun):
    name = "fault"
    summary = "make commands fail; the run fails if none does"
    examples = (
        "  shoal fault lost-reply INCRBY          it runs, and then its connection closes\n"
        "  shoal fault close --key 'cart:*'       the connection closes before it runs\n"
        "  shoal fault delay GET --seconds 2\n"
        "  shoal fault error SET --count all --error 'OOM no memory'\n"
        "  shoal fault clear                      end all of these faults"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add = parser.add_argument
        add("kind", choices=(*_FAULTS, "clear"), help="what happens")
        # With nargs="?", argparse would skip it if an option comes first.
        add("name", metavar="COMMAND", help="such as SET or 'CONFIG GET' (default: any)").required = False
        parser.usage = "%(prog)s KIND [COMMAND] [OPTION ...]"
        add("--key", metavar="PATTERN", help="only commands with such a key")
        add("--count", type=_count, default=1, metavar="N", help="how many commands fail, or all (default 1)")
        add("--skip", type=natural, default=0, metavar="N", help="how many pass first")
        add("--error", metavar="TEXT", help="the reply of an error, beginning with its code")
        add("--seconds", type=seconds, help="the length of a delay")

    def perform(self, options: Namespace, printer: Printer) -> None:
        if options.kind != "clear":
            names = ("kind", "key", "count", "skip", "error", "seconds")
            _ask("fault", command=options.name, **{name: getattr(options, name) for name in names})
        elif options.name or options.key:
            raise CliError("shoal fault clear ends all faults on commands; leave out the rest")
        else:
            _ask("clear_faults")


class Record(_InsideRun):
    name = "record"
    summary = "list the commands that clients send"
    examples = "  shoal record start\n  shoal record stop --json"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("step", choices=("start", "stop"), help="stop prints the commands since start")

    def perform(self, options: Namespace, printer: Printer) -> dict[str, Json] | None:
        import shlex

        if (commands := _ask(f"{options.step}_recording")) is None:
            return None
        for words in commands:
            printer.line(shlex.join(words))
        return {"commands": commands}


class Clock(_InsideRun):
    name = "clock"
    summary = "move or set the server's clock"
    examples = "  shoal clock advance 3600\n  shoal clock set 2030-01-01T00:00Z --stopped"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("step", choices=("advance", "set"), help="move it forward, or set it")
        parser.add_argument("time", metavar="TIME", help="seconds; for set, a Unix time or an ISO 8601 date")
        parser.add_argument("--stopped", action="store_true", help="with set: only advance moves it then")

    def perform(self, options: Namespace, printer: Printer) -> None:
        from datetime import datetime

        text = options.time
        sets = options.step == "set"
        if options.stopped and not sets:
            raise CliError("--stopped is for shoal clock set")
        is_date = sets and not text.replace(".", "", 1).isdecimal()
        try:
            value = datetime.fromisoformat(text).timestamp() if is_date else float(text)
        except ValueError:
            wanted = "a Unix time or a date such as 2030-01-01T00:00Z" if sets else "a number of seconds"
            raise CliError(f"{text!r} is not {wanted}") from None
        if sets:
            _ask("set_time", when=value, stopped=options.stopped)
        else:
            _ask("advance", seconds=value)


class Wait(_InsideRun):
    name = "wait"
    summary = "wait until all slots are served again, as after a failover"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("--seconds", type=seconds, default=60, help="when to give up (default 60)")

    def perform(self, options: Namespace, printer: Printer) -> None:
        deadline = time.monotonic() + options.seconds
        while problem := _ask("find_problem"):
            if time.monotonic() >= deadline:
                raise CliError(f"the server is not ok after {options.seconds:g} seconds: {problem}")
            time.sleep(_POLL_SECONDS)


class _Bare(_InsideRun):
    def __init__(self, name: str, summary: str) -> None:
        self.name = name
        self.summary = summary

    def perform(self, options: Namespace, printer: Printer) -> None:
        _ask(self.name)


class Partition(_InsideRun):
    name = "partition"
    summary = "cut nodes off from the others; clients still reach both sides"
    examples = "  shoal partition\n  shoal partition --primary-of cart:7\n  shoal partition 40001 40002"

    def add_options(self, parser: ArgumentParser) -> None:
        _add_target(parser)

    def perform(self, options: Namespace, printer: Printer) -> dict[str, Json]:
        addresses = _ask("partition", **_target(options))
        printer.ok(f"Cut off {', '.join(addresses)}.")
        return {"addresses": addresses}


class OnNode(_InsideRun):
    """Takes the place of `local.OnNode` inside a run."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.summary = f"{name} one node of this run"

    def add_options(self, parser: ArgumentParser) -> None:
        _add_target(parser)

    def perform(self, options: Namespace, printer: Printer) -> dict[str, Json]:
        if len(options.nodes) > 1:
            raise CliError("give one node")
        node: dict[str, Json] = _ask("on_node", verb=self.name, **_target(options))
        printer.ok(f"{_DONE[self.name]} node {node['address']}.")
        return node


class Scale(_InsideRun):
    """Takes the place of `local.Scale` inside a run."""

    name = "scale"
    summary = "add or remove shards of this run's cluster, and keep its data"
    examples = "  shoal scale --primaries 4"

    def add_options(self, parser: ArgumentParser) -> None:
        add_option(
            parser, "primaries", type=positive, required=True, help="how many; the newest shards go first"
        )
        add_option(parser, "yes", action="store_true", help=SUPPRESS)  # a script for `shoal up` may give it
        parser.set_defaults(database=None)
        add_login_options(parser)

    def perform(self, options: Namespace, printer: Printer) -> dict[str, Json]:
        addresses = _ask("scale", primaries=options.primaries)
        printer.ok(f"The cluster has {count(options.primaries, 'shard')}.")
        return {"primaries": options.primaries, "addresses": addresses}


INSIDE_RUN = (
    *(Fault(), Record(), Clock(), Partition()),
    *(_Bare("heal", "end all partitions"), Wait()),
    _Bare("reset", "delete all keys or return to the snapshot, and undo all faults"),
)


def _add_target(parser: ArgumentParser) -> None:
    text = "port or address (default: the primary behind REDIS_URL, or the node to bring back)"
    parser.add_argument("nodes", nargs="*", action=SeedAction, metavar="NODE", help=text)
    parser.add_argument("--primary-of", metavar="KEY", help="in place of NODE: the primary that has this key")
    parser.set_defaults(database=None)
    add_login_options(parser)  # unused, but a URL or a script for `shoal up` may give them


def _target(options: Namespace) -> dict[str, object]:
    if options.nodes and options.primary_of is not None:
        raise CliError("give either a node or --primary-of")
    addresses = [(node.host, node.port) for node in options.nodes]
    return {"addresses": addresses, "key": options.primary_of, "database": options.database}


def _variable(text: str) -> tuple[str, str]:
    """Parse NAME=FIELD. As with pytest's --shoal-env, a name alone gets the URL."""
    name, has_field, field = text.partition("=")
    if not name:
        raise ArgumentTypeError("give NAME=FIELD, as in REDIS_PORT=port")
    if name == VARIABLE:
        raise ArgumentTypeError(f"shoal run sets {VARIABLE} itself")
    return name, field if has_field else "url"


def _count(text: str) -> int | None:
    try:
        return None if text == "all" else positive(text)
    except ArgumentTypeError as problem:
        raise ArgumentTypeError(f"{problem}, or all") from None


def _ask(action: str, **arguments: object) -> Any:
    """Have the run's supervisor call a method of its `Actions`, and return the result. Raises CliError."""
    from shoal.cli.supervisor import control_socket

    folder = run_folder()
    if folder is None:
        raise CliError("this command works only inside shoal run, as in: shoal run -- npm test")
    return control_socket.call(folder, action, arguments, if_gone=ENDED)
