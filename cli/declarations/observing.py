"""The commands that watch and explain a cluster or a standalone server."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from contextlib import suppress
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import apply_url, natural, port_or_zero
from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Command, Work, bind_options
from shoal.cli.declarations.shared_options import add_seed
from shoal.cli.network.addresses import Address, obvious_address, parse_seeds

if TYPE_CHECKING:
    from shoal.cli.network.client import Credentials


class Dashboard(Command):
    name = "dashboard"
    summary = "serve a live, read-only web page about a cluster or a standalone server"
    examples = "  shoal dashboard\n  shoal dashboard 10.0.0.1:7000 --port 9000"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("--host", default="127.0.0.1", help="address to listen on (default 127.0.0.1)")
        parser.add_argument(
            "--port", type=port_or_zero, default=8379, help="port of the page (default 8379; 0: a free port)"
        )
        parser.add_argument(
            "--allow-host",
            dest="names",
            action="append",
            default=[],
            metavar="NAME",
            help="another name that browsers may use",
        )
        parser.add_argument(
            "--title", default="", help="name to show on the page (default: the node's address)"
        )
        add_seed(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.dashboard import run_dashboard

        listen = Address(options.host, options.port)
        return bind_options(run_dashboard, options, options.seed, credentials, printer, listen=listen)


class Top(Command):
    name = "top"
    summary = "watch nodes, hot keys and events, or find what is large"
    examples = (
        "  shoal top\n"
        "  shoal top 10.0.0.1:7000 --json        one report\n"
        "  shoal top --sizes                     what takes the memory?"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--sizes", action="store_true", help="rank shards, slots, keys and prefixes by memory, and exit"
        )
        parser.add_argument(
            "--exact", action="store_true", help="like --sizes, but measure every key instead of a sample"
        )
        add_seed(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.top import run_sizes, run_top

        if options.sizes or options.exact:
            return bind_options(run_sizes, options, options.seed, credentials, printer)
        return bind_options(run_top, options, options.seed, credentials, printer)


class Events(Command):
    name = "events"
    summary = "list the failures, votes and slot moves of all nodes"
    examples = (
        "  shoal events --last 20\n  shoal events 10.0.0.1:7000 --follow --json        one event per line"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("-f", "--follow", action="store_true", help="keep printing new events")
        parser.add_argument(
            "-n", "--last", type=natural, default=100, metavar="N", help="how many past events (default 100)"
        )
        add_seed(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.events import run_events

        return bind_options(run_events, options, options.seed, credentials, printer)


def _address_in(subject: str) -> Address | None:
    return obvious_address(subject) or obvious_address(f"localhost:{subject}")


class Why(Command):
    name = "why"
    reads_database = True
    summary = "explain a cluster, node, slot, database or key; exit status 1 if it has a problem"
    examples = (
        "  shoal why                             all problems of what shoal up started\n"
        "  shoal why 7001                        why is this node down, or not replaced?\n"
        "  shoal why user:1000 10.0.0.1:7000     why is this key redirected or refused?\n"
        "  shoal why 7001 --as slot\n"
        "  shoal why db1                         where does this whole database live?\n"
        "  shoal why redis://HOST:6379/1         does this URL's database work?\n"
        "  shoal why cluster 10.0.0.1:7000       all problems of that cluster"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "subject",
            default="cluster",
            metavar="NODE|SLOT|dbN|KEY|cluster",
            help="a node can be named by its port, address or id; default: cluster",
        )
        add_seed(parser, alone=False)
        parser.set_defaults(plain_port=None)
        parser.add_argument(
            "--as",
            dest="kind",
            choices=("node", "slot", "database", "key"),
            help="what it is (default: the first that fits)",
        )

    def prepare(self, options: Namespace) -> None:
        from shoal.cli.local.target import apply_target_seeds
        from shoal.cli.seeds import default_seeds, local_owner, seeds_behind, seeds_for_subject

        if not options.seeds and options.kind is None and "://" in options.subject:
            with suppress(ValueError):  # a key such as https://example.org
                apply_url(url := parse_seeds(options.subject), options)
                options.seeds = url.addresses
                options.subject = None
        if not options.seeds and options.kind in (None, "node"):
            address = _address_in(options.subject)
            if address and local_owner(address):
                options.seeds = (address,)
                options.subject = None
            else:
                options.seeds = seeds_for_subject(options.subject)
        apply_target_seeds(options)
        options.seeds = options.seeds or default_seeds()
        if len(options.seeds) == 1 and (owner := local_owner(plain := options.seeds[0])):
            options.plain_port = plain.port
            options.seeds = seeds_behind(plain, owner)
            options.local_dir = owner.directory  # for its certificates

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.why import run_why

        if (
            options.subject
            and options.seed not in options.seeds
            and _address_in(options.subject) in options.seeds
        ):
            options.subject = None  # it names the plain port, which is no node
        return bind_options(
            run_why,
            options,
            options.seed,
            credentials,
            printer,
            text=options.subject,
            database=options.database or 0,
        )
