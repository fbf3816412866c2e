"""What a command declares, and the steps before it runs."""

from __future__ import annotations

import argparse
import inspect
from argparse import ArgumentParser, Namespace
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from shoal.cli.console.output import Printer
from shoal.cli.console.terminal import print_stderr
from shoal.cli.declarations.shared_options import add_login_options
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import exemption_from_faults, refuse_inside_run
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX

if TYPE_CHECKING:
    from shoal.cli.declarations.sides import Sides
    from shoal.cli.network.client import Credentials

Subparsers: TypeAlias = "argparse._SubParsersAction[ArgumentParser]"
Work = Callable[[], Awaitable[int | None]]


def add_command(commands: Subparsers, name: str, summary: str, examples: str) -> ArgumentParser:
    return commands.add_parser(
        name,
        help=summary,
        description=f"{summary[0].upper()}{summary[1:]}.",
        epilog=f"examples:\n{examples}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )


def bind_options(
    run: Callable[..., Awaitable[int | None]], options: Namespace, /, *arguments: object, **derived: object
) -> Work:
    """Bind all arguments of a command's function.

    Each keyword-only parameter gets the option with the same `dest`, unless `derived` has a value for it.
    """
    parameters = inspect.signature(run).parameters.values()
    names = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
    given = {name: getattr(options, name) for name in names if name not in derived}
    return partial(run, *arguments, **given, **derived)


class Declaration:
    """A command of `shoal`."""

    name: str

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        """Add the command's parser, and return it."""
        raise NotImplementedError

    def run(self, options: Namespace, printer: Printer) -> int | None:
        """Run the command. The printer derives the exit status, unless this returns another program's."""
        raise NotImplementedError


class Command(Declaration):
    """A command that takes --json and credentials, and runs under trio, as most do."""

    summary: str
    examples: str
    starts_nodes = False
    reads_database = False
    """Whether `bind` obeys or refuses `options.database`, the number in a URL. It must if it changes keys."""
    sides: Sides | None = None
    """Set if the command has a second server."""

    def add_options(self, parser: ArgumentParser) -> None:
        raise NotImplementedError

    def prepare(self, options: Namespace) -> None:
        """Complete the options that decide which cluster is meant."""

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        """Return the command's async function with all its arguments bound (see `bind_options`)."""
        raise NotImplementedError

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = add_command(commands, self.name, self.summary, self.examples)
        parser.add_argument("--json", action="store_true", help="print one JSON document instead of lines")
        parser.set_defaults(database=None)
        self.add_options(parser)
        add_login_options(parser)
        if self.sides:
            self.sides.add_options(parser)
        return parser

    def run(self, options: Namespace, printer: Printer) -> int | None:
        if self.starts_nodes and not CAN_RUN_NODES:
            raise CliError(NEEDS_POSIX)
        if self.starts_nodes:
            refuse_inside_run(self.name)
        import trio

        from shoal.cli.local.target import apply_target_seeds
        from shoal.cli.logins import choose_login, url_of
        from shoal.cli.network.client import CONNECT_TIMEOUT, Credentials
        from shoal.cli.seeds import choose_seed
        from shoal.cli.tls_choice import choose_tls
        from shoal.cli.topology.names import resolve_node_options

        self.prepare(options)
        if "seeds" in options:
            apply_target_seeds(options)
        if options.database and not self.reads_database:  # scripts end any URL in /0
            print_stderr(f"shoal {self.name} covers all databases, not only database {options.database}.")
        login = choose_login(options)
        credentials = Credentials(
            login.user,
            login.password,
            may_be_user=login.may_be_user,
            tls=choose_tls(options),
            on_connect=exemption_from_faults(),
            connect_timeout=url_of(options).parameters.connect_timeout or CONNECT_TIMEOUT,
        )
        if self.sides:
            credentials = self.sides.name_first(credentials)
        if "seeds" in options:
            options.seed = trio.run(choose_seed, options.seeds, credentials, strict_exception_groups=True)
            trio.run(resolve_node_options, options, credentials, strict_exception_groups=True)
        return trio.run(self.bind(options, credentials, printer), strict_exception_groups=True)
