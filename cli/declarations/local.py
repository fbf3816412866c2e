"""The commands for a cluster or a standalone server on this machine."""

from __future__ import annotations

import os
from argparse import SUPPRESS, ArgumentParser, Namespace
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import (
    NodeAction,
    SeedAction,
    natural,
    path_name,
    port,
    port_or_zero,
    positive,
    positive_seconds,
)
from shoal.cli.console.output import Printer, escape
from shoal.cli.console.terminal import print_stderr
from shoal.cli.declarations.command import Command, Subparsers, Work, bind_options
from shoal.cli.declarations.shared_options import (
    add_emulate_option,
    add_force,
    add_move_options,
    add_option,
    add_unit_option,
    migrate_options,
)
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import refuse_inside_run, run_folder
from shoal.cli.network.addresses import LOCAL_HOST, Address

if TYPE_CHECKING:
    from shoal.cli.local.inventory import LocalServer
    from shoal.cli.network.client import Credentials

_HEALTH_SECONDS = 180
_NEEDS_COMMAND = "For any other cluster, add a command such as: --command 'docker compose restart'"


class Up(Command):
    name = "up"
    starts_nodes = True
    summary = "start a cluster or a standalone server on this machine, or restart the one that ran before"
    examples = (
        "  shoal up                               3 primaries and 3 replicas on ports 7000-7005\n"
        "  shoal up --standalone                  a standalone server on port 6379, for any client\n"
        "  shoal up --plain                       a cluster that any client can use, on port 6379\n"
        "  shoal up --ensure                      for scripts: start whatever is not running\n"
        "  shoal up --primaries 5 --replicas 0 --port 7100\n"
        "  shoal up --detach && shoal status && shoal down\n"
        "  shoal up -a PASSWORD                   a new cluster with this password\n"
        "  shoal up --tls                         a new cluster with TLS and its own certificates\n"
        "  shoal up --durable                     a new cluster in which failovers lose no writes\n"
        "  shoal up --single-shard                3 nodes for Celery, rq, Django and other Sentinel clients\n"
        "  shoal up -- --maxmemory 100mb          extra directives for every node"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_option(parser, "primaries", type=positive, help="how many primaries (default 3)")
        add_option(parser, "replicas", type=natural, help="replicas of each primary (default 1)")
        parser.add_argument(
            "--durable", action="store_true", help="create the cluster in durable mode (default: 2 replicas)"
        )
        parser.add_argument(
            "--plain",
            action="store_true",
            help="add a URL for clients without cluster support, also to a stopped cluster",
        )
        parser.add_argument(
            "--plain-port",
            type=port_or_zero,
            metavar="PORT",
            help="plain port of the first node; implies --plain (default 6379; 0: free ports)",
        )
        parser.add_argument(
            "--single-shard", action="store_true", help="one primary for plain clients (default: 2 replicas)"
        )
        parser.add_argument(
            "--standalone", action="store_true", help="one server without cluster mode (default port: 6379)"
        )
        parser.add_argument("--host", help="address to listen on (default: last value, or 127.0.0.1)")
        parser.add_argument(
            "-d", "--detach", action="store_true", help="return when the cluster is ready, leave it running"
        )
        parser.add_argument(
            "--ensure", action="store_true", help="like --detach, but only start or resume nodes that need it"
        )
        parser.add_argument(
            "--server",
            help="server program (default: SHOAL_SERVER, or the shoal-server installed with shoal)",
        )
        parser.add_argument(
            "--node-timeout",
            type=positive,
            metavar="MS",
            help="milliseconds after which a silent node counts as failing (default: last value, or 5000)",
        )
        add_emulate_option(parser)
        parser.add_argument(
            "--forget-directives", action="store_true", help="drop the directives of earlier starts"
        )
        parser.add_argument(
            "directives",
            nargs="*",
            metavar="-- --DIRECTIVE VALUE",
            help="passed to every node, and remembered",
        )
        parser.add_argument(
            "--port",
            type=port_or_zero,
            help="port of the first node (default 7000; 0: free ports)",
        )
        _add_directory(parser)

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = super().add_to(commands)
        parser.set_defaults(password=None)  # so that `prepare` can tell -a from REDISCLI_AUTH
        return parser

    def prepare(self, options: Namespace) -> None:
        from shoal.cli.local.choice import UpRequest, choose_port
        from shoal.cli.local.failed_start import forget_failed_start
        from shoal.cli.local.state import default_directory

        if not options.dir:
            _start_at_target(options)
        options.plain = options.plain or options.plain_port is not None
        if options.plain_port is None and options.port == 0:
            options.plain_port = 0
        if options.emulate:
            options.directives = [*options.directives, "--emulate", options.emulate]
        _refuse_conflicts(options)
        options.has_exported_password = options.password is None and not options.askpass
        if options.has_exported_password:
            options.password = os.environ.get("REDISCLI_AUTH")
        given = {field.name: getattr(options, field.name) for field in fields(UpRequest)}
        options.request = UpRequest(**given)
        if options.port is None and not options.dir:
            options.dir = str(default_directory(options.request.default_port))
        if options.dir:
            forget_failed_start(Path(options.dir).absolute())
        options.port = choose_port(options.request, options.dir)
        if not options.dir:
            forget_failed_start(default_directory(options.port))
        options.dir = Path(options.dir).absolute() if options.dir else default_directory(options.port)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.up import run_up

        return bind_options(
            run_up,
            options,
            options.request,
            options.dir,
            options.port,
            credentials,
            printer,
            detach=options.detach or options.ensure,
        )


def _start_at_target(options: Namespace) -> None:
    """Take the default of --port or --dir from SHOAL_TARGET."""
    from shoal.cli.local.target import NEEDS_LOCAL_TARGET, TARGET, target_folder, target_port, target_seeds

    if options.port is None and target_seeds():
        raise CliError(NEEDS_LOCAL_TARGET, [f"To start the default server, first run: unset {TARGET}"])
    if target_port() is None:
        options.dir = target_folder()
    elif options.port is None:
        options.port = target_port()


def _refuse_conflicts(options: Namespace) -> None:
    from shoal.cli.local.directives import values_of
    from shoal.cli.tls_choice import has_certificate_options

    if has_certificate_options(options):
        raise CliError("shoal up creates its own certificates; give --tls and no other TLS option")
    if options.single_shard and options.primaries not in (None, 1):
        raise CliError("a single shard has one primary; leave out --primaries")
    if options.ensure and options.port == 0 and not options.dir:
        raise CliError("--port 0 would start new nodes each time; with --ensure, give a port or a --dir")
    if not options.standalone:
        return
    for name in ("primaries", "replicas", "durable", "single_shard", "plain", "node_timeout"):
        if getattr(options, name):
            raise CliError(f"--{name.replace('_', '-')} is for a cluster; leave it out with --standalone")
    values = values_of(options.directives)
    if values.get("cluster-enabled", "").lower() == "yes":
        raise CliError("a standalone server has no cluster mode; leave out --cluster-enabled")
    if "port" in values and not options.tls:
        raise CliError(f"give the port before the directives: shoal up --standalone --port {values['port']}")


class Down(Command):
    name = "down"
    summary = "stop a local cluster"
    examples = "  shoal down\n  shoal down --port 7100 --delete"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--delete", action="store_true", help="also delete its data, configuration and logs"
        )
        _add_port(parser)
        _add_directory(parser)

    def prepare(self, options: Namespace) -> None:
        from shoal.cli.local.selection import select_to_delete

        refuse_inside_run(self.name)
        if options.delete and options.database is not None:
            raise CliError(
                f"--delete erases all databases, not only database {options.database}; nothing was deleted",
                ["To empty one, use FLUSHDB. To erase the server, give its --dir from shoal ls."],
            )
        with _suggesting_compose(self.name, options.port):
            if options.delete:
                options.meant = select_to_delete(_given_directory(options), options.port)
            else:
                options.meant = _choose(options)
        options.dir = _require_host(options, options.meant).directory

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.down import run_down

        return bind_options(run_down, options, options.meant, printer)


class Ls(Command):
    name = "ls"
    summary = "list all local servers, with their ports, state and folders"
    examples = "  shoal ls\n  shoal ls --json"

    def add_options(self, parser: ArgumentParser) -> None:
        """Add nothing: `ls` has only the common options."""

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.ls import run_ls

        return bind_options(run_ls, options, printer)


class Status(Command):
    name = "status"
    summary = "show each node of a cluster; exit status 1 unless all serve"
    examples = (
        "  shoal status                           the local server, or that of SHOAL_TARGET\n"
        "  shoal status 10.0.0.1:7000 --json      any cluster, also of Redis or Valkey\n"
        "  shoal status --clients                 settings for redis-py, Celery and Django"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--clients", action="store_true", help="print the settings of clients for a local server"
        )
        parser.add_argument("--port", type=port, help="port of a node (default: what shoal ls marks)")
        parser.add_argument("--host", help="its host")
        # A list of addresses is rewritten to this option. Without it, there is no `options.seeds`.
        parser.add_argument("--nodes", dest="seeds", action=SeedAction, default=SUPPRESS, help=SUPPRESS)
        _add_directory(parser)

    def prepare(self, options: Namespace) -> None:
        from shoal.cli.local.other_servers import target_advice

        if "seeds" not in options and (seeds := _remote_seeds(options)) is not None:
            options.seeds = seeds
        if "seeds" not in options:
            with _adding_advice(partial(target_advice, options.port)):
                options.dir = _choose_directory(options)
        elif options.clients or options.dir:
            raise CliError("--clients and --dir are for a server of shoal up; give its port, or see shoal ls")

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.status import run_client_settings, run_remote_status, run_status

        if "seeds" in options:
            return bind_options(run_remote_status, options, options.seed, credentials, printer)
        run = run_client_settings if options.clients else run_status
        return bind_options(run, options, options.dir, credentials, printer)


def _remote_seeds(options: Namespace) -> tuple[Address, ...] | None:
    """Return the seeds of `shoal status`, or None if it means a local server. SHOAL_TARGET's are left out.

    The address of a local server names that one, even while it is stopped and another has its port.
    """
    from shoal.cli.local.other_servers import has_other_server
    from shoal.cli.local.selection import select
    from shoal.cli.local.target import target_seeds

    if options.dir or run_folder():
        return None
    if options.port is None:
        return () if options.host is None and target_seeds() else None
    hosts = {server.cluster.host for server in select(port=options.port).candidates}
    is_this_machine = options.host in (None, LOCAL_HOST, "localhost")
    if options.host in hosts or (is_this_machine and (hosts or not has_other_server(options.port))):
        return None
    return (Address(options.host or LOCAL_HOST, options.port),)


class Scale(Command):
    name = "scale"
    starts_nodes = True
    summary = "add or remove shards and replicas of a local cluster, and keep its data"
    examples = (
        "  shoal scale --primaries 4              add shards, and move slots to them\n"
        "  shoal scale --primaries 3              move the slots off the newest shard, and remove it\n"
        "  shoal scale --replicas 2"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_option(parser, "primaries", type=positive, help="how many primaries (default: as many as now)")
        add_option(
            parser, "replicas", type=natural, help="replicas of each primary (default: the last value)"
        )
        add_unit_option(parser, may_drain=True)
        add_option(parser, "dry-run", action="store_true", help="show the changes without making them")
        add_option(parser, "yes", action="store_true", help="do not ask before splitting a single shard")
        add_force(parser, "move the slots even if their target must evict keys")
        add_move_options(parser)
        _add_port(parser)
        _add_directory(parser)

    def prepare(self, options: Namespace) -> None:
        if options.primaries is None and options.replicas is None:
            raise CliError("give the new shape with --primaries or --replicas")
        options.dir = _choose_directory(options)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.scale import run_scale

        return bind_options(run_scale, options, options.dir, credentials, printer, migrate_options(options))


class Logs(Command):
    name = "logs"
    summary = "show the logs of local nodes, merged by time"
    examples = (
        "  shoal logs                             the last lines of all nodes\n"
        "  shoal logs 7001 -f                     one node, and wait for more\n"
        "  shoal logs 7100 --all -n 1000          all nodes of the cluster that has this one"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        _add_port(parser, "show only this node")
        parser.add_argument("--all", action="store_true", help="also show the other nodes of its cluster")
        parser.add_argument(
            "-n", "--lines", type=natural, default=100, metavar="N", help="how many lines (default 100)"
        )
        parser.add_argument("-f", "--follow", action="store_true", help="print new lines until Ctrl-C")
        _add_directory(parser)

    def prepare(self, options: Namespace) -> None:
        if options.follow and options.json:
            raise CliError("--json prints one document; leave out --follow")
        with _suggesting_compose(self.name, options.port):
            options.dir = _choose_directory(options)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.logs import run_logs

        node = None if options.all else options.port
        return bind_options(run_logs, options, options.dir, printer, port=node, count=options.lines)


class OnNode(Command):
    """A command for one local node, such as `shoal stop`."""

    reads_database = True

    def __init__(self, name: str, summary: str) -> None:
        self.name = name
        self.summary = summary
        self.examples = f"  shoal {name} 7001"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "node",
            action=NodeAction,
            metavar="NODE",
            help="port or address of the node, or the URL of a database for its primary",
        )
        parser.add_argument("--dir", type=path_name, help="the --dir of shoal up, if it had one")

    def prepare(self, options: Namespace) -> None:
        from shoal.cli.local.selection import folder_of_node

        with _suggesting_compose(self.name, options.node.port):
            options.dir = folder_of_node(options.node.port, _given_directory(options))

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.local_node import run_on_node

        return bind_options(run_on_node, options, self.name, options.dir, options.node, credentials, printer)


class Restart(OnNode):
    def __init__(self) -> None:
        super().__init__("restart", "restart one local node, or all nodes of any cluster in turn")
        self.examples = (
            "  shoal restart 7001                     a primary hands over, and gets its role back\n"
            "  shoal restart --all                    the nodes of shoal up, with this tool's version\n"
            "  shoal restart 7000 --all --command 'docker compose restart'\n"
            "  shoal restart 10.0.0.1:6379 --all --command 'ssh {host} systemctl restart shoal'"
        )

    def add_options(self, parser: ArgumentParser) -> None:
        add = parser.add_argument
        add(
            "seeds",
            nargs="*",
            action=SeedAction,
            metavar="NODE",
            help="port or address of the node, or the URL of a database for its primary; any for --all",
        )
        add("--all", action="store_true", help="restart all nodes, one at a time, and keep their roles")
        add(
            "--command",
            dest="restart_command",
            metavar="COMMAND",
            help="restarts one node that shoal up did not start; gets the node's name or address as its last "
            "argument, or in place of {name}, {address}, {host}, {port} or {id}",
        )
        add(
            "--seconds",
            type=positive_seconds,
            default=_HEALTH_SECONDS,
            help=f"how long a node may take to be healthy, besides loading (default {_HEALTH_SECONDS})",
        )
        add("--dry-run", action="store_true", help="show the order of the nodes, change nothing")
        add_force(parser, "also restart a primary that has neither a replica nor files, and lose its keys")
        add("--dir", type=path_name, help="the --dir of shoal up, if it had one")

    def prepare(self, options: Namespace) -> None:
        has_command = options.restart_command is not None
        if not options.all:
            if has_command or options.dry_run or options.force or options.seconds != _HEALTH_SECONDS:
                raise CliError("--command, --seconds, --dry-run and --force need --all")
            if len(options.seeds) != 1:
                raise CliError("give one node, or --all")
            (options.node,) = vars(options).pop("seeds")
            super().prepare(options)
        elif has_command and options.dir:
            raise CliError("--dir is for the nodes of shoal up, which need no --command")
        elif not has_command:
            seeds = vars(options).pop("seeds")
            options.host, options.port = (seeds[0].host, seeds[0].port) if seeds else (None, None)
            with _adding_advice(lambda: [_NEEDS_COMMAND]):
                options.dir = _choose_directory(options)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        if not options.all:
            return super().bind(options, credentials, printer)
        from shoal.cli.commands.restart import run_local_restart, run_restart_by_command

        if (command := options.restart_command) is None:
            return bind_options(run_local_restart, options, options.dir, credentials, printer)
        return bind_options(
            run_restart_by_command, options, options.seed, credentials, printer, command=command
        )


NODE_COMMANDS = (
    OnNode("stop", "shut down one node of a local cluster"),
    OnNode("kill", "crash one node of a local cluster, without saving"),
    OnNode("pause", "make one node of a local cluster hang"),
    OnNode("resume", "end the pause of a node"),
    Restart(),
)


def _add_port(parser: ArgumentParser, text: str = "port of a node (default: what shoal ls marks)") -> None:
    parser.add_argument("--port", type=port, help=text)
    parser.add_argument("--host", help="its host, which must be that of shoal up")


def _require_host(options: Namespace, server: LocalServer) -> LocalServer:
    """Return the server, or raise CliError if the user has named another host.

    The URL of another machine must not stop a local server that has the same port.
    """
    if options.host not in (None, server.cluster.host, LOCAL_HOST, "localhost"):
        raise CliError(f"{options.host} is not the host of {server.name}; see shoal ls")
    return server


def _add_directory(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--dir",
        type=path_name,
        help="where the nodes keep their data (default: SHOAL_TARGET, or ~/.local/state/shoal/PORT)",
    )


def _given_directory(options: Namespace) -> Path | None:
    return Path(options.dir).absolute() if options.dir else None


def _choose(options: Namespace) -> LocalServer:
    """Return the server that a command is for. Say which one that is, if it is not obvious."""
    from shoal.cli.local.selection import select_to_manage
    from shoal.cli.local.target import target_folder

    server, has_others = select_to_manage(_given_directory(options), options.port)
    if has_others and not (options.dir or options.port or target_folder()):
        print_stderr(escape(f"Using {server.name}. For the other local servers, see shoal ls."))
    return _require_host(options, server)


def _choose_directory(options: Namespace) -> Path:
    from shoal.cli.local.selection import folder_of

    return folder_of(_choose(options))


@contextmanager
def _adding_advice(advise: Callable[[], Sequence[str]]) -> Iterator[None]:
    """Put further lines below the text of an error in the block."""
    try:
        yield
    except CliError as failure:
        failure.details = [*advise(), *failure.details]
        raise


def _suggesting_compose(command: str, port: int | None) -> AbstractContextManager[None]:
    """Add Compose's command to the error of a block that selects a local server."""
    from shoal.cli.local.other_servers import container_advice

    return _adding_advice(partial(container_advice, command, port))
