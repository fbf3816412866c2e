"""Read SHOAL_TARGET, which names the server for commands that name none themselves.

It holds the folder or the first port of a local server, or the addresses of any server. At most one of
`target_folder` and `target_seeds` returns a value. Inside `shoal run`, the variable is ignored.
"""

from __future__ import annotations

import os
from argparse import Namespace
from pathlib import Path

from shoal.cli.console.argument_values import apply_url
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import run_folder
from shoal.cli.local.state import default_directory
from shoal.cli.network.addresses import Seeds, parse_seeds

TARGET = "SHOAL_TARGET"
NEEDS_LOCAL_TARGET = f"{TARGET} holds an address, but this command needs a local server; add --dir or --port"


def target_port() -> int | None:
    """Return the port, if the variable holds nothing else."""
    text = _read()
    return _parse(text).addresses[0].port if text.isdecimal() else None


def target_folder() -> Path | None:
    """Return the folder of the local server that the variable names. The folder may not exist."""
    if port := target_port():
        return default_directory(port)
    text = _read()
    if not text or _is_address(text):
        return None
    return Path(os.path.expanduser(text)).absolute()


def target_seeds() -> Seeds | None:
    text = _read()
    return _parse(text) if _is_address(text) else None


def apply_target_seeds(options: Namespace) -> None:
    """Give the variable's addresses to a command that has none. Its own login and database win."""
    if options.seeds or (seeds := target_seeds()) is None:
        return
    given = {name: getattr(options, name) for name in ("user", "password", "database")}
    if given["password"] == os.environ.get("REDISCLI_AUTH"):
        del given["password"]  # it is only the default, which a URL overrides
    apply_url(seeds, options)
    options.seeds = seeds.addresses
    for name, value in given.items():
        if value is not None:
            setattr(options, name, value)


def _read() -> str:
    return "" if run_folder() else os.environ.get(TARGET, "").strip()


def _is_address(text: str) -> bool:
    return "://" in text or (":" in text and "/" not in text)


def _parse(text: str) -> Seeds:
    try:
        return parse_seeds(text)
    except ValueError:
        # The message leaves the value out, because a URL may hold a password.
        raise CliError(f"{TARGET} is invalid; set it to a folder, a port, HOST:PORT or a URL") from None
