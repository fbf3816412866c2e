"""Turns the `config` argument into the lines of a configuration file."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence

from shoal.node.resp.inline import quote

Value = str | int | os.PathLike[str]
Config = Mapping[str, Value | Sequence[Value]]

_RESERVED = {
    "port": "use the `port` argument of shoal.Server",
    "unixsocket": "use the `unix_socket` argument of shoal.Server",
    "dir": "use the `directory` argument of shoal.Server",
    "requirepass": "use the `password` argument",
    "logfile": "read the log with Node.log()",
    "daemonize": "an embedded server ends with its program",
    "cluster-enabled": "use shoal.Cluster",
    "cluster-port": "each node gets a free port",
}


def check_names(config: Config) -> None:
    """Raise ValueError for a directive that the API must set itself. The node checks all others."""
    for name in config:
        if not re.fullmatch(r"[^\s\"'#]+", name):  # it would not be one word in the file
            raise ValueError(f"{name!r} is not the name of a directive")
        if advice := _RESERVED.get(name.lower()):
            raise ValueError(f"config cannot set {name}; {advice}")


def render(config: Config) -> dict[str, str]:
    """Map each name to its quoted arguments."""
    return {name.lower(): _render_value(name, value) for name, value in config.items()}


def _render_value(name: str, value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case int():
            return str(value)
        case str() | bytes() | os.PathLike():
            return quote(os.fsencode(value)).decode()
        case Sequence():
            return " ".join(_render_value(name, item) for item in value) or '""'
    raise TypeError(f"{name} must be a string, an integer, a boolean, a path or a list, not {value!r}")
