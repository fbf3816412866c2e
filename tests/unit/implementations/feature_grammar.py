"""Random transactions, ACL changes and READONLY for the comparison, around commands from `grammar.py`."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from shoal.node.resp.writer import encode_command
from tests.unit.implementations import grammar
from tests.unit.server.client import Client

USERS = ("ann", "bob")

_COMMAND_RULES = """
    +@all; +@all -@dangerous; +@all -@dangerous; +@all -@write; +@all -@read; +@all -get -hset -zadd -lpush;
    +@all -multi; +@all -exec; +@all -watch -evalsha; -@all +@string +@transaction +@scripting +hget|{b}h"""
_KEY_RULES = r"""
    ~*; ~{b}*; ~{b}* ~b; %R~* %W~{b}s*; %W~*; %R~*; %R~{b}* %W~{b}*; %RW~*; ~{b}s ~{b}h ~{b}l ~{b}z ~{b}set;
    ~{b}[hlsz]*; ~*2 ~?; ~\{b}* ~; ~{b}*2*; ~{b}s* (+@all ~{b}[^s]*); %R~* (+@write %W~{b}*)"""
_CHANGES = """
    AUTH ann secret; AUTH bob secret; AUTH default any; READONLY; READONLY; READWRITE; HELLO 3; HELLO 2;
    WATCH $key; WATCH $key $key; UNWATCH; CLIENT TRACKING ON; CLIENT TRACKING ON OPTIN NOLOOP;
    CLIENT CACHING YES; CLIENT TRACKING OFF; CLIENT TRACKING OFF; BLPOP $list 0.002;
    BLMOVE $list $list LEFT RIGHT 0.002; RPUSH $list x y"""
_RARELY_QUEUED = """
    HELLO 3; SELECT 1; MULTI; WATCH $key; UNWATCH; NOSUCH; DBSIZE; AUTH bob secret;
    ACL SETUSER ann -@write; EVAL redis.call('INCR',KEYS[1]) 1 $string; GET a"""

Draw = Callable[[Random, list[str]], bytes]


def _split(text: str) -> list[str]:
    return [part.strip() for part in text.split(";")]


def _set_user(rng: Random, user: str) -> list[bytes]:
    commands, keys = rng.choice(_split(_COMMAND_RULES)), rng.choice(_split(_KEY_RULES))
    return f"ACL SETUSER {user} reset on >secret &* {commands} +acl {keys}".encode().split()


def log_in(rng: Random, clients: list[Client]) -> None:
    """Create the users. Most clients become one of them, and send READONLY."""
    for user in USERS:
        assert clients[0](*_set_user(rng, user)) == "OK"
    for client in clients:
        if rng.random() < 0.7:
            client("READONLY")
        if rng.random() < 0.6:
            assert client("AUTH", rng.choice(USERS), "secret") == "OK"


def around(draw: Draw, is_cluster: bool) -> Draw:
    """Mix the commands of `draw` with transactions and with changes of the client."""
    # In a cluster, PUBLISH would step the state machine, whose effects the scenario does not apply.
    rare = _split(_RARELY_QUEUED) + ([] if is_cluster else ["PUBLISH news $value"] * 3)

    def command(rng: Random, patterns: list[str]) -> bytes:
        kind = rng.random()
        if patterns is grammar.CONDITIONS or kind < 0.5:
            return draw(rng, patterns)
        if kind < 0.53:
            return encode_command(_set_user(rng, rng.choice(USERS)))
        if kind < 0.65:
            return grammar.command(rng, _split(_CHANGES))
        sources = rng.choices([patterns, rare], [1, 0.04], k=rng.choice([0, 1, 2, 2, 3, 5]))
        end = rng.choices(["EXEC", "DISCARD", "EXEC NX b"], [20, 1, 1])[0]
        queued = [(draw if source is patterns else grammar.command)(rng, source) for source in sources]
        return b"".join([grammar.command(rng, ["MULTI"]), *queued, grammar.command(rng, [end])])

    return command
