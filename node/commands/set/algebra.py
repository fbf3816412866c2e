"""SUNION, SINTER, SDIFF, their STORE variants, and SINTERCARD."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat

from shoal.node.commands.call import Call
from shoal.node.commands.counts import parse_intersection_limit
from shoal.node.commands.registry import command
from shoal.node.commands.results import store_result
from shoal.node.commands.spec import Arg, Flag, KeyUse, all_keys, counted_keys, key_arg, key_at
from shoal.node.dataset.structures.long_calls import in_parts
from shoal.node.dataset.structures.table import LOOKUP_COST
from shoal.node.dataset.structures.table_algebra import common_keys
from shoal.node.dataset.types.values import SetValue
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import Reply, SetReply

_READ = KeyUse.RO | KeyUse.ACCESS
_EMPTY = SetValue()
_PART = 64
_KEYS = (key_arg(multiple=True),)
_DESTINATION_AND_KEYS = (key_arg("destination"), key_arg(spec=1, multiple=True))
_OVERWRITE_FROM_SETS = (key_at(1, KeyUse.OW | KeyUse.UPDATE), key_at(2, _READ, last=-1))


@command(
    "SUNION",
    arity=-2,
    flags=Flag.READONLY,
    group="set",
    since="1.0.0",
    complexity="O(N) for N members in all the sets.",
    summary="Returns the members that are in any of the sets.",
    keys=all_keys(_READ),
    arguments=_KEYS,
    tips=("nondeterministic_output_order",),
)
def sunion(call: Call, *keys: bytes) -> Reply:
    return SetReply(list(union(_read_sets(call, keys))))


@command(
    "SINTER",
    arity=-2,
    flags=Flag.READONLY,
    group="set",
    since="1.0.0",
    complexity="O(N*M) for M sets, where the smallest has N members.",
    summary="Returns the members that are in all of the sets.",
    keys=all_keys(_READ),
    arguments=_KEYS,
    tips=("nondeterministic_output_order",),
)
def sinter(call: Call, *keys: bytes) -> Reply:
    return SetReply(list(intersection(_read_sets(call, keys))))


@command(
    "SDIFF",
    arity=-2,
    flags=Flag.READONLY,
    group="set",
    since="1.0.0",
    complexity="O(N) for N members in all the sets.",
    summary="Returns the members that are only in the first set.",
    keys=all_keys(_READ),
    arguments=_KEYS,
    tips=("nondeterministic_output_order",),
)
def sdiff(call: Call, *keys: bytes) -> Reply:
    return SetReply(list(iter_difference(_read_sets(call, keys))))


@command(
    "SINTERCARD",
    arity=-3,
    flags=Flag.READONLY,
    group="set",
    since="7.0.0",
    complexity="O(N*M) for M sets, where the smallest has N members.",
    summary="Returns the size of a set intersection, up to an optional limit.",
    keys=(counted_keys(_READ, count_at=1),),
    arguments=(
        Arg("numkeys", "integer"),
        key_arg(multiple=True),
        Arg("limit", "integer", token="LIMIT", optional=True),
    ),
)
def sintercard(call: Call, numkeys: bytes, *rest: bytes) -> Reply:
    keys, limit = parse_intersection_limit(numkeys, rest)
    return len(list(islice(intersection(_read_sets(call, keys)), limit or None)))


@command(
    "SUNIONSTORE",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="set",
    since="1.0.0",
    complexity="O(N) for N members in all the sets.",
    summary="Stores the members that are in any of the sets.",
    keys=_OVERWRITE_FROM_SETS,
    arguments=_DESTINATION_AND_KEYS,
)
def sunionstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return store_result(call, destination, stored_union(_read_sets(call, keys)), "sunionstore")


@command(
    "SINTERSTORE",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="set",
    since="1.0.0",
    complexity="O(N*M) for M sets, where the smallest has N members.",
    summary="Stores the members that are in all of the sets.",
    keys=_OVERWRITE_FROM_SETS,
    arguments=_DESTINATION_AND_KEYS,
)
def sinterstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return store_result(call, destination, SetValue.of(intersection(_read_sets(call, keys))), "sinterstore")


@command(
    "SDIFFSTORE",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="set",
    since="1.0.0",
    complexity="O(N) for N members in all the sets.",
    summary="Stores the members that are only in the first set.",
    keys=_OVERWRITE_FROM_SETS,
    arguments=_DESTINATION_AND_KEYS,
)
def sdiffstore(call: Call, destination: bytes, *keys: bytes) -> Reply:
    return store_result(call, destination, SetValue.of(iter_difference(_read_sets(call, keys))), "sdiffstore")


def _read_sets(call: Call, keys: Iterable[bytes]) -> list[SetValue]:
    """The sets of these keys, empty ones for missing keys; WRONGTYPE before anything is computed."""
    return [call.db.read_as(key, SetValue) or _EMPTY for key in keys]


def union(sets: Sequence[SetValue]) -> set[bytes]:
    return set[bytes]().union(*sets)


def stored_union(sets: Sequence[SetValue]) -> SetValue:
    """Return the union as a new value. It starts from a copy-on-write copy of the largest set."""
    largest = max(sets, key=len)
    result = largest.copied()
    for other in sets:
        if other is not largest:
            result.put_all(zip(other, repeat(0)))  # a set is a table whose values are all 0
    return result


def intersection(sets: Sequence[SetValue]) -> Iterator[bytes]:
    """Yield the intersection by iterating over the smallest set and probing the others."""
    smallest, *others = sorted(sets, key=len)
    common = common_keys(smallest, others[0]) if others else iter(smallest)
    return _also_in_all(common, others[1:]) if len(others) > 1 else common


def _also_in_all(members: Iterator[bytes], sets: Sequence[SetValue]) -> Iterator[bytes]:
    """Yield the members that are in all these sets.

    It filters a batch at a time. A chain of lazy filters, one for each set, could overflow the C stack.
    """
    while part := list(islice(members, _PART)):
        for other in sets:
            if not (part := list(filter(other.__contains__, part))):
                break
        yield from part


def iter_difference(sets: Sequence[SetValue]) -> Iterator[bytes]:
    """Iterate over the members of the first set that are in no other.

    Probing compiled sets for each member is faster than `difference`, unless most of them are small.
    """
    first, *others = sets
    if not (IS_COMPILED and 0 < len(first) * len(others) <= 2 * sum(map(len, sets))):
        return in_parts(difference(sets))  # in batches, so that the heartbeat thread can run
    left = first.keys_not_in(others[0])
    for other in others[1:]:
        left = iter([member for member in left if member not in other])
    return left


def difference(sets: Sequence[SetValue]) -> set[bytes]:
    """Subtract the other sets from the first, by iteration or lookup, whichever is faster.

    The number of steps never exceeds the total number of members.
    """
    left = set(sets[0])
    for other in sets[1:]:
        if len(other) < LOOKUP_COST * len(left):
            left.difference_update(other)
        else:
            left = {member for member in left if member not in other}
    return left
