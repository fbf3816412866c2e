"""The commands that ask every node."""

from __future__ import annotations

import argparse
from argparse import ArgumentParser, Namespace
from typing import TYPE_CHECKING

from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Command, Work, bind_options
from shoal.cli.declarations.shared_options import add_option, add_seed
from shoal.cli.errors import CliError

if TYPE_CHECKING:
    from shoal.cli.network.client import Credentials

_CALL_FLAGS = {
    "--cluster-only-masters": "only_primaries",
    "--cluster-only-primaries": "only_primaries",
    "--cluster-only-replicas": "only_replicas",
    "--cluster-only-slaves": "only_replicas",
}


class Check(Command):
    name = "check"
    summary = "check a cluster; exit status 1 if its slots are not in order"
    examples = (
        "  shoal check 127.0.0.1:7000             passes while a node is down, if others serve its slots\n"
        "  shoal check 127.0.0.1:7000 --strict    before and after each step of maintenance\n"
        "  shoal check 127.0.0.1:7000 --json"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        add_option(
            parser,
            "search-multiple-owners",
            action="store_true",
            help="look for slots claimed by several nodes",
        )
        parser.add_argument(
            "--strict",
            action="store_true",
            help="also exit with 1 if a node is down, a replica is not connected, or nodes differ in users, "
            "functions, persistence or eviction",
        )

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.check import run_check

        return bind_options(run_check, options, options.seed, credentials, printer)


class Info(Command):
    name = "info"
    summary = "show keys, slots and replicas of each primary, or the databases of a standalone server"
    examples = "  shoal info 127.0.0.1:7000"

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.info import run_info

        return bind_options(run_info, options, options.seed, credentials, printer)


class Call(Command):
    name = "call"
    reads_database = True
    summary = "send one command to every node, or to a standalone server and its replicas"
    examples = (
        "  shoal call 127.0.0.1:7000 DBSIZE\n"
        "  shoal call --only-primaries 127.0.0.1:7000 CONFIG SET maxmemory 1gb\n"
        "  shoal call redis://127.0.0.1:6379/5 FLUSHDB       in a whole database, it runs once"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_option(parser, "only-primaries", "only-masters", action="store_true", help="leave replicas out")
        add_option(parser, "only-replicas", "only-slaves", action="store_true", help="leave primaries out")
        add_seed(parser, alone=False)
        parser.add_argument(
            "argv", nargs=argparse.REMAINDER, metavar="COMMAND", help="the command and its arguments"
        )

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.call import run_call

        argv: list[str] = options.argv
        # redis-cli also accepts these flags after the command, and no command has such arguments.
        while argv and argv[-1] in _CALL_FLAGS:
            setattr(options, _CALL_FLAGS[argv.pop()], True)
        if not argv:
            raise CliError("no command to send; write it after the address: shoal call HOST:PORT DBSIZE")
        return bind_options(
            run_call, options, options.seed, credentials, printer, argv, database=options.database or 0
        )
