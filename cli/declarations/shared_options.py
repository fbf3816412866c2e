"""The options that several commands take.

Cluster options are named as in `redis-cli --cluster`. Its longer spelling, such as `--cluster-yes` for
`--yes`, also works.
"""

from __future__ import annotations

import argparse
import os
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import SeedAction, byte_rate, positive, release_name
from shoal.cli.console.usage import fold_in_usage

if TYPE_CHECKING:
    from shoal.cli.migration.key_mover import MigrateOptions


def add_option(parser: argparse.ArgumentParser, *names: str, **settings: object) -> None:
    """Add an option under each name, with and without redis-cli's `cluster-` prefix."""
    spellings = [f"--{prefix}{name}" for prefix in ("", "cluster-") for name in names]
    if "yes" in names:
        spellings.insert(0, "-y")
    settings.setdefault("dest", names[0].replace("-", "_"))
    parser.add_argument(*spellings, **settings)  # type: ignore[arg-type]


def add_force(parser: argparse.ArgumentParser, help_text: str) -> None:
    """Add the option that accepts a loss of data, which the command would otherwise refuse."""
    add_option(parser, "force", action="store_true", help=help_text)


def add_seed(parser: argparse.ArgumentParser, *, alone: bool = True) -> None:
    """Add the seed argument. It may be several words if it is the only positional argument (`alone`)."""
    help_text = "any node, or several separated by commas; also -h HOST -p PORT; a port alone means this"
    help_text += " machine; default: SHOAL_TARGET, or what shoal up started"
    parser.add_argument(
        "seeds", nargs="*" if alone else None, action=SeedAction, metavar="HOST:PORT", help=help_text
    )


def add_login_options(parser: argparse.ArgumentParser) -> None:
    """Add the options for logins and TLS. The usage line has one placeholder for them all."""
    group = parser.add_argument_group("login and TLS options")
    add = group.add_argument
    add(
        "-a",
        "--password",
        "--pass",
        default=_exported_password(),
        help="password of the nodes (default: the environment variable REDISCLI_AUTH)",
    )
    add("--user", help="user name that goes with the password")
    add("--askpass", action="store_true", help="ask for the password on the terminal")
    add_tls_options(group, "--")
    fold_in_usage(parser, group._group_actions, "LOGIN AND TLS OPTIONS")


def add_tls_options(group: argparse._ArgumentGroup, prefix: str) -> None:
    add = group.add_argument
    add(f"{prefix}tls", action="store_true", help="use TLS; each option below implies it")
    add(f"{prefix}cacert", metavar="FILE", help="CA certificates to trust (default: the system's)")
    add(f"{prefix}cacertdir", metavar="DIR", help="folder of CA certificates to trust")
    add(f"{prefix}cert", metavar="FILE", help="client certificate")
    add(f"{prefix}key", metavar="FILE", help="private key of the client certificate")
    add(f"{prefix}sni", metavar="HOST", help="server name to ask for")
    add(f"{prefix}insecure", action="store_true", help="do not verify the server's certificate")
    add(f"{prefix}tls-ciphers", metavar="LIST", help="ciphers for TLS 1.2, separated by colons")
    add(f"{prefix}tls-ciphersuites", metavar="LIST", help="ciphers for TLS 1.3, separated by colons")


def add_transfer_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that control MIGRATE."""
    add_option(
        parser, "timeout", type=positive, default=60000, metavar="MS",
        help="milliseconds one transfer may take (default 60000)",
    )  # fmt: skip
    add_option(
        parser, "pipeline", type=positive, metavar="N",
        help="move key by key, with this many keys per transfer",
    )  # fmt: skip
    add_option(parser, "replace", action="store_true", help="overwrite keys the target already has")


def add_move_options(parser: argparse.ArgumentParser) -> None:
    add_transfer_options(parser)
    parser.add_argument(
        "--key-by-key",
        action="store_true",
        help="use MIGRATE instead of atomic migration; a crash of the target can then lose moved keys",
    )
    parser.add_argument(
        "--rate", type=byte_rate, default=0, metavar="BYTES",
        help="move at most this much per second, such as 10MB (default: no limit)",
    )  # fmt: skip


def add_unit_option(parser: argparse.ArgumentParser, *, may_drain: bool) -> None:
    """Add the unit that a plan evens out. That of a command which `may_drain` depends on the cluster."""
    default = "default: slots, or bytes to drain onto nodes with maxmemory" if may_drain else "default slots"
    parser.add_argument(
        "--by",
        choices=("slots", "keys", "bytes", "load"),
        default=None if may_drain else "slots",
        help=f"what to even out; load is CPU time, sampled for 5 s ({default})",
    )


def migrate_options(options: argparse.Namespace) -> MigrateOptions:
    """Read the options of `add_transfer_options` or `add_move_options`."""
    from shoal.cli.migration.key_mover import MigrateOptions

    key_by_key = options.pipeline is not None or getattr(options, "key_by_key", False)
    return MigrateOptions(
        options.timeout, options.pipeline, options.replace, key_by_key, getattr(options, "rate", 0)
    )


def _exported_password() -> str | None:
    """Return REDISCLI_AUTH unless it is blank. The Compose files set it even without a password."""
    password = os.environ.get("REDISCLI_AUTH", "")
    return password if password.strip() else None


def add_emulate_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--emulate",
        type=release_name,
        metavar="SERVER",
        help="refuse what this server lacks, such as redis:7.0 or valkey:8.1",
    )
