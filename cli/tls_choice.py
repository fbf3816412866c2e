"""Decide whether a command uses TLS, and with which certificates."""

from __future__ import annotations

from argparse import Namespace
from dataclasses import fields
from pathlib import Path

from shoal.cli.local.certificates import client_options
from shoal.cli.local.selection import select_to_connect
from shoal.cli.local.state import load_state
from shoal.cli.network.tls import TlsOptions


def choose_tls(options: Namespace) -> TlsOptions | None:
    """Return the command's TLS options, or None for plain TCP.

    Any TLS option implies --tls. Without options, a local cluster is reached with its own certificates.
    """
    if has_certificate_options(options):
        return _given(options)
    directory = _local_directory(options)
    if directory is not None:
        saved = load_state(directory)
        uses_tls = options.tls if saved is None else saved.tls
        if uses_tls:
            return client_options(directory)
    return TlsOptions() if options.tls else None


def has_certificate_options(options: Namespace) -> bool:
    """Whether any TLS option other than --tls was given."""
    return _given(options) != TlsOptions()


def _given(options: Namespace) -> TlsOptions:
    """Collect the certificate options from the command line."""
    return TlsOptions(**{field.name: getattr(options, field.name) for field in fields(TlsOptions)})


def _local_directory(options: Namespace) -> Path | None:
    """The directory of the local cluster that the command is for, if it is for one."""
    if getattr(options, "dir", None):
        return Path(options.dir)
    if getattr(options, "local_dir", None):
        return Path(options.local_dir)
    if "seeds" in options and not options.seeds and (server := select_to_connect()):
        return server.directory
    return None
