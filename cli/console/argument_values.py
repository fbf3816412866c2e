"""Argument types for argparse: addresses, numbers, slot ranges and weights."""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence
from fractions import Fraction

from shoal.cli.console.repeated_options import command_parser
from shoal.cli.network.addresses import HIDDEN_PASSWORD, Address, Seeds, join_seeds, parse_seeds
from shoal.cluster.slots import SLOT_COUNT
from shoal.support.releases import find_release

OMITTED_SEED = "\0"
"""Stands for the local cluster. No real argument can contain NUL."""


def one_server(text: str) -> Seeds:
    """Parse exactly one address or URL."""
    try:
        found = parse_seeds(text)
    except ValueError as problem:
        raise argparse.ArgumentTypeError(str(problem)) from None
    if len(found.addresses) > 1:
        raise argparse.ArgumentTypeError("that is a list; give one address")
    return found


def path_name(text: str) -> str:
    """Accept any path but an empty one, which comes from an unset variable and would select a default."""
    if not text.strip():
        raise argparse.ArgumentTypeError("the path is empty")
    return text


def integer(text: str, minimum: int, maximum: int) -> int:
    """Parse a decimal number within bounds."""
    if not (text.isascii() and text.isdigit() and len(text) < 10 and minimum <= int(text) <= maximum):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from {minimum} to {maximum}")
    return int(text)


def natural(text: str) -> int:
    """Parse an integer of at least 0."""
    return integer(text, 0, 10**9)


def positive(text: str) -> int:
    """Parse an integer of at least 1."""
    return integer(text, 1, 10**9)


def port(text: str) -> int:
    return integer(text, 1, 65535)


def port_or_zero(text: str) -> int:
    return integer(text, 0, 65535)


def seconds(text: str) -> float:
    if not 0 <= (value := float(text)) <= 10**9:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds")
    return value


def positive_seconds(text: str) -> float:
    if not (value := seconds(text)):
        raise argparse.ArgumentTypeError("it must be more than 0 seconds")
    return value


def slot_amount(text: str) -> int:
    """Parse a number of slots, at least one."""
    if "," in text or "-" in text[1:]:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of slots; to name slots, use --ranges")
    return integer(text, 1, SLOT_COUNT)


def ranges(text: str) -> Sequence[tuple[int, int]]:
    """Parse single slots and inclusive ranges, such as `0-99,200`."""
    ranges: list[tuple[int, int]] = []
    for part in text.split(","):
        first, dash, last = (arg.strip() for arg in part.partition("-"))
        start = integer(first, 0, SLOT_COUNT - 1)
        end = integer(last, start, SLOT_COUNT - 1) if dash else start
        ranges.append((start, end))
    return ranges


def weight(text: str) -> tuple[str, Fraction]:
    """Parse `NODE=WEIGHT`, with the weight as an exact fraction."""
    node, _, weight = text.rpartition("=")
    is_decimal = len(weight) < 20 and weight.replace(".", "", 1).isdigit()
    try:
        value = Fraction(weight) if is_decimal else Fraction(-1)
    except ValueError:
        value = Fraction(-1)
    if not node or value < 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not NODE=WEIGHT, such as 127.0.0.1:7001=1.5")
    return node, value


def percentage(text: str) -> float:
    """Parse a number from 0 to 100."""
    try:
        value = float(text)
    except ValueError:
        value = -1.0
    if not 0 <= value <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a percentage")
    return value


def byte_rate(text: str) -> int:
    """Parse bytes per second, such as `500kB` or `1.5MB/s`. A unit is 1,024 times the one before."""
    match = re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]{1,6})?) ?(?:([kmg])i?)?b?(?:/s)?", text.lower())
    value = int(float(match[1]) * 1024 ** " kmg".index(match[2] or " ")) if match else 0
    if not 1024 <= value < 1 << 50:
        raise argparse.ArgumentTypeError(f"{text!r} is not a rate of at least 1kB per second, such as 10MB")
    return value


def apply_url(url: Seeds, options: argparse.Namespace) -> None:
    """Set the options that a URL implies, and keep it as `options.url` for its other settings."""
    options.tls |= url.tls
    if url.database or options.database is None:  # /0 does not override -n
        options.database = url.database
    if url.password is not None and not (url.password == HIDDEN_PASSWORD and options.password):
        options.user = url.user
        options.password = url.password
    elif url.user is not None:
        options.user = options.user or url.user
    if url.addresses:
        options.url = url


class SeedAction(argparse.Action):
    """Parses seed addresses, including redis-cli's `HOST PORT` form. A URL may also set the credentials."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: str | Sequence[object] | None,
        option_string: str | None = None,
    ) -> None:
        args = [values] if isinstance(values, str) else [str(arg) for arg in values or ()]
        if len(args) == 2 and args[1].isdecimal() and _is_bare_host(args[0]):
            args = [":".join(args)]
        try:
            is_given = args and values != OMITTED_SEED
            seeds = join_seeds(list(map(parse_seeds, args))) if is_given else Seeds(())
        except ValueError as problem:
            parser.error(str(problem))
        command_parser(parser).note_value(self.option_strings, args)
        apply_url(seeds, namespace)
        setattr(namespace, self.dest, self.value(seeds.addresses))

    def value(self, addresses: Sequence[Address]) -> object:
        return tuple(addresses)


class NodeAction(SeedAction):
    """Like `SeedAction`, for exactly one node."""

    def value(self, addresses: Sequence[Address]) -> object:
        if len(addresses) != 1:
            raise argparse.ArgumentError(self, "give one address")
        return addresses[0]


def _is_bare_host(text: str) -> bool:
    """Whether the text is neither a port nor `HOST:PORT`. An IPv6 address has more colons."""
    return not text.isdecimal() and text.count(":") != 1


def release_name(text: str) -> str:
    """A server that nodes can emulate."""
    try:
        return str(find_release(text))
    except ValueError as problem:
        raise argparse.ArgumentTypeError(str(problem)) from None
