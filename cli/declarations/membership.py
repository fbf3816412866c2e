"""The commands that form a cluster, add and remove its nodes, and change their roles."""

from __future__ import annotations

import argparse
from argparse import ArgumentParser, Namespace
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import (
    NodeAction,
    SeedAction,
    apply_url,
    natural,
    path_name,
    positive,
    seconds,
)
from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Command, Work, bind_options
from shoal.cli.declarations.shared_options import (
    add_force,
    add_move_options,
    add_option,
    add_seed,
    add_unit_option,
    migrate_options,
)
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import parse_seeds

if TYPE_CHECKING:
    from shoal.cli.network.client import Credentials


class Create(Command):
    name = "create"
    summary = "create a cluster from empty nodes"
    examples = (
        "  shoal create 10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000 --yes\n"
        "  shoal create 7000 7001 7002 7003 7004 7005 --replicas 1       ports of this machine\n"
        "  shoal create 10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000 --single-shard"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("addresses", action=SeedAction, nargs="+", metavar="HOST:PORT")
        add_option(parser, "replicas", type=natural, default=0, help="replicas of each primary (default 0)")
        parser.add_argument(
            "--single-shard",
            action="store_true",
            help="one primary for plain clients; the others replicate it",
        )
        add_option(parser, "yes", action="store_true", help="do not ask")
        parser.add_argument(
            "--if-needed",
            action="store_true",
            help="wait for the nodes; if their cluster exists, reconnect it and wait until it serves",
        )

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.create import run_create

        if options.single_shard and options.replicas:
            raise CliError("--single-shard makes every other node with data a replica; leave out --replicas")
        return bind_options(run_create, options, options.addresses, credentials, printer)


class AddNode(Command):
    name = "add-node"
    summary = "add an empty node to a cluster"
    examples = (
        "  shoal add-node 7006 --start            a new node in the cluster of shoal up\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000 --replica\n"
        "  shoal add-node 127.0.0.1:7006 127.0.0.1:7000 --primary-id 127.0.0.1:7001"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("new", action=NodeAction, metavar="NEW", help="address of the node that joins")
        add_seed(parser, alone=False)
        add_option(
            parser,
            "replica",
            "slave",
            action="store_true",
            help="replicate the primary with the fewest replicas",
        )
        add_option(
            parser, "primary-id", "master-id", "primaries-id", metavar="NODE", help="replicate this primary"
        )
        parser.add_argument(
            "--start", action="store_true", help="first start it, as a node of a local cluster"
        )
        parser.add_argument(
            "--dir",
            dest="local_dir",
            type=path_name,
            metavar="DIR",
            help="the --dir of shoal up, if it had one",
        )
        parser.add_argument(
            "--own-settings", action="store_true", help="do not give it the cluster's users and directives"
        )
        add_force(parser, "add it even if users, directives or functions cannot be copied")
        add_option(parser, "yes", action="store_true", help=argparse.SUPPRESS)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.add_node import run_add_node
        from shoal.cli.local.current_run import refuse_inside_run
        from shoal.cli.local.selection import folder_of_node

        start_in = None
        if options.start:
            refuse_inside_run("add-node --start")
            start_in = Path(options.local_dir or folder_of_node(options.seed.port)).absolute()
        return bind_options(
            run_add_node, options, options.new, options.seed, credentials, printer, start_in=start_in
        )


class DelNode(Command):
    name = "del-node"
    summary = "move a node's slots to the other primaries, and remove it"
    examples = "  shoal del-node 127.0.0.1:7000 127.0.0.1:7006\n  shoal del-node 127.0.0.1:7000 NODE_ID"

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument("node", metavar="NODE", help="id or address of the node to remove")
        add_unit_option(parser, may_drain=True)
        add_option(parser, "dry-run", action="store_true", help="show the moves without making them")
        add_option(parser, "yes", action="store_true", help="do not ask before moving slots")
        add_force(parser, "remove it even if no other node has its data, or others must evict keys")
        add_move_options(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.del_node import run_del_node

        return bind_options(
            run_del_node,
            options,
            options.seed,
            credentials,
            printer,
            migrate_options(options),
            node_id=options.node,
            deletes_files=False,
        )


class Failover(Command):
    name = "failover"
    summary = "promote a replica, and wait until it serves"
    examples = (
        "  shoal failover 127.0.0.1:7003             this replica, or the best one of this primary\n"
        "  shoal failover 127.0.0.1:7000 NODE_ID\n"
        "  shoal failover 127.0.0.1:7003 --force     its primary is down"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument("node", metavar="NODE", help="id or address of the replica, or of its primary")
        mode = parser.add_mutually_exclusive_group()
        mode.add_argument("--force", action="store_true", help="do not wait for the primary; may lose writes")
        mode.add_argument(
            "--takeover", action="store_true", help="as --force, and without the votes of a majority"
        )
        parser.add_argument("--seconds", type=seconds, default=30, help="when to stop waiting (default 30)")
        parser.add_argument("--dry-run", action="store_true", help="show the replica, change nothing")
        add_option(parser, "yes", action="store_true", help=argparse.SUPPRESS)

    def prepare(self, options: Namespace) -> None:
        """Without a seed, find the cluster through the node itself."""
        from shoal.cli.local.target import target_seeds
        from shoal.cli.seeds import seeds_for_subject

        if options.seeds:
            return
        if ":" not in options.node:
            options.seeds = seeds_for_subject(options.node)
            return
        try:
            given = parse_seeds(options.node)
        except ValueError as problem:
            raise CliError(str(problem)) from None
        if len(given.addresses) > 1:
            raise CliError("give one node")
        apply_url(given, options)
        options.seeds = given.addresses
        if "://" not in options.node and (target := target_seeds()):
            options.seeds += target.addresses  # the node may be down, or its name may be internal
        options.node = str(given.addresses[0])

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.failover import run_failover
        from shoal.cli.topology.promotion import Mode

        mode = Mode.NORMAL
        if options.force:
            mode = Mode.FORCE
        elif options.takeover:
            mode = Mode.TAKEOVER
        return bind_options(
            run_failover, options, options.seed, credentials, printer, mode=mode, timeout=options.seconds
        )


class SetTimeout(Command):
    name = "set-timeout"
    summary = "set cluster-node-timeout on every node, and in its configuration file"
    examples = "  shoal set-timeout 127.0.0.1:7000 10000"

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument("milliseconds", type=positive, help="how long a node may be silent; at least 100")

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.set_timeout import run_set_timeout

        return bind_options(run_set_timeout, options, options.seed, credentials, printer)
