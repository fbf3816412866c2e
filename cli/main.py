"""The entry point of `shoal`: parse the arguments, run the command and return an exit status.

The status is 0 for success, 1 for a reported problem, 2 for a usage error and 130 for an interrupt.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cli.arguments import build_parser
from shoal.cli.errors import CliError, OutputError
from shoal.cli.output import Printer
from shoal.cli.terminal import ask_password, discard_output, prepare_streams, tell

if TYPE_CHECKING:
    from shoal.cli.client import Credentials

INTERRUPTED = 130
_CALL_FLAGS = {
    "--cluster-only-masters": "only_primaries",
    "--cluster-only-primaries": "only_primaries",
    "--cluster-only-replicas": "only_replicas",
    "--cluster-only-slaves": "only_replicas",
}

Work = Callable[[], Awaitable[int]]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status."""
    prepare_streams()
    parser = build_parser()
    options = parser.parse(arguments)
    if options.command == "version":
        parser.parse(["--version"])
    if options.command == "help":
        (parser.find(options.topic) if options.topic else parser).print_help()
        return 0
    printer = Printer(as_json=options.json)
    try:
        return _run(options, printer)
    except (KeyboardInterrupt, CliError, OSError, BaseExceptionGroup) as problem:
        return _report(printer, _find_cause(problem))


def _run(options: argparse.Namespace, printer: Printer) -> int:
    # Imported late, so that --help and --version are fast.
    import trio

    from shoal.cli.client import Credentials
    from shoal.cli.seeds import choose_seed

    password = ask_password("") if options.askpass else options.password
    credentials = Credentials(options.user, password)
    if "seeds" in options:
        options.seed = trio.run(choose_seed, options.seeds, credentials, strict_exception_groups=True)
    return trio.run(_choose(options, credentials, printer), strict_exception_groups=True)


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
    """Print why the command ended and return the exit status. Unexpected exceptions are raised again."""
    if isinstance(cause, KeyboardInterrupt):
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C has nothing left to stop
        tell("Interrupted.")
        return INTERRUPTED
    if isinstance(cause, OSError):
        # Commands report the OS errors that they expect. This covers the rest, such as too many open files.
        cause = CliError(f"{cause.strerror or cause}{f': {cause.filename}' if cause.filename else ''}")
    if isinstance(cause, OutputError):
        discard_output()
    if not isinstance(cause, CliError):
        raise cause
    with suppress(OutputError):
        if not (isinstance(cause, OutputError) and cause.is_broken_pipe):
            _report_failure(printer, cause)
    return 1


def _report_failure(printer: Printer, failure: CliError) -> None:
    """Print the failure on standard error, and as a document in JSON mode."""
    stderr = Printer(out=sys.stderr)
    stderr.error(str(failure))
    for line in failure.details:
        stderr.line(f"   {line}")
    if printer.as_json:
        printer.error(str(failure))
        printer.document({})


def _choose(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    """The coroutine function of the command, with its arguments."""
    command: str = options.command
    if command in {"up", "down", "status"}:
        return _choose_local(options, credentials, printer)
    if command in {"reshard", "rebalance"}:
        return _choose_moving(options, credentials, printer)
    if command in {"check", "info", "call"}:
        return _choose_inspecting(options, credentials, printer)
    if command in {"check-rdb", "check-aof"}:
        return _choose_file_check(options, printer)
    if command == "fix":
        return _choose_fix(options, credentials, printer)
    if command in {"import", "backup", "set-timeout"}:
        return _choose_data(options, credentials, printer)
    from shoal.cli.commands import membership

    if command == "create":
        return partial(
            membership.run_create,
            options.addresses,
            credentials,
            printer,
            replicas=options.replicas,
            yes=options.yes,
            if_needed=options.if_needed,
        )
    if command == "add-node":
        return partial(
            membership.run_add_node,
            options.new,
            options.seed,
            credentials,
            printer,
            replica=options.replica,
            primary_id=options.primary_id,
        )
    return partial(membership.run_del_node, options.seed, credentials, printer, node_id=options.node)


def _choose_local(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.local import status, up
    from shoal.cli.local.nodes import ServerCommand
    from shoal.cli.local.settings import first_settings, refuse_lone_password
    from shoal.cli.local.state import default_directory

    directory = Path(options.dir).absolute() if options.dir else default_directory(options.port)
    if options.command == "down":
        return partial(status.run_down, directory, printer)
    if options.command == "status":
        return partial(status.run_status, directory, credentials, printer)
    cluster = up.choose_cluster(directory, options.host, options.port, options.primaries, options.replicas)
    refuse_lone_password(options.directives, credentials)
    settings = first_settings(
        credentials, node_timeout_ms=options.node_timeout, with_password=not cluster.formed
    )
    directives = [*options.directives]
    if options.node_timeout is not None:
        directives = ["--cluster-node-timeout", str(options.node_timeout), *directives]
    server = ServerCommand(up.find_server(options.server), directives, settings)
    return partial(up.run_up, cluster, directory, server, credentials, printer, detach=options.detach)


def _choose_moving(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.commands import reshard
    from shoal.cli.migration.key_mover import MigrateOptions

    migrate = MigrateOptions(options.timeout, options.pipeline, options.replace)
    if options.command == "reshard":
        return partial(
            reshard.run_reshard,
            options.seed,
            credentials,
            printer,
            migrate,
            sources=getattr(options, "from"),
            target=options.to,
            count=options.slots,
            ranges=options.ranges,
            yes=options.yes,
        )
    return partial(
        reshard.run_rebalance,
        options.seed,
        credentials,
        printer,
        migrate,
        weights=options.weight,
        use_empty=options.use_empty_primaries,
        threshold=options.threshold,
        simulate=options.simulate,
    )


def _choose_fix(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.commands import fix
    from shoal.cli.migration.key_mover import MigrateOptions

    return partial(
        fix.run_fix,
        options.seed,
        credentials,
        printer,
        MigrateOptions(options.timeout, options.pipeline, options.replace),
        search_multiple_owners=options.search_multiple_owners,
        with_unreachable=options.fix_with_unreachable_masters,
        dry_run=options.dry_run,
        yes=options.yes,
    )


def _choose_data(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.client import Credentials
    from shoal.cli.migration.key_mover import MigrateOptions

    if options.command == "set-timeout":
        from shoal.cli.commands import set_timeout

        return partial(
            set_timeout.run_set_timeout, options.seed, credentials, printer, milliseconds=options.milliseconds
        )
    if options.command == "backup":
        from shoal.cli.commands import backup

        return partial(
            backup.run_backup, options.seed, credentials, printer, directory=Path(options.directory)
        )
    from shoal.cli.commands import import_keys

    source = getattr(options, "from")
    password = ask_password(f" of {source}") if options.from_askpass else options.from_pass
    return partial(
        import_keys.run_import,
        options.seed,
        credentials,
        printer,
        MigrateOptions(options.timeout, options.pipeline, options.replace),
        source=source,
        source_credentials=Credentials(options.from_user, password, options="--from-pass (and --from-user)"),
        copy=options.copy,
    )


def _choose_file_check(options: argparse.Namespace, printer: Printer) -> Work:
    from shoal.cli.commands import check_files

    path = Path(options.file)
    if options.command == "check-rdb":
        return partial(check_files.run_check_rdb, path, printer)
    return partial(check_files.run_check_aof, path, printer, fix=options.fix, yes=options.yes)


def _choose_inspecting(options: argparse.Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.commands import check

    if options.command == "check":
        search = options.search_multiple_owners
        return partial(check.run_check, options.seed, credentials, printer, search_multiple_owners=search)
    if options.command == "info":
        return partial(check.run_info, options.seed, credentials, printer)
    words: list[str] = options.words
    # redis-cli takes these after the command too; as words of a command they would make no sense.
    while words and words[-1] in _CALL_FLAGS:
        setattr(options, _CALL_FLAGS[words.pop()], True)
    if not words:
        raise CliError("no command to send; write it after the address: shoal call HOST:PORT DBSIZE")
    return partial(
        check.run_call,
        options.seed,
        credentials,
        printer,
        words,
        only_primaries=options.only_primaries,
        only_replicas=options.only_replicas,
    )


if __name__ == "__main__":
    sys.exit(main())
