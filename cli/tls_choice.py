"""Decide whether a command uses TLS, and with which certificates."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from shoal.cli.local.certificates import client_options
from shoal.cli.local.selection import select_to_connect
from shoal.cli.local.state import load_state
from shoal.cli.logins import url_of
from shoal.cli.network.addresses import Address, Seeds
from shoal.cli.network.tls import OPTION_NAMES, TlsOptions

_FILES = ("cacert", "cert", "key")


def choose_tls(options: Namespace) -> TlsOptions | None:
    """Return the command's TLS options, or None for plain TCP."""
    tls = _certificates(options)
    return tls and with_url(tls, url_of(options), getattr(options, "seeds", None) or ())


def _certificates(options: Namespace) -> TlsOptions | None:
    """Return the TLS options without a URL's parameters, except for its files.

    Any TLS option implies --tls. Without options, a local cluster is reached with its own certificates.
    """
    if has_certificate_options(options):
        return given_tls(options, url_of(options))
    directory = _local_directory(options)
    if directory is not None:
        saved = load_state(directory)
        uses_tls = options.tls if saved is None else saved.tls
        if uses_tls:
            return client_options(directory)
    return TlsOptions() if options.tls else None


def has_certificate_options(options: Namespace) -> bool:
    """Whether any TLS option other than --tls was given."""
    return given_tls(options, url_of(options)) != TlsOptions()


def given_tls(options: Namespace, url: Seeds) -> TlsOptions:
    """Collect the certificate options from the command line, and the files that a URL names."""
    given = {name: getattr(options, name) for name in OPTION_NAMES}
    for name in _FILES:
        given[name] = given[name] or url.parameters.tls.get(name)
    return TlsOptions(**given)


def with_url(tls: TlsOptions, url: Seeds, seeds: Sequence[Address | str]) -> TlsOptions:
    """Add a URL's parameters where no option overrides them, and the hosts of the seeds."""
    unset = {name: value for name, value in url.parameters.tls.items() if not getattr(tls, name)}
    hosts = tuple(seed.host for seed in seeds if isinstance(seed, Address) and not seed.is_socket)
    return replace(tls, **unset, seed_hosts=hosts)


def _local_directory(options: Namespace) -> Path | None:
    """The directory of the local cluster that the command is for, if it is for one."""
    if getattr(options, "dir", None):
        return Path(options.dir)
    if getattr(options, "local_dir", None):
        return Path(options.local_dir)
    if "seeds" in options and not options.seeds and (server := select_to_connect()):
        return server.directory
    return None
