"""HGETEX, HGETDEL and HSETEX."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.generic.expiry import has_passed
from shoal.node.commands.hash.events import fields_changed
from shoal.node.commands.hash.field_expiry import expiries_changed, fields_deleted
from shoal.node.commands.hash.options import (
    EXPIRATION_OR_KEEPTTL,
    EXPIRATION_OR_PERSIST,
    FIELDS,
    TIME_WORDS,
    fields_of,
    parse_expiry_option,
)
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key, one_of, token
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, new_hash
from shoal.node.resp.replies import CommandError, Reply, quoted
from shoal.support.lazy_dataclasses import dataclass

_WRONG_NUMBER = "ERR wrong number of arguments for 'hsetex' command"
_MAX_FIELDS = (1 << 31) - 1


@command(
    "HGETEX",
    arity=-5,
    flags=Flag.WRITE | Flag.FAST,
    group="hash",
    since="8.0.0",
    complexity="O(N) for N given fields.",
    summary="Returns the values of hash fields and can set or remove their expiry.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(key_arg(), EXPIRATION_OR_PERSIST, FIELDS),
)
def hgetex(call: Call, key: bytes, *args: bytes) -> Reply:
    value = call.db.change_hash(key, args)
    option = args[0].upper()
    at_ms, skip = None, 0
    if option in TIME_WORDS:
        at_ms, skip = parse_expiry_option(option, args[1], call.now_ms, "hgetex"), 2
    elif option == b"PERSIST":
        skip = 1
    fields = fields_of(args[skip:])
    if value is None:
        return [None] * len(fields)
    if at_ms is not None and has_passed(call, at_ms):
        return _get_and_delete(call, key, value, fields)
    replies = [value.get(field) for field in fields]
    if at_ms is not None and (found := [field for field in fields if field in value]):
        for field in found:
            value.expiring().expiries.set(field, at_ms)
        expiries_changed(call, key, value, "hexpire", len(found), found)
        call.propagate(b"HPEXPIREAT", key, b"%d" % at_ms, b"FIELDS", b"%d" % len(fields), *fields)
    elif option == b"PERSIST" and (found := _persist(value, fields)):
        expiries_changed(call, key, value, "hpersist", len(found), found)
        call.propagate(b"HPERSIST", key, b"FIELDS", b"%d" % len(fields), *fields)
    return replies


def _persist(value: HashValue, fields: Sequence[bytes]) -> list[bytes]:
    """Remove the fields' expiries and return the fields that had one."""
    return list(filter(value.expiries.discard, fields)) if isinstance(value, ExpiringHash) else []


def _get_and_delete(call: Call, key: bytes, value: HashValue, fields: Sequence[bytes]) -> list[Reply]:
    """Delete the fields and return their values. A repeated field is null the second time."""
    replies: list[Reply] = []
    for field in fields:
        replies.append(value.get(field))
        value.discard(field)
    if found := [field for field, reply in zip(fields, replies, strict=True) if reply is not None]:
        fields_deleted(call, key, value, fields, len(found), found)
    return replies


@command(
    "HGETDEL",
    arity=-5,
    flags=Flag.WRITE | Flag.FAST,
    group="hash",
    since="8.0.0",
    complexity="O(N) for N given fields.",
    summary="Removes hash fields and returns their values.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.DELETE),
    arguments=(key_arg(), FIELDS),
)
def hgetdel(call: Call, key: bytes, *args: bytes) -> Reply:
    value = call.db.change_hash(key, args)
    fields = fields_of(args)
    if value is None:
        return [None] * len(fields)
    return _get_and_delete(call, key, value, fields)


@dataclass(slots=True)
class _HsetexRequest:
    pairs: Sequence[bytes] = ()
    at_ms: int | None = None
    keeps_ttl: bool = False
    condition: bytes = b""

    @property
    def fields(self) -> Sequence[bytes]:
        return self.pairs[::2]


@command(
    "HSETEX",
    arity=-6,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="hash",
    since="8.0.0",
    complexity="O(N) for N fields set.",
    summary="Sets hash fields, with an optional condition and expiry.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=(
        key_arg(),
        one_of("condition", token("FNX"), token("FXX"), optional=True),
        EXPIRATION_OR_KEEPTTL,
        block(
            "fields",
            Arg("numfields", "integer"),
            block("data", Arg("field"), Arg("value"), multiple=True),
            token="FIELDS",
        ),
    ),
)
def hsetex(call: Call, key: bytes, *args: bytes) -> Reply:
    request = _parse_hsetex(args, call.now_ms)
    value = call.db.change_hash(key, args)
    fields, at_ms = request.fields, request.at_ms
    if request.condition == b"FXX" and (value is None or not all(field in value for field in fields)):
        return 0
    if request.condition == b"FNX" and value is not None and any(field in value for field in fields):
        return 0
    if value is None:
        value = new_hash()
        call.db.set(key, value)
    if request.keeps_ttl:
        for field, content in zip(fields, request.pairs[1::2], strict=True):
            value.replace(field, content)
    else:
        value.put_pairs(request.pairs)
    fields_changed(call, key, "hset", fields, len(fields))
    if at_ms is None:
        if not (isinstance(value, ExpiringHash) and value.expiries.at):
            call.propagate(b"HSET", key, *request.pairs)  # for replicas that know no field TTLs
    elif has_passed(call, at_ms):
        for field in fields:
            value.discard(field)
        fields_deleted(call, key, value, fields, 0)  # they were counted when they were set
    else:
        for field in fields:
            value.expiring().expiries.set(field, at_ms)
        expiries_changed(call, key, value, "hexpire", 0, fields)
        call.propagate(b"HSETEX", key, b"PXAT", b"%d" % at_ms, b"FIELDS", b"%d" % len(fields), *request.pairs)
    return 1


def _parse_hsetex(args: Sequence[bytes], now_ms: int) -> _HsetexRequest:
    request = _HsetexRequest()
    rest = iter(enumerate(args))
    for position, arg in rest:
        name = arg.upper()
        if name == b"FIELDS":
            request.pairs = _pairs(args[position + 1 :])
            return request
        if name in (b"FNX", b"FXX"):
            if request.condition:
                raise CommandError("ERR Only one of FXX or FNX arguments can be specified")
            request.condition = name
        elif name in TIME_WORDS or name == b"KEEPTTL":
            if request.at_ms is not None or request.keeps_ttl:
                raise CommandError("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
            if name == b"KEEPTTL":
                request.keeps_ttl = True
            else:
                digits = next(rest, (0, None))[1]
                if digits is None:
                    raise CommandError("ERR missing expire time")
                request.at_ms = parse_expiry_option(name, digits, now_ms, "hsetex")
        else:
            raise CommandError(b"ERR unknown argument: " + quoted(arg))
    raise CommandError("ERR missing FIELDS argument")


def _pairs(args: Sequence[bytes]) -> Sequence[bytes]:
    """Parse the trailing `numfields field value [field value …]`."""
    if len(args) < 3:
        raise CommandError(_WRONG_NUMBER)
    number = parse_integer(args[0])
    if number is None or not 1 <= number <= _MAX_FIELDS:
        raise CommandError("ERR invalid number of fields")
    if 2 * number != len(args) - 1:
        raise CommandError(_WRONG_NUMBER)
    return args[1:]
