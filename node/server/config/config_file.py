"""Reads a configuration file into a `Config`.

The syntax is redis.conf's: one directive and its arguments per line, quoted as in an inline command. `#`
starts a comment line, and a later line overrides an earlier one. `include` reads other files in place. An
error names the file, the line and the reason.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from shoal import __version__
from shoal.node.resp import hidden_characters
from shoal.node.resp.inline import UnbalancedQuotes, split_words
from shoal.node.server.acl.lines import AclError, read_user_line
from shoal.node.server.config.config import DIRECTIVES, ChangeError, Config, Renaming
from shoal.node.server.config.directive_types import WRONG_COUNT, DirectiveError
from shoal.node.server.config.loadmodule import REDIS_8_PREFIXES, module_options
from shoal.support.lazy_dataclasses import dataclass

LOAD_COMMANDS = "load-commands"
"""Names a plug-in. Like `include` and `user`, it is a line of the file that CONFIG does not know."""
BAD_DIRECTIVE = "Bad directive or wrong number of arguments"
MAX_INCLUDE_DEPTH = 16
PLUG_IN_NAME = r"[a-z0-9_-]+\.[a-z0-9_.-]+"
"""The form of the directives that plug-ins declare."""

_RETIRED = frozenset({"list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands"})
"""Directives of old Redis versions that Redis 7 silently ignores."""

NO_SENTINEL = "There is no Sentinel mode. With cluster-single-shard yes, every node answers as a Sentinel"
_UNSUPPORTED = {
    "sentinel": NO_SENTINEL,
}


class ConfigFileError(Exception):
    """An invalid configuration. `str()` gives the complete message, which has several lines."""

    def __init__(self, place: str, reason: str) -> None:
        super().__init__(f"*** FATAL CONFIG FILE ERROR (Shoal {__version__}) ***\n{place}{reason}")


@dataclass(frozen=True, slots=True)
class ConfigText:
    """Configuration lines, and the name of their source for error messages."""

    source: str
    text: str


ReadInclude = Callable[[str], list[ConfigText]]
"""Returns the files that match an `include` pattern, sorted by name. Raises OSError."""


class ConfigReader:
    """Reads one or more texts, in order, into one `Config`.

    With `awaits_plug_ins`, a line that may set a plug-in's directive is kept for `read_plug_in_lines`.
    """

    def __init__(self, config: Config, read_include: ReadInclude, *, awaits_plug_ins: bool = False) -> None:
        self.config = config
        self.read_include = read_include
        self.awaits_plug_ins = awaits_plug_ins
        self.seen: set[str] = set()
        """The directives that have been set so far."""
        self.depth = 0
        self.place = ""
        """The location of the current line, formatted for an error message."""

    def read(self, text: ConfigText) -> None:
        """Apply every line. Raises ConfigFileError at the first invalid one."""
        for number, raw_line in enumerate(text.text.split("\n"), start=1):
            line = raw_line.strip(" \t\r\n")
            if not line or line.startswith("#"):
                continue
            shown = re.sub(r"(?i)(cluster.secret\S*?[\s=]).*", r"\1...", line)  # errors end up in logs
            self.place = f"Reading {text.source}, at line {number}\n>>> '{shown}'\n"
            try:
                self.read_line(line)
            except DirectiveError as error:
                hint = hidden_characters.hint(raw_line, separators=" \t\r")
                raise ConfigFileError(self.place, f"{error}\n{hint}" if hint else str(error)) from None

    def read_line(self, line: str) -> None:
        """Apply one line that is not a comment. Raises DirectiveError."""
        args = split_line(line)
        if not args:
            return
        name = args[0].lower()
        values = args[1:]
        directive = DIRECTIVES.get(name)
        if directive is not None:
            # Several arguments may come as one quoted string, as in `--save "60 1"`.
            if directive.is_variadic and len(values) == 1 and values[0]:
                values = split_line(values[0])
            elif not directive.is_variadic and len(values) != 1:
                raise DirectiveError(WRONG_COUNT)
            self.config.read(name, values, adding=directive.name in self.seen)
            self.seen.add(directive.name)
        elif name == "include" and len(values) == 1:
            self._include(values[0])
        elif name == "rename-command" and len(values) == 2:
            self.config.renamed_commands.append(Renaming(values[0], values[1], self.place))
        elif name == "user":
            self._add_user(values)
        elif name == LOAD_COMMANDS and len(values) == 1:
            self.config.command_modules.append(values[0])
        elif self.awaits_plug_ins and re.fullmatch(PLUG_IN_NAME, name):
            self.config.plug_in_lines.append((line, self.place))
        elif name == "loadmodule" and values:
            self._load_module(values[0], values[1:])
        elif name.startswith(REDIS_8_PREFIXES):  # a setting of Redis 8's modules that Shoal's do not have
            self.config.skipped_settings.append(name)
        elif name in _UNSUPPORTED:
            raise DirectiveError(_UNSUPPORTED[name])
        elif name not in _RETIRED or len(values) != 1:
            raise DirectiveError(BAD_DIRECTIVE)

    def _load_module(self, path: str, arguments: list[str]) -> None:
        """Apply the options of a `loadmodule` line as directives, and note those that have no effect."""
        for name, value in module_options(path, arguments):
            if value is None:
                self.config.skipped_settings.append(name)
            else:
                self.config.read(name, [value])

    def _add_user(self, args: list[str]) -> None:
        spelled = [arg.encode("utf-8", "surrogateescape") for arg in args]
        try:
            self.config.users.append(read_user_line(spelled, self.config.users))
        except AclError as error:
            raise DirectiveError(str(error)) from None

    def _include(self, pattern: str) -> None:
        """Read the files of an `include` line in its place."""
        if self.depth == MAX_INCLUDE_DEPTH:
            raise DirectiveError("Files include each other without end")
        try:
            included = self.read_include(pattern)
        except OSError as error:
            raise DirectiveError(f"Can't open the included file: {error.strerror}") from None
        self.depth += 1
        for text in included:
            self.read(text)
        self.depth -= 1


def read_plug_in_lines(config: Config) -> None:
    """Set the directives of plug-ins, once these have declared them. Raises ConfigFileError."""
    for directive in DIRECTIVES.values():
        vars(config).setdefault(directive.attribute, directive.default)  # `config` is older than the plug-ins
    reader = ConfigReader(config, lambda pattern: [])
    for line, place in config.plug_in_lines:
        try:
            reader.read_line(line)
        except DirectiveError as error:
            raise ConfigFileError(place, str(error)) from None


def check_combinations(config: Config) -> None:
    """Reject directives that conflict, regardless of their order."""
    if config.cluster_enabled and config.replicaof is not None:
        raise DirectiveError("replicaof directive not allowed in cluster mode")
    if config.cluster_single_shard and not config.cluster_enabled:
        raise DirectiveError("cluster-single-shard needs cluster-enabled yes")
    if config.cluster_sentinel_port and not config.cluster_single_shard:
        raise DirectiveError("cluster-sentinel-port needs cluster-single-shard yes")
    if config.cluster_whole_databases and not config.cluster_enabled:
        raise DirectiveError("cluster-whole-databases needs cluster-enabled yes")
    if config.cluster_databases > 1 and not (config.cluster_single_shard or config.cluster_whole_databases):
        raise DirectiveError(
            "cluster-databases can be more than 1 only with cluster-single-shard yes"
            " or cluster-whole-databases yes"
        )
    if config.cluster_external_port and not config.cluster_enabled:
        raise DirectiveError("cluster-external-port needs cluster-enabled yes")
    check_plain_ports(config)
    check_self_managing(config)


def check_plain_ports(config: Config) -> None:
    """Raise DirectiveError if a standalone node has a plain port, the proxy for non-cluster clients."""
    if (config.cluster_plain_port or config.cluster_plain_tls_port) and not config.cluster_enabled:
        raise DirectiveError("a plain port needs cluster-enabled yes")


def check_self_managing(config: Config) -> None:
    """Raise DirectiveError if `cluster-seeds` or `cluster-layout` conflicts with other directives.

    They need `cluster-secret`, because such nodes trust whatever a name leads to.
    """
    for name in ("cluster-seeds", "cluster-layout"):
        if config.shown(name) and not config.cluster_enabled:
            raise DirectiveError(f"{name} needs cluster-enabled yes")
        if config.shown(name) and not config.cluster_secret:
            raise DirectiveError(f"{name} needs cluster-secret")
    if config.cluster_single_shard and config.cluster_layout and config.cluster_layout.shards > 1:
        raise DirectiveError("cluster-single-shard needs a cluster-layout of 1 shard")


def split_line(line: str) -> list[str]:
    """Split a line into unquoted arguments. Raises DirectiveError for an unclosed quote."""
    try:
        args = split_words(line.encode("utf-8", "surrogateescape"))
    except UnbalancedQuotes:
        raise DirectiveError("Unbalanced quotes in configuration line") from None
    return [arg.decode("utf-8", "surrogateescape") for arg in args]


def split_value(name: str, value: bytes) -> list[str]:
    """Return the arguments in a value of CONFIG SET. Raises ChangeError."""
    text = value.decode("utf-8", "surrogateescape")
    if not DIRECTIVES[name].is_variadic or not text:
        return [text]
    try:
        return split_line(text)
    except DirectiveError:
        raise ChangeError(name, "Invalid argument") from None
