"""Parse the arguments, run the command, and report why it failed."""

from __future__ import annotations

import argparse
import io
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, suppress

from shoal.cli.arguments import build_parser
from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.console.output import Printer
from shoal.cli.console.passwords import PasswordFilter
from shoal.cli.console.terminal import discard_output, prepare_streams, print_stderr
from shoal.cli.declarations.command import Declaration
from shoal.cli.errors import CliError, ConnectionLostError, OutputError
from shoal.cli.shell.options import cluster_command, split_arguments

_OF_REDIS_CLI = frozenset({
    "add-node", "backup", "call", "check", "cli", "create", "del-node", "fix", "import", "info", "rebalance",
    "reshard", "set-timeout",
})  # fmt: skip
"""The commands that redis-cli has too. Only these keep its words in a pipe."""


def run(arguments: Sequence[str]) -> int:
    """Run one command and return its exit status."""
    prepare_streams()
    only = arguments[0] if arguments and "--cluster" not in arguments else None
    passwords = PasswordFilter([*arguments, os.environ.get("SHOAL_TARGET", "")])
    with _filtered_usage_errors(passwords):
        options = parse_arguments(build_parser(only), arguments)
    declaration: Declaration = options.declaration
    as_redis_cli = arguments[0] == "cli"  # with --cluster
    printer = Printer(as_json=getattr(options, "json", False), as_redis_cli=as_redis_cli, passwords=passwords)
    printer.mimics_redis_cli &= declaration.name in _OF_REDIS_CLI
    try:
        return declaration.run(options, printer) or printer.exit_status
    except (CliError, OSError, BaseExceptionGroup) as problem:
        cause = _find_cause(problem)
        if isinstance(cause, ConnectionLostError) and getattr(options, "seeds", None):
            from shoal.cli.seeds import advice_for_lost

            cause.details = [*cause.details, *advice_for_lost(options.seeds)]
        return _report(printer, cause)


@contextmanager
def _filtered_usage_errors(passwords: PasswordFilter) -> Iterator[None]:
    """Hide passwords in what the parsers print on standard error. They quote any word that they refuse."""
    printed = io.StringIO()
    try:
        with redirect_stderr(printed):
            yield
    finally:
        usage, separator, message = printed.getvalue().partition(": error: ")
        print_stderr(usage + separator + passwords.hide_in_usage_error(message), end="")


def parse_arguments(parser: SubcommandParser, arguments: Sequence[str]) -> argparse.Namespace:
    if not arguments or arguments[0] != "cli":
        return parser.parse(arguments)
    flags, command = split_arguments(parser.find("cli"), arguments[1:])
    if "--cluster" in flags:
        options = parser.parse(cluster_command([*flags, *command]), as_redis_cli=True)
        options.as_redis_cli = True
        return options
    options = parser.parse(["cli", *flags], as_redis_cli=True)
    options.argv = command
    return options


def _find_cause(problem: BaseException) -> BaseException:
    """Pick the exception to report from a group: a bug, else an interrupt, else the first error."""
    if not isinstance(problem, BaseExceptionGroup):
        return problem
    expected, unexpected = problem.split((KeyboardInterrupt, CliError, OSError))
    if unexpected is not None:
        return unexpected
    cause: BaseException | None = problem.subgroup(KeyboardInterrupt) or expected
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    return cause or problem


def _report(printer: Printer, cause: BaseException) -> int:
    """Print why the command ended and return the exit status. A bug or an interrupt is raised again."""
    if isinstance(cause, OSError):
        # Commands report the OS errors that they expect. This covers the rest, such as too many open files.
        cause = CliError(f"{cause.strerror or cause}{f': {cause.filename}' if cause.filename else ''}")
    if isinstance(cause, OutputError):
        discard_output()
    if not isinstance(cause, CliError):
        raise cause
    with suppress(OutputError):
        if not (isinstance(cause, OutputError) and cause.is_broken_pipe):
            printer.failure(cause)
    return 1
