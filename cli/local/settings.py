"""The configuration file of each node of a local cluster: what its user may change, and what then lasts.

Where a node listens and keeps its data follows from the cluster's record and stands on its command line.
Everything else is read from the file, so that CONFIG REWRITE and `shoal set-timeout` last.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from shoal.cli.client import Credentials
from shoal.cli.errors import CliError

SETTINGS_FILE = "server.conf"
_DEFAULT_NODE_TIMEOUT_MS = 5000
_PLAIN = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789")


def first_settings(
    credentials: Credentials, *, node_timeout_ms: int | None, with_password: bool
) -> dict[str, str]:
    """What a node begins with. Replicas log in with the password that clients use."""
    settings = {
        "cluster-node-timeout": str(node_timeout_ms or _DEFAULT_NODE_TIMEOUT_MS),
        # A replica may attach at once: nobody else is coming with whom it could share the transfer.
        "repl-diskless-sync-delay": "0",
    }
    if credentials.password is not None and credentials.user in (None, "default"):
        settings["masterauth"] = _quote(credentials.password)
        if with_password:
            settings["requirepass"] = _quote(credentials.password)
    return settings


def write_settings(path: Path, settings: Mapping[str, str]) -> None:
    """Write a configuration file that only its owner can read, for it may hold a password. OSError."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.writelines(f"{name} {value}\n" for name, value in settings.items())


def refuse_lone_password(directives: Sequence[str], credentials: Credentials) -> None:
    """Raise CliError for a password that this program would not know itself."""
    if credentials.password is None and "--requirepass" in (word.lower() for word in directives):
        raise CliError(
            "give the password with -a instead of --requirepass: shoal up -a PASSWORD sets it on every node"
        )


def _quote(text: str) -> str:
    """A value in the syntax of redis.conf, whatever bytes it has."""
    data = text.encode("utf-8", "surrogateescape")
    return '"' + "".join(chr(byte) if byte in _PLAIN else f"\\x{byte:02x}" for byte in data) + '"'
