"""Lets local nodes find the files that directives name. Each node runs in a folder of its own."""

from __future__ import annotations

import glob
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local import plug_ins
from shoal.cli.local.directives import groups_of, lines_of
from shoal.cli.local.included import LOCATION_DIRECTIVES, ConfigReader
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import is_wildcard

_READ_BY_NODES = (
    "aclfile",
    *("tls-cert-file", "tls-key-file", "tls-client-cert-file", "tls-client-key-file"),
    *("tls-ca-cert-file", "tls-ca-cert-dir", "tls-dh-params-file"),
)
"""The files that a node writes, such as its log, stay relative. Each node then has its own."""


def with_absolute_files(directives: Sequence[str], node_dir: Path) -> list[str]:
    """Make the paths of the files that nodes read absolute. `node_dir` is the first node's folder."""
    words: list[str] = []
    for (name, arguments), (_, group) in zip(lines_of(directives), groups_of(directives), strict=True):
        path = _locate(name, arguments[0], node_dir) if len(arguments) == 1 and arguments[0] else None
        words += group if path in (None, *arguments) else [f"--{name}", str(path)]
    return words


def _locate(directive: str, name: str, node_dir: Path) -> str:
    """Return the absolute path if the directive names an input file, or else `name` unchanged."""
    if directive == plug_ins.DIRECTIVE:
        return str(Path(name).absolute()) if plug_ins.is_file(name) else name
    if directive not in ("include", *_READ_BY_NODES) or name.startswith(os.sep):
        return name
    if glob.glob(os.path.normpath(Path(glob.escape(str(node_dir)), name))):
        return name  # earlier releases looked only there
    if directive != "include":
        return str(Path(name).absolute())
    if not (glob.has_magic(name) or Path(name).exists()):
        raise CliError(f"there is no file {Path(name).absolute()}; correct --include")
    return str(Path(glob.escape(str(Path.cwd())), name))


def choose_include_folder(cluster: LocalCluster, directives: Sequence[str]) -> str:
    """Return the folder against which relative paths in included files resolve.

    A cluster keeps its folder while its includes stay the same. New ones use the current directory.
    """
    before = _includes(cluster.directives if cluster.formed else ())
    now = _includes(directives)
    if before and (before == now or not cluster.include_folder):
        return cluster.include_folder
    return str(Path.cwd()) if now else ""


def _includes(directives: Sequence[str]) -> list[list[str]]:
    return [arguments for name, arguments in lines_of(directives) if name == "include"]


def with_pinned_location(directives: Sequence[str], folder: str, location: Mapping[str, str]) -> list[str]:
    """Add overrides, so that included files cannot change the node's ports and paths in `location`.

    A relative name in such a file starts from `folder`, as it would for a server that was started there.
    """
    if not folder:
        return [*directives]
    reader = ConfigReader(Path(folder)).read(lines_of(directives))
    pinned = {"pidfile": "", "cluster-enabled": "no", **location}
    overrides = {name: [value] for name, value in pinned.items()}
    binds_our_host = any(
        host == location["bind"] or _is_any(host, location["bind"]) for host in _bound(reader)
    )
    if binds_our_host:
        del overrides["bind"]
    # What the user gives on the command line still wins.
    overrides |= {name: arguments for name, arguments in lines_of(directives) if name in overrides}
    for name in _READ_BY_NODES:
        file = reader.included.get(name, [""])
        is_from_included_file = bool(file[0]) and file == reader.values[name]
        if is_from_included_file and name not in location:
            overrides[name] = [str(reader.folder / file[0])]
    overrides["dir"] = [str(Path(location["dir"], *overrides["dir"]))]
    words = ["--dir", folder, *directives] if Path(folder).is_dir() else [*directives]
    return words + [word for name, arguments in overrides.items() for word in (f"--{name}", *arguments)]


def _bound(reader: ConfigReader) -> list[str]:
    """List the addresses of the `bind` directive in the included files."""
    return [host.removeprefix("-") for host in " ".join(reader.included.get("bind", ())).split()]


def _is_any(bound: str, host: str) -> bool:
    """Whether `bound` stands for all addresses of the family of `host`."""
    return (bound in ("*", "::*") or is_wildcard(bound)) and (":" in bound) == (":" in host)


def overridden(directives: Sequence[str], folder: str) -> list[str]:
    """The directives of included files that `with_pinned_location` makes ineffective."""
    included = ConfigReader(Path(folder)).read(lines_of(directives)).included if folder else {}
    return [name for name in LOCATION_DIRECTIVES if name in included]
