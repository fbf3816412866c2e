"""OBJECT ENCODING matches Redis 8.0 on both sides of every limit."""

from __future__ import annotations

import pytest

from tests.differential.comparison import Command
from tests.differential.executor import LocalServer, RealServer
from tests.peers import REDIS8_SERVER, REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

NUMBERS = [str(number) for number in range(1026)]
VALUES: list[Command] = [
    ("SET", "k", ""),
    ("SET", "k", "123"),
    ("SET", "k", "-9223372036854775808"),
    ("SET", "k", "9223372036854775808"),
    ("SET", "k", "0123"),
    ("SET", "k", "x" * 32),
    ("SET", "k", "x" * 45),
    ("SETRANGE", "k", 3, "x"),
    ("SETBIT", "k", 3, 1),
    ("RPUSH", "k", "x"),
    ("RPUSH", "k", *NUMBERS),
    ("RPUSH", "k", *NUMBERS * 3),
    ("RPUSH", "k", "x" * 8170),
    ("RPUSH", "k", "x" * 8190),
    ("SADD", "k", *NUMBERS[:512]),
    ("SADD", "k", *NUMBERS[:513]),
    ("SADD", "k", "1", "x"),
    ("SADD", "k", "x", *NUMBERS[:127]),
    ("SADD", "k", "x", *NUMBERS[:128]),
    ("SADD", "k", "x" * 64),
    ("SADD", "k", "x" * 65),
    ("HSET", "k", *NUMBERS[:1024]),
    ("HSET", "k", *NUMBERS[:1026]),
    ("HSET", "k", "x" * 64, "y" * 64),
    ("HSET", "k", "x" * 65, "y"),
    ("HSET", "k", "x", "y" * 65),
    ("ZADD", "k", *[arg for number in NUMBERS[:128] for arg in (number, number)]),
    ("ZADD", "k", *[arg for number in NUMBERS[:129] for arg in (number, number)]),
    ("ZADD", "k", 1, "x" * 64),
    ("ZADD", "k", 1, "x" * 65),
]


@pytest.mark.parametrize("command", VALUES, ids=lambda command: " ".join(map(str, command))[:40])
def test_encoding(redis88: RealServer, command: Command) -> None:
    local = LocalServer()
    redis88.run("SELECT", 0)
    redis88.run("FLUSHALL")
    assert local.run(*command) == redis88.run(*command)
    assert local.run("OBJECT", "ENCODING", "k") == redis88.run("OBJECT", "ENCODING", "k")


def test_a_string_is_raw_after_a_bit_write(redis88: RealServer) -> None:
    """This holds even if SETBIT or BITFIELD changed no bit."""
    local = LocalServer()
    for server in (local, redis88):
        for write in (("SETBIT", "k", 4, 0), ("BITFIELD", "k", "SET", "u1", 4, 0)):
            server.run("SET", "k", "123")
            assert server.run(*write).value in (0, [0])
            assert server.run("OBJECT", "ENCODING", "k").value == b"raw"


@needs(REDIS8_SERVER)
def test_the_longest_embedded_string_is_that_of_redis_8_0(redis8: RealServer) -> None:
    """In Redis 8.8, the limit depends on the length of the key."""
    for server in (LocalServer(), redis8):
        server.run("SET", "k", "x" * 44)
        assert server.run("OBJECT", "ENCODING", "k").value == b"embstr"
