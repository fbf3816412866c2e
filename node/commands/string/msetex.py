"""MSETEX, which sets several strings with one expiry."""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.commands.options import UNITS, expiration_args, parse_string_options
from shoal.node.commands.origins import Origin
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeySpec, KeyUse, block, key_arg, one_of, token
from shoal.node.commands.string.get_set import VALUE
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.replies import CommandError, Reply

MSETEX_OPTIONS = frozenset({b"NX", b"XX", b"KEEPTTL", *UNITS})
MOST_KEYS = (1 << 31) - 1


@command(
    "MSETEX",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="string",
    since="8.4.0",
    origin=Origin(valkey="9.1.0"),
    complexity="O(N) for N keys.",
    summary="Stores several strings, with an optional condition and a shared expiry.",
    keys=(KeySpec(KeyUse.OW | KeyUse.UPDATE, 1, count_at=0, first_key=1, step=2),),
    arguments=(
        Arg("numkeys", "integer"),
        block("data", key_arg(), VALUE, multiple=True),
        one_of("condition", token("NX"), token("XX"), optional=True),
        expiration_args(token("KEEPTTL")),
    ),
    tips=("request_policy:multi_shard", "response_policy:all_succeeded"),
)
def msetex(call: Call, numkeys: bytes, *args: bytes) -> Reply:
    """Set all keys and return 1, or none and return 0 if NX or XX fails for any. Replicas get SET or MSET."""
    count = parse_integer(numkeys)
    if count is None or not 0 < count <= MOST_KEYS:
        raise CommandError("ERR invalid numkeys value")
    if len(args) < 2 * count:
        raise CommandError("ERR wrong number of key-value pairs")
    keys = args[: 2 * count : 2]
    values = args[1 : 2 * count : 2]
    request = parse_string_options(args[2 * count :], MSETEX_OPTIONS)
    expiry = request.expiry(call.now_ms, "msetex")
    db = call.db
    if request.condition is not None and not all(request.condition.holds(db.peek(key)) for key in keys):
        for key in keys:
            db.touch(key)  # a refused write still counts as an access
        return 0
    if expiry is not None:
        for key, value in zip(keys, values, strict=True):
            db.set_until(key, value, expiry)
            db.announce(key, "expire")  # first, as in Redis. Valkey has the order of SET.
            db.changed(key, "set")
            call.propagate(b"SET", key, value, b"PXAT", b"%d" % expiry)
    elif request.expiration == b"KEEPTTL":
        for key, value in zip(keys, values, strict=True):
            db.set(key, value, keep_expiry=True)
            db.changed(key, "set")
            call.propagate(b"SET", key, value, b"KEEPTTL")
    else:
        db.set_strings(keys, values)
        call.propagate(b"MSET", *args[: 2 * count])
    return 1
