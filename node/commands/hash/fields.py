"""HSET, HGET, HDEL, HINCRBY and the other commands on hash fields and their values.

`change_hash` is given the fields that a write uses, and on a primary first deletes those that have expired.
Reads hide or delete expired fields too. `put` clears a field's TTL, and `replace` keeps it. An error with
`is_conflict` is due to the stored value, and does not stop an AOF's load.
"""

from __future__ import annotations

from fractions import Fraction

from shoal.node.commands.call import Call
from shoal.node.commands.hash.events import fields_changed
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key
from shoal.node.dataset.algorithms.numbers import (
    INT64_MAX,
    INT64_MIN,
    NOT_A_FLOAT,
    add_as_long_double,
    parse_integer,
    parse_long_double,
    require_integer,
)
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, new_hash
from shoal.node.resp.replies import OK, BulkPairs, CommandError, Reply

_READ = KeyUse.RO | KeyUse.ACCESS
_FIELD_VALUES = (key_arg(), block("field_value", Arg("field"), Arg("value"), multiple=True))


# --- writing ---------------------------------------------------------------------------------------


@command(
    "HSET",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(N) for N fields set.",
    summary="Sets hash fields and returns how many are new.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=_FIELD_VALUES,
    history=(("4.0.0", "Accepts more than one `field` and `value`."),),
)
def hset(call: Call, key: bytes, *pairs: bytes) -> Reply:
    return _set_fields(call, "hset", key, pairs)


@command(
    "HMSET",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(N) for N fields set.",
    summary="Sets hash fields.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=_FIELD_VALUES,
    deprecated_since="4.0.0",
    replaced_by="`HSET` with multiple field-value pairs",
)
def hmset(call: Call, key: bytes, *pairs: bytes) -> Reply:
    _set_fields(call, "hmset", key, pairs)
    return OK


def _set_fields(call: Call, name: str, key: bytes, pairs: tuple[bytes, ...]) -> int:
    """Set alternating fields and values, creating the hash if needed. Returns how many fields are new."""
    if len(pairs) % 2:
        raise CommandError(f"ERR wrong number of arguments for '{name}' command")
    value = call.db.change_hash(key, pairs)
    added = (_create(call, key) if value is None else value).put_pairs(pairs)
    fields_changed(call, key, "hset", pairs[::2], len(pairs) // 2)
    return added


def _create(call: Call, key: bytes) -> HashValue:
    value = new_hash()
    call.db.set(key, value)
    return value


@command(
    "HSETNX",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(1)",
    summary="Sets a hash field unless it exists.",
    keys=one_key(KeyUse.RW | KeyUse.INSERT),
    arguments=(key_arg(), Arg("field"), Arg("value")),
)
def hsetnx(call: Call, key: bytes, field: bytes, content: bytes) -> Reply:
    value = call.db.change_hash(key, (field,))
    if value is None:
        value = _create(call, key)
    if field in value:
        return 0
    value.put(field, content)
    fields_changed(call, key, "hset", (field,))
    return 1


@command(
    "HDEL",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(N) for N given fields.",
    summary="Removes hash fields and returns how many existed.",
    keys=one_key(KeyUse.RW | KeyUse.DELETE),
    arguments=(key_arg(), Arg("field", multiple=True)),
    history=(("2.4.0", "Accepts more than one `field`."),),
)
def hdel(call: Call, key: bytes, *fields: bytes) -> Reply:
    value = call.db.change_hash(key, fields)
    if value is None:
        return 0
    # A small hash can change its class in place on the way, so `discard` is looked up each time.
    removed = [field for field in fields if value.discard(field)]
    if removed:
        fields_changed(call, key, "hdel", removed, len(removed))
        call.db.delete_if_empty(key, value)
    return len(removed)


@command(
    "HINCRBY",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(1)",
    summary="Adds an integer to a hash field, starting from 0 if it is missing.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("field"), Arg("increment", "integer")),
)
def hincrby(call: Call, key: bytes, field: bytes, increment: bytes) -> Reply:
    delta = require_integer(increment)
    value = call.db.change_hash(key, (field,))
    old = None if value is None else value.get(field)
    number = 0 if old is None else parse_integer(old)
    if number is None:
        raise CommandError("ERR hash value is not an integer", is_conflict=True)
    total = number + delta
    if not INT64_MIN <= total <= INT64_MAX:
        raise CommandError("ERR increment or decrement would overflow", is_conflict=True)
    if value is None:
        value = _create(call, key)
    value.replace(field, b"%d" % total)
    fields_changed(call, key, "hincrby", (field,))
    return total


@command(
    "HINCRBYFLOAT",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="2.6.0",
    complexity="O(1)",
    summary="Adds a floating-point number to a hash field, starting from 0 if it is missing.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("field"), Arg("increment", "double")),
)
def hincrbyfloat(call: Call, key: bytes, field: bytes, increment: bytes) -> Reply:
    """Add as a long double. Replicas get the result, because they may round differently."""
    amount = parse_long_double(increment)
    if amount is None:
        raise CommandError(NOT_A_FLOAT)
    if not isinstance(amount, Fraction):
        raise CommandError("ERR value is NaN or Infinity")
    value = call.db.change_hash(key, (field,))
    text = None if value is None else value.get(field)
    old = Fraction() if text is None else parse_long_double(text)
    if old is None:
        raise CommandError("ERR hash value is not a float", is_conflict=True)
    total = add_as_long_double(old, amount)
    if value is None:
        value = _create(call, key)
    value.replace(field, total)
    fields_changed(call, key, "hincrbyfloat", (field,))
    if isinstance(value, ExpiringHash) and field in value.expiries.at:  # HSET would clear the TTL
        call.propagate(b"HSETEX", key, b"KEEPTTL", b"FIELDS", b"1", field, total)
    else:
        call.propagate(b"HSET", key, field, total)
    return total


# --- reading ---------------------------------------------------------------------------------------


@command(
    "HGET",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(1)",
    summary="Returns a hash field's value.",
    keys=one_key(_READ),
    arguments=(key_arg(), Arg("field")),
)
def hget(call: Call, key: bytes, field: bytes) -> Reply:
    value = call.db.read_fields(key)
    return None if value is None else value.get(field)


@command(
    "HMGET",
    arity=-3,
    flags=Flag.READONLY | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(N) for N given fields.",
    summary="Returns the value of each given hash field.",
    keys=one_key(_READ),
    arguments=(key_arg(), Arg("field", multiple=True)),
)
def hmget(call: Call, key: bytes, *fields: bytes) -> Reply:
    value = call.db.read_fields(key)
    if value is None:
        return [None] * len(fields)
    return [value.get(field) for field in fields]


@command(
    "HGETALL",
    arity=2,
    flags=Flag.READONLY,
    group="hash",
    since="2.0.0",
    complexity="O(N) for a hash of N fields.",
    summary="Returns every field of a hash with its value.",
    keys=one_key(_READ),
    arguments=(key_arg(),),
    tips=("nondeterministic_output_order",),
)
def hgetall(call: Call, key: bytes) -> Reply:
    value = call.db.read_hash(key)
    return BulkPairs(() if value is None else value.flattened())


@command(
    "HKEYS",
    arity=2,
    flags=Flag.READONLY,
    group="hash",
    since="2.0.0",
    complexity="O(N) for a hash of N fields.",
    summary="Returns every field of a hash.",
    keys=one_key(_READ),
    arguments=(key_arg(),),
    tips=("nondeterministic_output_order",),
)
def hkeys(call: Call, key: bytes) -> Reply:
    value = call.db.read_hash(key)
    return [] if value is None else list(value)


@command(
    "HVALS",
    arity=2,
    flags=Flag.READONLY,
    group="hash",
    since="2.0.0",
    complexity="O(N) for a hash of N fields.",
    summary="Returns the value of every field of a hash.",
    keys=one_key(_READ),
    arguments=(key_arg(),),
    tips=("nondeterministic_output_order",),
)
def hvals(call: Call, key: bytes) -> Reply:
    value = call.db.read_hash(key)
    return [] if value is None else value.contents()


@command(
    "HLEN",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(1)",
    summary="Returns how many fields a hash has.",
    keys=one_key(KeyUse.RO),
    arguments=(key_arg(),),
)
def hlen(call: Call, key: bytes) -> Reply:
    value = call.db.read_fields(key, deletes_all=True)  # a primary deletes all expired fields first
    return 0 if value is None else len(value)


@command(
    "HEXISTS",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    group="hash",
    since="2.0.0",
    complexity="O(1)",
    summary="Returns whether a hash has a field.",
    keys=one_key(KeyUse.RO),
    arguments=(key_arg(), Arg("field")),
)
def hexists(call: Call, key: bytes, field: bytes) -> Reply:
    value = call.db.read_fields(key)
    return int(value is not None and field in value)


@command(
    "HSTRLEN",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    group="hash",
    since="3.2.0",
    complexity="O(1)",
    summary="Returns the size of a hash field's value in bytes.",
    keys=one_key(KeyUse.RO),
    arguments=(key_arg(), Arg("field")),
)
def hstrlen(call: Call, key: bytes, field: bytes) -> Reply:
    value = call.db.read_fields(key)
    return 0 if value is None else len(value.get(field) or b"")
