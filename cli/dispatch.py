"""Map parsed arguments to the function that runs the command."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from shoal.cli.commands import (
    add_node,
    backup,
    call,
    check,
    create,
    del_node,
    down,
    fix,
    import_keys,
    info,
    local_node,
    rebalance,
    reshard,
    set_timeout,
    status,
    up,
)
from shoal.cli.console.output import Printer
from shoal.cli.console.terminal import ask_password
from shoal.cli.errors import CliError
from shoal.cli.local.directives import merge, require_names
from shoal.cli.local.nodes import ServerCommand
from shoal.cli.local.settings import durable_settings, initial_settings, refuse_lone_password
from shoal.cli.local.state import FIRST_PORT, default_directory, directory_of_node, implied_directory
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.network.tls import TlsOptions

_CALL_FLAGS = {
    "--cluster-only-masters": "only_primaries",
    "--cluster-only-primaries": "only_primaries",
    "--cluster-only-replicas": "only_replicas",
    "--cluster-only-slaves": "only_replicas",
}

Work = Callable[[], Awaitable[int]]


def bind_command(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    """Return the command's async function with all its arguments bound."""
    match options.command:
        case "up" | "down" | "status":
            return _bind_local(options, credentials, printer)
        case "stop" | "kill" | "pause" | "resume" | "restart":
            return partial(
                local_node.run_on_node, options.command, options.dir, options.node, credentials, printer
            )
        case "create" | "add-node":
            return _bind_membership(options, credentials, printer)
        case "reshard" | "rebalance" | "del-node" | "fix" | "import" | "restore":
            return _bind_migration(options, credentials, printer)
        case "dashboard" | "top" | "events" | "why":
            return _bind_observing(options, credentials, printer)
        case "check-rdb" | "check-aof":
            return _bind_file_check(options, printer)
    common = options.seed, credentials, printer
    match options.command:
        case "check":
            return partial(check.run_check, *common, search_multiple_owners=options.search_multiple_owners)
        case "info":
            return partial(info.run_info, *common)
        case "backup":
            return partial(
                backup.run_backup, *common, directory=Path(options.directory), replace=options.replace
            )
        case "set-timeout":
            return partial(set_timeout.run_set_timeout, *common, milliseconds=options.milliseconds)
    return _bind_call(options, credentials, printer)


def choose_directory(options: Namespace) -> Path:
    """Return the directory of the local cluster that a command is for. This also resolves `--port 0`."""
    if options.command == "up" and options.port == 0:
        options.port = up.choose_port(
            options.dir, options.host, options.primaries, options.replicas, durable=options.durable
        )
    if options.dir:
        return Path(options.dir).absolute()
    if "node" in options:
        return directory_of_node(options.node.port)
    if options.port or getattr(options, "delete", False):  # never guess which cluster to delete
        return default_directory(options.port or FIRST_PORT)
    return implied_directory()


def _bind_local(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    directory: Path = options.dir
    if options.command == "down":
        return partial(down.run_down, directory, printer, port=options.port, delete=options.delete)
    if options.command == "status":
        return partial(status.run_status, directory, credentials, printer)
    cluster = up.choose_cluster(
        directory,
        options.host,
        options.port,
        options.primaries,
        options.replicas,
        tls=options.tls,
        durable=options.durable,
    )
    require_names(options.directives)
    refuse_lone_password(options.directives, credentials)
    settings = initial_settings(
        credentials, node_timeout_ms=options.node_timeout, with_password=not cluster.formed
    )
    if options.durable:
        settings |= durable_settings(cluster, directory)
    directives = [*options.directives]
    if options.node_timeout is not None:
        directives = ["--cluster-node-timeout", str(options.node_timeout), *directives]
    if cluster.formed and not options.forget_directives:
        directives = merge(cluster.directives, directives)
    server = ServerCommand(up.find_server(options.server), directives, settings)
    return partial(up.run_up, cluster, directory, server, credentials, printer, detach=options.detach)


def _bind_membership(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    if options.command == "create":
        return partial(
            create.run_create,
            options.addresses,
            credentials,
            printer,
            replicas=options.replicas,
            yes=options.yes,
            if_needed=options.if_needed,
        )
    start_in = None
    if options.start:
        start_in = Path(options.local_dir or directory_of_node(options.seed.port)).absolute()
    return partial(
        add_node.run_add_node,
        options.new,
        options.seed,
        credentials,
        printer,
        replica=options.replica,
        primary_id=options.primary_id,
        start_in=start_in,
    )


def _bind_migration(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    key_by_key = options.pipeline is not None or getattr(options, "key_by_key", False)
    migrate = MigrateOptions(options.timeout, options.pipeline, options.replace, key_by_key)
    common = options.seed, credentials, printer, migrate
    if options.command == "reshard":
        return partial(
            reshard.run_reshard,
            *common,
            sources=getattr(options, "from"),
            target=options.to,
            count=options.slots,
            ranges=options.ranges,
            dry_run=options.dry_run,
            yes=options.yes,
        )
    if options.command == "rebalance":
        return partial(
            rebalance.run_rebalance,
            *common,
            weights=options.weight,
            use_empty=options.use_empty_primaries,
            threshold=options.threshold,
            by=options.by,
            simulate=options.simulate,
        )
    if options.command == "del-node":
        return partial(
            del_node.run_del_node, *common, node_id=options.node, dry_run=options.dry_run, yes=options.yes
        )
    if options.command == "fix":
        return partial(
            fix.run_fix,
            *common,
            search_multiple_owners=options.search_multiple_owners,
            with_unreachable=options.fix_with_unreachable_masters,
            dry_run=options.dry_run,
            yes=options.yes,
        )
    if options.command == "restore":
        from shoal.cli.commands import restore  # only this command needs an embedded server

        return partial(
            restore.run_restore,
            *common,
            source=Path(options.directory),
            dry_run=options.dry_run,
            yes=options.yes,
        )
    url = getattr(options, "from")
    if url.database:
        raise CliError(f"shoal import reads only database 0; leave /{url.database} out of --from")
    (source,) = url.addresses
    tls = credentials.tls or (TlsOptions() if url.tls else None)
    password = ask_password(f" of {source}") if options.from_askpass else options.from_pass
    login = Credentials(
        options.from_user or url.user,
        password or url.password,
        options="--from-pass (and --from-user)",
        tls=tls,
    )
    return partial(
        import_keys.run_import, *common, source=source, source_credentials=login, copy=options.copy
    )


def _bind_file_check(options: Namespace, printer: Printer) -> Work:
    # Imported late, because only these commands need the server's file readers and value types.
    from shoal.cli.commands import check_aof, check_rdb

    path = Path(options.file)
    if options.command == "check-rdb":
        return partial(check_rdb.run_check_rdb, path, printer)
    return partial(check_aof.run_check_aof, path, printer, fix=options.fix, yes=options.yes)


def _bind_observing(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    from shoal.cli.commands import dashboard, events, top, why  # imported late, to keep `shoal up` fast

    common = options.seed, credentials, printer
    match options.command:
        case "dashboard":
            listen = Address(options.host, options.port)
            return partial(dashboard.run_dashboard, *common, listen=listen, names=options.allow_host)
        case "events":
            return partial(events.run_events, *common, last=options.last, follow=options.follow)
        case "why":
            return partial(why.run_why, *common, text=options.subject, kind=options.kind)
    return partial(top.run_top, *common)


def _bind_call(options: Namespace, credentials: Credentials, printer: Printer) -> Work:
    argv: list[str] = options.argv
    # redis-cli also accepts these flags after the command, and no command has such arguments.
    while argv and argv[-1] in _CALL_FLAGS:
        setattr(options, _CALL_FLAGS[argv.pop()], True)
    if not argv:
        raise CliError("no command to send; write it after the address: shoal call HOST:PORT DBSIZE")
    return partial(
        call.run_call,
        options.seed,
        credentials,
        printer,
        argv,
        only_primaries=options.only_primaries,
        only_replicas=options.only_replicas,
    )
