"""Derives from the declarations which versions of Redis and Valkey have a command or an argument."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from shoal.node.commands.origins import DEFAULT_ORIGIN, Origin
from shoal.node.commands.registry import PLUG_IN_NAMES, is_from
from shoal.node.commands.spec import Arg, CommandSpec
from shoal.support.releases import RELEASES, Release, Series, series_of

_FORK = (7, 2)
"""The version of Redis with which Valkey began."""
_MODULES = "shoal.node.modules"
_BUNDLED_SINCE = (8, 0)
"""The first Redis that comes with the modules. Their commands declare the versions of the modules."""


class Availability(NamedTuple):
    """The first version of each product that has something, or None if none has."""

    redis: Series | None
    valkey: Series | None

    def includes(self, release: Release) -> bool:
        first = self.valkey if release.is_valkey else self.redis
        return first is not None and first <= release.series

    def __str__(self) -> str:
        firsts = (("Redis", self.redis), ("Valkey", self.valkey))
        return " or ".join(f"{product} {first[0]}.{first[1]}" for product, first in firsts if first)


EVERYWHERE = Availability((0, 0), (0, 0))


@cache
def availability(since: str | None, origin: Origin) -> Availability:
    """Combine the declared facts about an argument, a form or a command."""
    if origin.only_in == "shoal":
        return EVERYWHERE
    if origin.only_in == "valkey":
        return Availability(None, series_of(origin.valkey or since or ""))
    redis = series_of(origin.redis or since or "0.0")
    if origin.valkey:
        return Availability(redis, series_of(origin.valkey))
    return Availability(redis, _FORK if redis <= _FORK else None)


def availability_of(spec: CommandSpec) -> Availability:
    """Return a command's availability. Plug-ins and the commands between nodes are not restricted."""
    if spec.plug_in is not None or spec.internal:
        return EVERYWHERE
    if is_from(spec, _MODULES):
        return Availability(max(series_of(spec.since), _BUNDLED_SINCE), None)
    if spec.handler is None and any(child.plug_in for child in spec.subcommands.values()):
        return EVERYWHERE
    return availability(spec.since, spec.origin)


def has_module(release: Release, name: str) -> bool:
    """Whether the release would list this module or plug-in."""
    is_built_in = any(
        listed == name and package.startswith(f"{_MODULES}.") for package, listed in PLUG_IN_NAMES.items()
    )
    return not is_built_in or Availability(_BUNDLED_SINCE, None).includes(release)


def as_in(release: Release, spec: CommandSpec) -> CommandSpec | None:
    """Return a declaration without the arguments and subcommands that the release lacks, or None."""
    if not availability_of(spec).includes(release):
        return None
    if spec.plug_in is not None:
        return spec
    children = {name: kept for name, child in spec.subcommands.items() if (kept := as_in(release, child))}
    arguments = _arguments_in(release, spec.arguments)
    arity = spec.arity
    if len(arguments) < len(spec.arguments) and all(map(_is_one_word, arguments)):
        arity = spec.min_args
    return replace(spec, arity=arity, arguments=arguments, subcommands=children)


def _arguments_in(release: Release, arguments: Sequence[Arg]) -> tuple[Arg, ...]:
    return tuple(
        replace(each, origin=DEFAULT_ORIGIN, arguments=_arguments_in(release, each.arguments))
        for each in arguments
        if availability(each.since, each.origin).includes(release)
    )


def _is_one_word(argument: Arg) -> bool:
    return not (argument.optional or argument.multiple or argument.token or argument.arguments)


def varies(spec: CommandSpec) -> bool:
    """Whether any release lacks the command, or one of its arguments or forms."""
    return bool(spec.forms) or not all(
        map(_is_in_all_releases, {availability_of(spec), *_of_arguments(spec)})
    )


def lacks_argument(release: Release, spec: CommandSpec) -> bool:
    """Whether the release lacks any of a command's arguments."""
    return not all(each.includes(release) for each in _of_arguments(spec))


@cache
def _is_in_all_releases(available: Availability) -> bool:
    return all(map(available.includes, RELEASES.values()))


def _of_arguments(spec: CommandSpec) -> Iterator[Availability]:
    waiting = list(spec.arguments) if spec.plug_in is None else []
    while waiting:
        argument = waiting.pop()
        waiting += argument.arguments
        yield availability(argument.since, argument.origin)
