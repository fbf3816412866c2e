"""Directives with a syntax of their own."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.dataset.algorithms.numbers import parse_float, parse_integer
from shoal.node.resp.floats import format_float
from shoal.node.server.config.directive_types import (
    WRONG_COUNT,
    Directive,
    DirectiveError,
    Words,
    in_units,
    memory_size,
)
from shoal.support.lazy_dataclasses import dataclass

MAX_BIND_ADDRESSES = 16


class BindAddresses(Words):
    """`bind`: the addresses to listen on. An empty list disables TCP.

    A leading `-` marks an optional address, and `*` means every IPv4 address.
    """

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        if len(args) > MAX_BIND_ADDRESSES:
            raise DirectiveError("Too many bind addresses specified.")
        return super().read(args, current)


SaveRules = tuple[tuple[int, int], ...]
"""Pairs of (seconds, changes): save once both have accumulated since the last snapshot."""


class SavePoints(Directive[SaveRules]):
    """`save <seconds> <changes> …`. An empty argument disables automatic snapshots."""

    is_variadic = True

    def read(self, args: Sequence[str], current: SaveRules) -> SaveRules:
        if list(args) == [""]:
            return ()
        numbers = [_integer(arg) for arg in args]
        if len(numbers) % 2:
            raise DirectiveError("Invalid save parameters")
        rules: list[tuple[int, int]] = []
        for seconds, changes in zip(numbers[::2], numbers[1::2], strict=True):
            if seconds is None or changes is None or seconds < 1 or changes < 0:
                raise DirectiveError("Invalid save parameters")
            rules.append((seconds, changes))
        return tuple(rules)

    def joined(self, earlier: SaveRules, later: SaveRules) -> SaveRules:
        """Each `save` line adds a rule, and an empty one drops those before it."""
        return earlier + later if later else ()

    def show(self, value: SaveRules) -> str:
        return " ".join(f"{seconds} {changes}" for seconds, changes in value)

    def file_lines(self, value: SaveRules) -> list[str]:
        return [f"{seconds} {changes}" for seconds, changes in value] or ['""']


@dataclass(frozen=True, slots=True)
class BufferLimit:
    """Limits on unsent output; 0 means none. The soft limit may be exceeded for `soft_seconds`."""

    hard_bytes: int
    soft_bytes: int
    soft_seconds: int

    @property
    def sizes(self) -> tuple[int, int]:
        return self.hard_bytes, self.soft_bytes


BufferLimits = dict[str, BufferLimit]
"""By class of client: normal, replica, pubsub."""


class OutputBufferLimits(Directive[BufferLimits]):
    """`client-output-buffer-limit <class> <hard> <soft> <seconds> …`. Other classes keep their limits."""

    is_variadic = True

    def read(self, args: Sequence[str], current: BufferLimits) -> BufferLimits:
        if len(args) % 4:
            raise DirectiveError("Wrong number of arguments in buffer limit configuration.")
        limits = dict(current)
        for start in range(0, len(args), 4):
            client_class = _CLIENT_CLASSES.get(args[start].lower())
            if client_class is None:
                raise DirectiveError("Invalid client class specified in buffer limit configuration.")
            hard = memory_size(args[start + 1])
            soft = memory_size(args[start + 2])
            seconds = _integer(args[start + 3])
            if hard is None or soft is None or seconds is None or seconds < 0:
                raise DirectiveError(
                    "Error in hard, soft or soft_seconds setting in buffer limit configuration."
                )
            limits[client_class] = BufferLimit(hard, soft, seconds)
        return limits

    def show(self, value: BufferLimits) -> str:
        return " ".join(
            f"{'slave' if name == 'replica' else name}"
            f" {limit.hard_bytes} {limit.soft_bytes} {limit.soft_seconds}"
            for name, limit in value.items()
        )

    def file_lines(self, value: BufferLimits) -> list[str]:
        return [
            f"{name} {in_units(limit.hard_bytes)} {in_units(limit.soft_bytes)} {limit.soft_seconds}"
            for name, limit in value.items()
        ]


_CLIENT_CLASSES = {"normal": "normal", "slave": "replica", "replica": "replica", "pubsub": "pubsub"}


class OomScores(Directive[tuple[int, ...]]):
    """`oom-score-adj-values <primary> <replica> <background child>`."""

    is_variadic = True

    def read(self, args: Sequence[str], current: tuple[int, ...]) -> tuple[int, ...]:
        if len(args) != 3:
            raise DirectiveError(WRONG_COUNT)
        scores: list[int] = []
        for arg in args:
            score = _integer(arg)
            if score is None or not -2000 <= score <= 2000:
                raise DirectiveError("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")
            scores.append(score)
        return tuple(scores)

    def show(self, value: tuple[int, ...]) -> str:
        return " ".join(map(str, value))

    def file_lines(self, value: tuple[int, ...]) -> list[str]:
        return [self.show(value)]


ALL_EVENT_CLASSES = "g$lshzxetda"
"""What `A` stands for."""

_OTHER_EVENT_CLASSES = "KEmSTIV"
_NEW_KEY_CLASS = "n"


class KeyspaceEvents(Directive[str]):
    """`notify-keyspace-events`: one letter per event class. The stored value has `A` expanded."""

    def parse(self, arg: str) -> str:
        wanted = set(arg.replace("A", ALL_EVENT_CLASSES))
        known = ALL_EVENT_CLASSES + _NEW_KEY_CLASS + _OTHER_EVENT_CLASSES
        if not wanted <= set(known):
            raise DirectiveError("Invalid event class character. Use 'Ag$lshzxeKEtmdnaSTIV'.")
        return "".join(letter for letter in known if letter in wanted)

    def show(self, value: str) -> str:
        if set(ALL_EVENT_CLASSES) <= set(value):
            return "A" + "".join(letter for letter in value if letter not in ALL_EVENT_CLASSES)
        return value


PrimaryAddress = tuple[str, int] | None


class PrimaryOf(Directive[PrimaryAddress]):
    """`replicaof <host> <port>`, or `no one`."""

    is_variadic = True

    def read(self, args: Sequence[str], current: PrimaryAddress) -> PrimaryAddress:
        if len(args) != 2:
            raise DirectiveError(WRONG_COUNT)
        if [arg.lower() for arg in args] == ["no", "one"]:
            return None
        port = _integer(args[1])
        if port is None or not 0 <= port <= 65535:
            raise DirectiveError("Invalid master port")
        return args[0], port

    def show(self, value: PrimaryAddress) -> str:
        return "" if value is None else f"{value[0]} {value[1]}"

    def file_lines(self, value: PrimaryAddress) -> list[str]:
        return [] if value is None else [self.show(value)]


class Percentiles(Directive[tuple[float, ...]]):
    """`latency-tracking-info-percentiles`: which percentiles INFO latencystats prints."""

    is_variadic = True

    def read(self, args: Sequence[str], current: tuple[float, ...]) -> tuple[float, ...]:
        if list(args) == [""]:
            return ()
        percentiles: list[float] = []
        for arg in args:
            percentile = parse_float(arg.encode("utf-8", "surrogateescape"))
            if percentile is None:
                raise DirectiveError("Invalid latency-tracking-info-percentiles parameters")
            if not 0 <= percentile <= 100:
                raise DirectiveError(
                    "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]"
                )
            percentiles.append(percentile)
        return tuple(percentiles)

    def show(self, value: tuple[float, ...]) -> str:
        return " ".join(format_float(percentile).decode() for percentile in value)

    def file_lines(self, value: tuple[float, ...]) -> list[str]:
        return [self.show(value) or '""']


def _integer(arg: str) -> int | None:
    return parse_integer(arg.encode("utf-8", "surrogateescape"))
