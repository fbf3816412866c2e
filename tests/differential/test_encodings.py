"""OBJECT ENCODING matches Redis 8.0 on both sides of every limit."""

from __future__ import annotations

import pytest

from tests.differential.comparison import Command
from tests.differential.executor import LocalServer, RealServer
from tests.peers import REDIS8_SERVER, needs

pytestmark = needs(REDIS8_SERVER)

NUMBERS = [str(number) for number in range(1026)]
VALUES: list[Command] = [
    ("SET", "k", ""),
    ("SET", "k", "123"),
    ("SET", "k", "-9223372036854775808"),
    ("SET", "k", "9223372036854775808"),
    ("SET", "k", "0123"),
    ("SET", "k", "x" * 44),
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
def test_encoding(redis8: RealServer, command: Command) -> None:
    local = LocalServer()
    redis8.run("SELECT", 0)
    redis8.run("FLUSHALL")
    assert local.run(*command) == redis8.run(*command)
    assert local.run("OBJECT", "ENCODING", "k") == redis8.run("OBJECT", "ENCODING", "k")


def test_a_string_is_raw_after_a_bit_write(redis8: RealServer) -> None:
    """This holds even if SETBIT or BITFIELD changed no bit."""
    local = LocalServer()
    for server in (local, redis8):
        for write in (("SETBIT", "k", 4, 0), ("BITFIELD", "k", "SET", "u1", 4, 0)):
            server.run("SET", "k", "123")
            assert server.run(*write).value in (0, [0])
            assert server.run("OBJECT", "ENCODING", "k").value == b"raw"
