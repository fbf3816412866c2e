"""The commands that copy data into and out of a cluster, and check its files."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import natural, one_server, path_name, positive
from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Command, Work, bind_options
from shoal.cli.declarations.shared_options import (
    add_force,
    add_option,
    add_seed,
    add_transfer_options,
    migrate_options,
)
from shoal.cli.declarations.sides import Sides

if TYPE_CHECKING:
    from shoal.cli.network.client import Credentials


def _add_force(parser: ArgumentParser, despite: str = "even if the keys seem not to fit") -> None:
    parser.add_argument("--force", action="store_true", help=f"go on {despite}")


def _add_match(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--match",
        dest="patterns",
        action="append",
        default=[],
        type=os.fsencode,
        metavar="PATTERN",
        help="only the keys that match this pattern, as in SCAN; repeat it for several",
    )


class Import(Command):
    name = "import"
    sides: Sides = Sides("the target", "the source", "from")
    reads_database = True
    summary = "copy the keys of a server or a cluster into another one"
    examples = (
        "  shoal import 7000 --from OLD:6379             copies all databases\n"
        "  shoal import 7000 --from OLD:6379 --prune     later: sends only changes and deletions\n"
        "  shoal import 7000 --from STAGING:7000 --match 'user:*'    copies a part of a cluster\n"
        "  shoal import redis://NEW/1 --from redis://OLD/0      copies only database 0, into database 1\n"
        "Function libraries and search indexes are copied too. The source is only read.\n"
        "If the target has another value for a key, or has deleted its copy, the key is reported and\n"
        "skipped, unless --replace is given.\n"
        "The keys travel through this tool. To resume an interrupted import, run it again."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        add_option(
            parser,
            "from",
            type=one_server,
            required=True,
            metavar="HOST:PORT",
            help="the server or any node with the keys; a number in a URL means only that database",
        )
        add_option(
            parser, "copy", action="store_true", help="the default, except in shoal cli --cluster import"
        )
        parser.add_argument(
            "--prune", action="store_true", help="delete earlier copies whose keys have gone from the source"
        )
        _add_match(parser)
        _add_force(parser, "if the keys seem not to fit, or the source is out of sync or hides definitions")
        add_transfer_options(parser)
        parser.set_defaults(as_redis_cli=False)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.import_keys import run_import

        url = getattr(options, "from")
        (source,) = url.addresses
        default_database = 0 if options.as_redis_cli else None
        return bind_options(
            run_import,
            options,
            options.seed,
            credentials,
            printer,
            migrate_options(options),
            source=source,
            source_credentials=self.sides.second_credentials(options),
            source_timeout_ms=self.sides.second_timeout_ms(options),
            source_database=default_database if url.database is None else url.database,
            target_database=options.database,
            moves=options.as_redis_cli and not options.copy,
        )


class Compare(Command):
    name = "compare"
    sides: Sides = Sides("side A", "side B", "b")
    reads_database = True
    summary = "compare the keys of two servers or clusters; exit status 1 if they differ"
    examples = (
        "  shoal compare OLD:6379 7000                   compares all databases\n"
        "  shoal compare redis://OLD/0 redis://NEW/1 --match 'user:*'\n"
        "  shoal compare rediss://ada:PASSWORD@OLD:6380 7000\n"
        "Checks that each key is on both sides, with the same type, value and TTL. It changes nothing.\n"
        "Without --match, B must also have A's function libraries and search indexes.\n"
        "The first address is A, and -a and --user are its login. Both sides may be in use meanwhile."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument("b", type=one_server, metavar="B", help="the other server, or any of its nodes")
        _add_match(parser)
        parser.add_argument(
            "--timeout", type=positive, default=60000, metavar="MS",
            help="milliseconds one read or one outage may take (default 60000)",
        )  # fmt: skip

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.compare import Side, run_compare

        a = Side(options.seed, credentials, options.database, options.timeout)
        b = Side(
            options.b.addresses[0],
            self.sides.second_credentials(options),
            options.b.database,
            self.sides.second_timeout_ms(options),
        )
        return bind_options(run_compare, options, a, b, printer)


class Backup(Command):
    name = "backup"
    summary = "save a snapshot of each primary, or of a standalone server, in a directory"
    examples = (
        "  shoal backup 127.0.0.1:7000 /var/backups/cluster\n"
        "  shoal backup 6379 /var/backups/cache          a standalone server, with all its databases\n"
        "Writes redis-node-HOST-PORT-ID.rdb for each primary, and nodes.json. shoal restore reads them.\n"
        "Writes pause until every snapshot has begun, so that the backup shows one moment of all shards."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument("directory", type=path_name, help="output directory; created if missing")
        add_option(parser, "replace", action="store_true", help="replace a backup that is in the directory")
        add_option(
            parser, "no-pause", action="store_true", help="do not pause writes; each shard has its own moment"
        )
        add_force(parser, "accept a backup that lacks a shard, or that could not pause writes")

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.backup import run_backup

        return bind_options(
            run_backup,
            options,
            options.seed,
            credentials,
            printer,
            directory=Path(options.directory),
            pauses=not options.no_pause,
        )


class Restore(Command):
    name = "restore"
    reads_database = True
    summary = "load a backup or a snapshot into a cluster or a standalone server"
    examples = (
        "  shoal restore 127.0.0.1:7000 /var/backups/cluster\n"
        "  shoal restore 6379 dump.rdb --dry-run\n"
        "  shoal restore redis://127.0.0.1:6379/1 /var/backups/cluster       only its database 1\n"
        "  shoal restore redis://NEW/1 dump.rdb --from-database 0            its database 0, into 1\n"
        "The backup may come from any kind of server. A key that exists with another value is reported and\n"
        "kept, unless --replace is given."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser, alone=False)
        parser.add_argument(
            "directory", type=path_name, help="a backup, a server's folder, snapshots, or an AOF"
        )
        add_option(
            parser, "dry-run", action="store_true", help="check the files and count the keys, change nothing"
        )
        parser.add_argument(
            "--from-database", type=natural, metavar="N", help="restore only this one, into that of the URL"
        )
        add_option(parser, "yes", action="store_true", help="do not ask before --replace overwrites keys")
        add_force(parser, "restore even if keys will be missing, outdated or evicted")
        add_transfer_options(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.restore import run_restore

        return bind_options(
            run_restore,
            options,
            options.seed,
            credentials,
            printer,
            migrate_options(options),
            source_database=options.from_database,
            target_database=options.database,
            source=Path(options.directory),
        )


class CheckRdb(Command):
    name = "check-rdb"
    summary = "validate and summarize a snapshot file; exit status 1 if it cannot be loaded"
    examples = "  shoal check-rdb /var/lib/shoal/dump.rdb"

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("file", help="a snapshot of Redis, Valkey or Shoal")

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.check_rdb import run_check_rdb

        return bind_options(run_check_rdb, options, Path(options.file), printer)


class CheckAof(Command):
    name = "check-aof"
    summary = "validate an append-only file; exit status 1 if it is damaged"
    examples = (
        "  shoal check-aof appendonlydir/appendonly.aof.manifest\n"
        "  shoal check-aof --fix appendonlydir/appendonly.aof.manifest"
    )

    def add_options(self, parser: ArgumentParser) -> None:
        parser.add_argument("file", help="the manifest, or one file by itself")
        parser.add_argument(
            "--fix", action="store_true", help="truncate the last file after its last valid command"
        )
        parser.add_argument("-y", "--yes", action="store_true", help="do not ask")

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.check_aof import run_check_aof

        return bind_options(run_check_aof, options, Path(options.file), printer)
