"""Builds a `Config` from the command line and the files that it names.

The syntax is redis-server's: `[redis.conf] [-] [--directive argument …] …`. The file is read first, then
standard input (for `-`), then the directives on the command line. The last value of a directive wins.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from typing import Protocol

from shoal import __version__
from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import (
    NO_SENTINEL,
    ConfigFileError,
    ConfigReader,
    ConfigText,
    check_combinations,
    split_line,
)
from shoal.node.server.config.directive_types import DirectiveError, in_quotes
from shoal.node.server.config.versions import REDIS_VERSION
from shoal.support.lazy_dataclasses import dataclass

USAGE = """\
Usage: shoal-server [/path/to/redis.conf] [--directive value ...] [-]
       shoal-server -v | --version
       shoal-server -h | --help

Any directive can be given as --name followed by its arguments. The last value wins.
A lone - reads more directives from standard input.

Examples:
       shoal-server
       shoal-server /etc/redis/6379.conf --loglevel verbose
       shoal-server --port 7000 --cluster-enabled yes --save ""
       echo "maxmemory 128mb" | shoal-server -
"""

VERSION = f"Redis server v={REDIS_VERSION} sha=00000000:0 compatible: Shoal server v={__version__}"
"""Test fixtures and installers read the first words, and choose their directives by the first number.

RLTest takes it to end at " sha=".
"""

_WILDCARD = re.compile(r"[*?[]")


class StartupStopped(Exception):  # noqa: N818
    """Exit instead of serving. `text` is printed, to standard error unless `status` is 0."""

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.text = text
        self.status = status


class Files(Protocol):
    """The file access that startup needs. The runtime implements it."""

    def absolute(self, path: str) -> str:
        """Return the absolute form of a path."""

    def read(self, path: str) -> str:
        """Return a file's text, decoded with surrogateescape. Raises OSError."""

    def matching(self, pattern: str) -> list[str]:
        """The paths that match a shell pattern, sorted. A plain path always matches itself."""

    def standard_input(self) -> str:
        """Read standard input to its end."""


@dataclass(frozen=True, slots=True)
class CommandLine:
    """A parsed command line. `directives` holds its `--name value` arguments as configuration lines."""

    file: str | None
    reads_standard_input: bool
    directives: str


def parse_command_line(arguments: Sequence[str]) -> CommandLine:
    """Parse the arguments after the program's name. Raises StartupStopped for --help, --version and so on."""
    if arguments:
        _handle_special_flag(arguments[0])
    file = arguments[0] if arguments and not arguments[0].startswith("-") else None
    reads_standard_input = False
    lines: list[str] = []
    expects_value = False
    for position in range(0 if file is None else 1, len(arguments)):
        arg = arguments[position]
        is_last = position == len(arguments) - 1
        if arg == "-" and (position == 0 or is_last):
            reads_standard_input = True
        # As in Redis, the argument after a name is its value, even if it begins with two hyphens.
        elif arg.startswith("--") and not expects_value:
            lines.append(arg[2:])
            expects_value = _is_name_only(arg)
            # The exception is `--save` without a value, which turns snapshots off.
            if arg == "--save" and (is_last or arguments[position + 1].startswith("--")):
                lines[-1] += ' ""'
                expects_value = False
        else:
            if not lines:
                lines.append("")
            lines[-1] += f" {in_quotes(arg)}"
            expects_value = False
    return CommandLine(file, reads_standard_input, "\n".join(lines))


def _handle_special_flag(arg: str) -> None:
    if arg in ("-v", "--version"):
        raise StartupStopped(VERSION, 0)
    if arg in ("-h", "--help"):
        raise StartupStopped(USAGE, 0)
    if arg in ("--test-memory", "--check-system"):
        raise StartupStopped(f"shoal-server does not test the machine: {arg} is not supported", 1)
    if arg == "--sentinel":
        raise StartupStopped(NO_SENTINEL, 1)


def _is_name_only(arg: str) -> bool:
    """Whether an option such as `--port` lacks its value, which `"--port 7000"` has in the same argument."""
    try:
        return len(split_line(arg)) == 1
    except DirectiveError:
        return True


def load_config(command_line: CommandLine, files: Files, defaults: str = "") -> Config:
    """Read all sources of configuration in order, after `defaults`. Raises StartupStopped on an error.

    `defaults` is the configuration lines in the environment variable SHOAL_DEFAULTS. A line that may set a
    plug-in's directive is only kept. `read_plug_in_lines` checks and applies it once the plug-ins are loaded.
    """
    config = Config()
    reader = ConfigReader(config, lambda pattern: _included(pattern, config.dir, files), awaits_plug_ins=True)
    texts = [ConfigText("SHOAL_DEFAULTS", defaults)]
    if command_line.file is not None:
        config.file = files.absolute(command_line.file)
        try:
            text = files.read(config.file)
        except OSError as error:
            reason = f"Fatal error, can't open config file '{config.file}': {error.strerror}"
            raise StartupStopped(reason, 1) from None
        texts.append(ConfigText(f"the configuration file '{config.file}'", text))
    if command_line.reads_standard_input:
        try:
            text = files.standard_input()
        except OSError as error:
            reason = f"Fatal error, can't read the configuration from standard input: {error.strerror}"
            raise StartupStopped(reason, 1) from None
        texts.append(ConfigText("the configuration from standard input", text))
    texts.append(ConfigText("the command line", command_line.directives))
    try:
        for source in texts:
            reader.read(source)
        check_combinations(config)
    except ConfigFileError as error:
        raise StartupStopped(str(error), 1) from None
    except DirectiveError as error:
        raise StartupStopped(str(ConfigFileError("", str(error))), 1) from None
    return config


def _included(pattern: str, directory: str, files: Files) -> list[ConfigText]:
    """Read the files that match. A relative pattern starts from the current value of `dir`."""
    if _WILDCARD.search(pattern):
        # A wildcard in the directory's own name must match only itself.
        escaped = _WILDCARD.sub(r"[\g<0>]", directory)
        paths = files.matching(posixpath.join(escaped, pattern).removeprefix("./"))
    else:
        paths = [posixpath.join(directory, pattern).removeprefix("./")]
    return [ConfigText(f"the configuration file '{path}'", files.read(path)) for path in paths]
