"""ZUNION, ZINTER, ZDIFF, their STORE variants, and ZINTERCARD. Members of a plain set score 1."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from shoal.lazy_dataclasses import dataclass
from shoal.node.commands.call import Call
from shoal.node.commands.counts import require_count
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.results import store_result
from shoal.node.commands.sorted_set.negative_zero import sorted_set_of
from shoal.node.commands.spec import Arg, Flag, KeyUse, counted_keys, key_arg, key_at, token
from shoal.node.dataset.algorithms.numbers import require_float, require_integer
from shoal.node.dataset.database import WRONG_TYPE
from shoal.node.dataset.structures import long_calls
from shoal.node.dataset.types.sorted_set_algebra import (
    Aggregate,
    Source,
    add,
    difference,
    greater,
    intersection,
    lesser,
    union,
)
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue
from shoal.node.resp.replies import CommandError, PairList, Reply

_AGGREGATES: dict[bytes, Aggregate] = {b"SUM": add, b"MIN": lesser, b"MAX": greater}


# --- arguments -------------------------------------------------------------------------------------


@dataclass(slots=True)
class Combination:
    """The sources and options of one command."""

    sources: list[Source]
    aggregate: Aggregate = add
    with_scores: bool = False
    limit: int = 0


def parse_combination(
    call: Call, name: str, numkeys: bytes, rest: Sequence[bytes], options: frozenset[bytes]
) -> Combination:
    """Parse `numkeys key [key …]` and the options that are allowed by `options`."""
    size = require_integer(numkeys)
    if size < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
    if size > len(rest):
        raise CommandError(SYNTAX_ERROR)
    request = Combination([_read_source(call, key) for key in rest[:size]])
    position = size
    while position < len(rest):
        arg, left = rest[position].upper(), len(rest) - position - 1
        if arg not in options:
            raise CommandError(SYNTAX_ERROR)
        if arg == b"WITHSCORES":
            request.with_scores = True
            position += 1
        elif arg == b"WEIGHTS" and left >= size:
            for source, weight in zip(request.sources, rest[position + 1 :], strict=False):
                source.weight = require_float(weight, "ERR weight value is not a float")
            position += 1 + size
        elif arg == b"AGGREGATE" and left and rest[position + 1].upper() in _AGGREGATES:
            request.aggregate = _AGGREGATES[rest[position + 1].upper()]
            position += 2
        elif arg == b"LIMIT" and left:
            request.limit = require_count(rest[position + 1], "ERR LIMIT can't be negative")
            position += 2
        else:
            raise CommandError(SYNTAX_ERROR)
    return request


def _read_source(call: Call, key: bytes) -> Source:
    match call.db.read(key):
        case None:
            return Source(SetValue())
        case SetValue() | SortedSet() as members:
            return Source(members)
        case _:
            raise CommandError(WRONG_TYPE)


_READ = KeyUse.RO | KeyUse.ACCESS
_WITHSCORES = token("WITHSCORES", optional=True)
_WEIGHTS = (
    Arg("weight", "integer", token="WEIGHTS", optional=True, multiple=True),
    Arg(
        "aggregate",
        "oneof",
        token="AGGREGATE",
        optional=True,
        arguments=(token("SUM"), token("MIN"), token("MAX")),
    ),
)
_READ_KEYS = (counted_keys(_READ, count_at=1),)
_READ_ARGUMENTS = (Arg("numkeys", "integer"), key_arg(multiple=True))
_STORE_KEYS = (key_at(1, KeyUse.OW | KeyUse.UPDATE), counted_keys(_READ, count_at=2))
_STORE_ARGUMENTS = (key_arg("destination"), Arg("numkeys", "integer"), key_arg(spec=1, multiple=True))

_WEIGHTED = frozenset({b"WEIGHTS", b"AGGREGATE"})
_SCORED = frozenset({b"WITHSCORES"})


# --- returned --------------------------------------------------------------------------------------


def _reply(scores: dict[bytes, float], with_scores: bool) -> Reply:
    ordered = [(score, member) for member, score in scores.items()]
    long_calls.sort(ordered)
    members = [member for _, member in ordered]
    return PairList(members, [score for score, _ in ordered]) if with_scores else members


@command(
    "ZUNION",
    arity=-3,
    flags=Flag.READONLY,
    group="sorted-set",
    since="6.2.0",
    complexity="O(N)+O(M*log(M)) for N members in all the sources and M in the result.",
    summary="Returns the members that are in any of the sorted sets, combining their scores.",
    keys=_READ_KEYS,
    arguments=(*_READ_ARGUMENTS, *_WEIGHTS, _WITHSCORES),
)
def zunion(call: Call, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zunion", numkeys, rest, _WEIGHTED | _SCORED)
    return _reply(union(request.sources, request.aggregate), request.with_scores)


@command(
    "ZINTER",
    arity=-3,
    flags=Flag.READONLY,
    group="sorted-set",
    since="6.2.0",
    complexity="O(N*K)+O(M*log(M)) for K sources, N members in the smallest and M in the result.",
    summary="Returns the members that are in all of the sorted sets, combining their scores.",
    keys=_READ_KEYS,
    arguments=(*_READ_ARGUMENTS, *_WEIGHTS, _WITHSCORES),
)
def zinter(call: Call, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zinter", numkeys, rest, _WEIGHTED | _SCORED)
    return _reply(dict(intersection(request.sources, request.aggregate)), request.with_scores)


@command(
    "ZDIFF",
    arity=-3,
    flags=Flag.READONLY,
    group="sorted-set",
    since="6.2.0",
    complexity="O(L + M*log(M)) for L members in all the sources and M in the result.",
    summary="Returns the members that are only in the first sorted set.",
    keys=_READ_KEYS,
    arguments=(*_READ_ARGUMENTS, _WITHSCORES),
)
def zdiff(call: Call, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zdiff", numkeys, rest, _SCORED)
    return _reply(difference(request.sources), request.with_scores)


@command(
    "ZINTERCARD",
    arity=-3,
    flags=Flag.READONLY,
    group="sorted-set",
    since="7.0.0",
    complexity="O(N*K) for K sources, where the smallest has N members.",
    summary="Returns the size of a sorted set intersection, up to an optional limit.",
    keys=_READ_KEYS,
    arguments=(*_READ_ARGUMENTS, Arg("limit", "integer", token="LIMIT", optional=True)),
)
def zintercard(call: Call, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zintercard", numkeys, rest, frozenset({b"LIMIT"}))
    common = intersection(request.sources, request.aggregate)
    return sum(1 for _ in islice(common, request.limit or None))


# --- stored ----------------------------------------------------------------------------------------


@command(
    "ZUNIONSTORE",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="sorted-set",
    since="2.0.0",
    complexity="O(N)+O(M*log(M)) for N members in all the sources and M in the result.",
    summary="Stores the members that are in any of the sorted sets, combining their scores.",
    keys=_STORE_KEYS,
    arguments=(*_STORE_ARGUMENTS, *_WEIGHTS),
)
def zunionstore(call: Call, destination: bytes, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zunionstore", numkeys, rest, _WEIGHTED)
    result = sorted_set_of(call, union(request.sources, request.aggregate))
    return store_result(call, destination, result, "zunionstore")


@command(
    "ZINTERSTORE",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="sorted-set",
    since="2.0.0",
    complexity="O(N*K)+O(M*log(M)) for K sources, N members in the smallest and M in the result.",
    summary="Stores the members that are in all of the sorted sets, combining their scores.",
    keys=_STORE_KEYS,
    arguments=(*_STORE_ARGUMENTS, *_WEIGHTS),
)
def zinterstore(call: Call, destination: bytes, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zinterstore", numkeys, rest, _WEIGHTED)
    result = sorted_set_of(call, dict(intersection(request.sources, request.aggregate)))
    return store_result(call, destination, result, "zinterstore")


@command(
    "ZDIFFSTORE",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="sorted-set",
    since="6.2.0",
    complexity="O(L + M*log(M)) for L members in all the sources and M in the result.",
    summary="Stores the members that are only in the first sorted set.",
    keys=_STORE_KEYS,
    arguments=_STORE_ARGUMENTS,
)
def zdiffstore(call: Call, destination: bytes, numkeys: bytes, *rest: bytes) -> Reply:
    request = parse_combination(call, "zdiffstore", numkeys, rest, frozenset())
    result = sorted_set_of(call, difference(request.sources))
    return store_result(call, destination, result, "zdiffstore")
