"""DELEX and DELIFEQ, which compare before they delete, and DIGEST."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.conditions import (
    COMPARISONS,
    Condition,
    comparison_args,
    string_digest,
)
from shoal.node.commands.origins import ONLY_VALKEY
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, key_arg, one_key, one_of
from shoal.node.resp.replies import CommandError, Reply


@command(
    "DIGEST",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    group="string",
    since="8.4.0",
    complexity="O(N) for N bytes of the string.",
    summary="Returns the XXH3 hash of a string in hexadecimal digits.",
    keys=one_key(KeyUse.RO | KeyUse.ACCESS),
    arguments=(key_arg(),),
)
def digest(call: Call, key: bytes) -> Reply:
    value = call.db.view_string(key)
    return None if value is None else string_digest(value)


def _use_by_delex(argv: Sequence[bytes]) -> KeyUse:
    """Return how DELEX uses its key. It reads the value only to compare it."""
    compares = any(arg.upper() in COMPARISONS for arg in argv[2:])
    return (KeyUse.RW | KeyUse.ACCESS if compares else KeyUse.RM) | KeyUse.DELETE


@command(
    "DELEX",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    group="string",
    since="8.4.0",
    complexity="O(N) for N bytes of the string that is compared.",
    summary="Deletes a key, with an optional condition on its string or digest.",
    keys=one_key(KeyUse.RW | KeyUse.DELETE | KeyUse.VARIABLE_FLAGS, used_as=_use_by_delex),
    arguments=(key_arg(), one_of("condition", *comparison_args(), optional=True)),
)
def delex(call: Call, key: bytes, *condition: bytes) -> Reply:
    if not condition:
        return _delete_if(call, key, Condition(b"XX"))  # a key of any type, if it exists
    if len(condition) != 2:
        raise CommandError("ERR wrong number of arguments for 'delex' command")
    value = call.db.peek(key)
    if value is None:
        return 0
    if not isinstance(value, bytes | bytearray):
        # A conflict is due to the stored data, not the command, so it does not stop an AOF's load.
        raise CommandError("ERR Key should be of string type if conditions are specified", is_conflict=True)
    arg = condition[0].upper()
    if arg not in COMPARISONS:
        raise CommandError("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return _delete_if(call, key, Condition(arg, condition[1]))


@command(
    "DELIFEQ",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    group="string",
    since="9.0.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N bytes of the string.",
    summary="Deletes a key if it holds the given string.",
    keys=one_key(KeyUse.RM | KeyUse.DELETE),
    arguments=(key_arg(), Arg("value")),
)
def delifeq(call: Call, key: bytes, value: bytes) -> Reply:
    return _delete_if(call, key, Condition(b"IFEQ", value))


def _delete_if(call: Call, key: bytes, condition: Condition) -> int:
    """Delete a key that exists and meets the condition; replicas get a DEL. Returns 1 if it did, or 0."""
    value = call.db.touch(key)
    if value is None or not condition.holds(value):
        return 0
    call.db.delete(key)
    call.db.changed(key, "del")
    call.propagate(b"DEL", key)
    return 1
