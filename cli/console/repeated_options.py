"""What it means if an option that takes one value is given twice.

Silently dropping the first value would make a command act on less than it was told to. So another value is
refused, unless the option is a setting that an alias or a wrapper may preset. Options that add up declare
argparse's action "append" or "extend".
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Any

_CONNECTION = (
    "user", "pass", "timeout", "cacert", "cacertdir", "cert", "key", "sni", "tls-ciphers", "tls-ciphersuites",
)  # fmt: skip
_SETTINGS = frozenset({
    *(f"--{side}{name}" for side in ("", "from-", "b-") for name in _CONNECTION),
    "--primaries", "--replicas", "--plain-port", "--node-timeout", "--emulate", "--server", "--endpoint",
    "--pipeline", "--slots", "--threshold", "--by", "--as", "--lines", "--last", "--title",
    "--seconds", "--budget", "--hang-timeout", "--max-faults", "--count", "--skip", "--error",
    "--maxmemory", "--interval", "--rounds", "--clients", "--rate", "--seed", "--logs",
})  # fmt: skip
"""The options whose last value counts. They say how a command works, not what it works on."""
_EXCEPTIONS = {
    "up": {"--host", "--port", "--dir"},
    "run": {"--port", "--password"},
    "dashboard": {"--host", "--port"},
    "fault": {"--key"},
}
"""In these commands, an option is a setting although it is none elsewhere, or the reverse."""


class CommandParser(argparse.ArgumentParser):
    """The parser of one command."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.register("action", None, _StoreOnce)
        self.register("action", "store", _StoreOnce)
        self.takes_last_values = False
        """Whether all options are settings, as in redis-cli."""
        self._given: dict[str, object] = {}

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        self._given.clear()
        return super().parse_known_args(args, namespace)

    def is_setting(self, names: Sequence[str]) -> bool:
        exceptions = _EXCEPTIONS.get(self.prog.rpartition(" ")[2], set())
        return self.takes_last_values or not (_SETTINGS ^ exceptions).isdisjoint(names)

    def note_value(self, names: Sequence[str], value: object) -> None:
        """Record the value of an option with these names. Positional arguments have none."""
        if names:
            self.refuse_another(names, self._given.setdefault(names[0], value), value)

    def refuse_another(self, names: Sequence[str], first: object, second: object) -> None:
        """Exit with status 2 if a second value would drop the first."""
        if first != second and not self.is_setting(names):
            self.error(f"{names[0]} is given twice, with different values; give it once")


def command_parser(parser: argparse.ArgumentParser) -> CommandParser:
    """Narrow the type of a parser that argparse hands out."""
    assert isinstance(parser, CommandParser)
    return parser


class _StoreOnce(argparse.Action):
    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: str | None = None,
    ) -> None:
        command_parser(parser).note_value(self.option_strings, values)
        setattr(namespace, self.dest, values)
