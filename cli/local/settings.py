"""The configuration file of each node in a local cluster.

A node's address and data directory come from cluster.json and are passed on its command line. All other
directives come from this file, so what a node saves with CONFIG REWRITE survives a restart.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from shoal.cli.atomic_files import replace_file
from shoal.cli.errors import CliError
from shoal.cli.local.state import SETTINGS_FILE, LocalCluster, node_directory
from shoal.cli.network.client import Credentials
from shoal.cli.topology.single_shard import DIRECTIVES
from shoal.cli.topology.slot_plans import durable_replicas
from shoal.support.text_files import read_text

_DEFAULT_NODE_TIMEOUT_MS = 5000
_PLAIN_FORMAT = "# Set up for shoal up --plain 0.8\n"
_PLAIN = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789")


def initial_settings(
    credentials: Credentials, *, node_timeout_ms: int | None, with_password: bool
) -> dict[str, str]:
    """The directives of a new node. Replicas authenticate with the same password as clients."""
    settings = {
        "cluster-node-timeout": str(node_timeout_ms or _DEFAULT_NODE_TIMEOUT_MS),
        # Start a full sync at once instead of waiting for other replicas to share it.
        "repl-diskless-sync-delay": "0",
    }
    if credentials.password is not None and credentials.user in (None, "default"):
        settings["masterauth"] = quote(credentials.password)
        if with_password:
            settings["requirepass"] = quote(credentials.password)
    return settings


def durable_settings(cluster: LocalCluster, directory: Path) -> dict[str, str]:
    """The directives of --durable. Raises CliError if they would not make this cluster durable."""
    if not cluster.replicas:
        raise CliError("durable mode needs replicas; leave out --replicas 0")
    saved = _require_setting(cluster, directory, rb"cluster-durable-replicas\s+([1-9]\d*)", "durable mode")
    if saved:
        return {"cluster-durable-replicas": saved}
    settings = {"cluster-durable-replicas": str(durable_replicas(cluster.replicas))}
    if not cluster.formed:
        settings["appendonly"] = "yes"
    return settings


def single_shard_settings(cluster: LocalCluster, directory: Path) -> dict[str, str]:
    """The directives of --single-shard. Raises CliError if this cluster was created without them."""
    _require_setting(cluster, directory, rb"cluster-single-shard\s+(yes)", "--single-shard")
    return DIRECTIVES


def _require_setting(cluster: LocalCluster, directory: Path, pattern: bytes, feature: str) -> str:
    """Return a directive's value in the nodes' server.conf, or an empty string for a new cluster.

    Raises CliError if a node lacks it, because `feature` can only be chosen at the first start.
    """
    if not cluster.formed:
        return ""
    value = ""
    for port in cluster.ports:
        path = node_directory(directory, port) / SETTINGS_FILE
        if not path.exists():
            continue
        if not (match := re.search(rb"(?mi)^" + pattern, path.read_bytes())):
            raise CliError(f"{directory} holds a cluster without {feature}; {advice_for_new(directory)}")
        value = match[1].decode()
    return value


def advice_for_new(directory: Path) -> str:
    """What to do if the folder holds another kind of server than the one that is wanted."""
    return (
        "for a new one, choose another --port or --dir, "
        f"or erase this one with shoal down --delete --dir {shlex.quote(str(directory))}"
    )


def write_settings(path: Path, settings: Mapping[str, str]) -> None:
    """Write a new node's configuration file. Only its owner can read it, since it may hold a password."""
    _write(path, "", settings)


def change_settings(path: Path, settings: Mapping[str, str]) -> None:
    """Set directives in a configuration file atomically, and keep all else. Raises OSError.

    The tool does this when it starts local nodes, or changes their host or ports.
    A running node does not see the change.
    """
    _write(path, _text_without(path, settings), settings)


def remove_setting(path: Path, name: str) -> None:
    """Like `change_settings`, but delete a directive."""
    _write(path, _text_without(path, [name]), {})


def _text_without(path: Path, names: Iterable[str]) -> str:
    return re.sub(rf"(?mi)^({'|'.join(names)})\s.*\n?", "", read_text(path)).rstrip("\n") + "\n"


def upgrade_plain_settings(path: Path) -> None:
    """Remove `cluster-plain-split-transactions`, which `shoal up --plain` wrote before 0.8. Raises OSError.

    A comment records that this is done, so a value that the user saves later stays.
    """
    text = read_text(path)
    if _PLAIN_FORMAT not in text:
        kept = re.sub(r"(?m)^cluster-plain-split-transactions yes$\n?", "", text)
        _write(path, _PLAIN_FORMAT + kept, {})


def _write(path: Path, kept: str, settings: Mapping[str, str]) -> None:
    """Write the file durably. With an empty one, a node would start without its AOF and its password."""
    text = kept + "".join(f"{name} {value}\n" for name, value in settings.items())
    replace_file(path, text.encode("utf-8", "surrogateescape"), 0o600)


def refuse_lone_password(directives: Sequence[str], credentials: Credentials) -> None:
    """Refuse --requirepass without -a, because this tool could not log in to the nodes."""
    if credentials.password is None and "--requirepass" in (word.lower() for word in directives):
        raise CliError(
            "give the password with -a instead of --requirepass: shoal up -a PASSWORD sets it on every node"
        )


def quote(text: str) -> str:
    """Quote arbitrary bytes for redis.conf."""
    data = text.encode("utf-8", "surrogateescape")
    return '"' + "".join(chr(byte) if byte in _PLAIN else f"\\x{byte:02x}" for byte in data) + '"'
