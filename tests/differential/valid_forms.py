"""Builds a form of every core command, and one more for each of its keywords, from the declarations.

Nearly all succeed on a server that has them. The others, such as FCALL, get as far as a missing object.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from shlex import split
from typing import NamedTuple

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS, plug_in_name
from shoal.node.commands.spec import Arg, CommandSpec

SETUP = {
    "string": ["SET k 5"],
    "bitmap": ["SET k 5"],
    "generic": ["RPUSH k 1"],
    "array": ["ARSET k 1 1"],
    "hash": ["HSET k 1 1"],
    "list": ["RPUSH k 1"],
    "set": ["SADD k 1"],
    "sorted-set": ["ZADD k 1 1"],
    "geo": ["GEOADD k 1 1 1"],
    "stream": ["XADD k 0-1 f v", "XGROUP CREATE k 1 0"],
}
"""Gives the key `k` the type of a group. Every other value is 1 by default."""

_VALUES = {
    "encoding": "u8",
    "cursor": "0",
    "type": "string",
    "ifdeq-digest": "0" * 16,
    "ifdne-digest": "0" * 16,
    "destination": "d",
    "newkey": "d",
    "script": "return",
    "username": "default",
    "user": "default",
    "not-user": "default",
    "not-type": "normal",
    "skipme": "no",
    "flags": "N",
    "not-flags": "N",
    "capa": "r",
    "not-capa": "r",
}

ONLY_QUEUED = frozenset(
    [
        "BGREWRITEAOF",
        "BGSAVE",
        "MONITOR",
        "REPLICAOF",
        "SLAVEOF",
        "FAILOVER",
        "MIGRATE",
        "WAIT",
        "WAITAOF",
        "HELLO",
        "SUBSCRIBE",
        "PSUBSCRIBE",
        "SSUBSCRIBE",
        "UNSUBSCRIBE",
        "PUNSUBSCRIBE",
        "SUNSUBSCRIBE",
        "CLIENT|PAUSE",
        "CLIENT|TRACKING",
        "SCRIPT|DEBUG",
        "ACL|SETUSER",
        "ACL|GENPASS",
    ]
)
"""These would disturb the server or the client, or need a runtime. MULTI checks their names and arities."""

_NOT_SENT = frozenset(
    [
        "QUIT",
        "RESET",
        "MULTI",
        "EXEC",
        "DISCARD",
        "SAVE",
        "SHUTDOWN",
        "SYNC",
        "PSYNC",
        "CLIENT|REPLY",
        "MODULE|LOAD",
        "MODULE|LOADEX",
        "MODULE|UNLOAD",
    ]
)
"""MULTI would not hold these back, or refuses them. The tests compare their declarations."""

_FURTHER = {
    "string": [
        "SET k v NX GET",
        "SET k v GET EX 10 NX",
        "SET NX GET",
        "INCREX k EX 5 ENX",
        "SET IFEQ IFEQ",
        "SET k v EX 5 IFEQ 5",
    ],
    "bitmap": [
        "BITCOUNT k 0",
        "BITOP AND DIFF k",
        "BITOP OR d ONE",
        "BITOP DIFF d k k",
        "BITOP DIFF1 d k k",
        "BITOP ANDOR d k k",
        "BITCOUNT BIT",
    ],
    "generic": ["EXPIRE NX 5", "SORT k BY nosort"],
    "list": ["LSET k 0 v"],
    "hash": ["HSCAN k 0 MATCH NOVALUES", "HSCAN k 0 NOVALUES COUNT 5", "HSETEX k FIELDS 1 NX XX", "HEXPIRE"],
    "sorted-set": [
        "ZRANK k WITHSCORE",
        "ZSCAN k 0 MATCH NOSCORES",
        "ZUNION 2 AGGREGATE COUNT",
        "ZUNION 2 k k WEIGHTS 1 -inf AGGREGATE COUNT",
        "ZRANGEBYLEX k - + LIMIT 0 1",
        "ZREVRANGEBYLEX k + - LIMIT 0 1",
        "ZRANGE k - + BYLEX LIMIT 0 1",
        "ZRANGESTORE d k - + BYLEX LIMIT 0 1",
        "ZLEXCOUNT k - +",
        "ZREMRANGEBYLEX k - +",
    ],
    "geo": [
        "GEODIST k 1 1 KM",
        "GEODIST k KM KM",
        "GEORADIUS k 1 1 1 KM",
        "GEORADIUSBYMEMBER k 1 1 Km",
        "GEOSEARCH k FROMMEMBER 1 BYBOX 1 1 M",
        "GEOSEARCH k BYRADIUS 1 MI FROMMEMBER 1",
        "GEOSEARCH k ASC BYPOLYGON 3 0 0 3 0 0 3",
        "GEOSEARCHSTORE d k BYPOLYGON 3 0 0 3 0 0 3",
    ],
    "stream": [
        "XADD k 5-* f v",
        "XADD k MAXLEN ~ 5 LIMIT 1 5-* f v",
        "XADD k * 5-* KEEPREF",
        "XADD k * ACKED v",
        "XADD k MAXLEN 5 ACKED * f v",
        "XTRIM k MAXLEN ~ 5 LIMIT 1",
        "XGROUP CREATE k new $ MKSTREAM",
        "XGROUP CREATE k new $ ENTRIESREAD 1",
        "XREAD STREAMS k +",
        "XREAD STREAMS + 0",
        "XREADGROUP GROUP 1 CLAIM STREAMS k >",
    ],
    "server": [
        "CONFIG GET port maxmemory",
        "CONFIG SET maxmemory 0 timeout 0",
        "INFO server cpu",
        "ACL SETUSER someone %R~k",
        "ACL SETUSER someone '(+get ~k)'",
        "BGSAVE CANCEL",
        "HOTKEYS",
    ],
    "connection": ["CLIENT LIST ID 998 999", "CLIENT LIST TYPE normal USER default", "CLIENT NO-TOUCH"],
    "scripting": [
        "EVAL '#!lua\nreturn 1' 0",
        "SCRIPT LOAD '#!lua\nreturn 1'",
        "EVAL 'return server.LOG_DEBUG' 0",
    ],
}
"""Forms that no keyword marks, values that look like keywords, and the probes of libraries."""


class ValidForm(NamedTuple):
    group: str
    words: tuple[str, ...]
    is_only_queued: bool = False


def all_forms() -> list[ValidForm]:
    builtin_commands.load()
    forms = [ValidForm(group, tuple(split(line))) for group, lines in _FURTHER.items() for line in lines]
    for parent in COMMANDS.values():
        for spec in (parent, *parent.subcommands.values()):
            if is_core(spec) and spec.handler is not None and spec.name not in _NOT_SENT:
                forms += _forms_of(spec)
    return list(dict.fromkeys(forms))


def is_core(spec: CommandSpec) -> bool:
    """Whether a server without modules, and other than a Sentinel, may have the command."""
    is_own = spec.internal or spec.origin.only_in == "shoal"
    return not (is_own or plug_in_name(spec) or spec.name.startswith("SENTINEL"))


def _forms_of(spec: CommandSpec) -> Iterator[ValidForm]:
    group = {"HSCAN": "hash", "ZSCAN": "sorted-set", "SSCAN": "set"}.get(spec.name, spec.group)
    name = spec.name.split("|")
    for wanted in (None, *_walk(spec.arguments)):
        words = [*name, *_sequence(spec.arguments, wanted)]
        if spec.name == "XREAD":
            words[-1] = "0"  # or it would block
        if spec.name == "CLIENT|KILL" and len(words) > 3:
            words += ["ADDR", "nobody"]
        words += ["1"] * (spec.min_args - len(words))
        yield ValidForm(group, tuple(words), spec.name in ONLY_QUEUED)


def _walk(arguments: Sequence[Arg]) -> Iterator[Arg]:
    for argument in arguments:
        yield argument
        yield from _walk(argument.arguments)


def _leads_to(argument: Arg, wanted: Arg | None) -> bool:
    return any(each is wanted for each in _walk([argument]))


def _sequence(arguments: Sequence[Arg], wanted: Arg | None) -> list[str]:
    """The words of the required arguments, and of those that contain `wanted`."""
    present = [each for each in arguments if not each.optional or _leads_to(each, wanted)]
    return [word for each in present for word in _words(each, wanted)]


def _words(argument: Arg, wanted: Arg | None) -> list[str]:
    keyword = [argument.token] if argument.token else []
    if argument.type == "pure-token":
        return [word.lower() for word in keyword]  # Redis 6.2 needs that for units
    if argument.type == "block":
        return keyword + _sequence(argument.arguments, wanted)
    if argument.type == "oneof":
        choice = next((each for each in argument.arguments if _leads_to(each, wanted)), argument.arguments[0])
        return keyword + _words(choice, wanted)
    return [*keyword, _VALUES.get(argument.name, "k" if argument.type == "key" else "1")]
