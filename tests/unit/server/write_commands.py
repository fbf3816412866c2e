"""Command lines that exercise the propagation of writes."""

from __future__ import annotations

from shoal.node.resp.writer import encode_command

KEYS = ("a", "b", "{t}c")
LINES = [
    *(f"SET {key} v" for key in KEYS),
    *(f"GET {key}" for key in KEYS),
    *(f"INCR n{key}" for key in KEYS),
    *(f"RPUSH l{key} x y" for key in KEYS),
    *(f"LPOP l{key}" for key in KEYS),
    "SET short v PX 5",
    "EXPIRE a 100",
    "SETEX b 100 v",
    "GETEX b PERSIST",
    "GET short",
    "MSET a 1 b 2",
    "DEL a b",
    "SADD s 1 2 3",
    "SPOP s 2",
    "SELECT 1",
    "SELECT 0",
    "MULTI",
    "EXEC",
    "PUBLISH channel message",
    "EVAL redis.call('SET',KEYS[1],1)redis.call('INCR',KEYS[1]) 1 a",
    "WAIT 0 0",
    "FLUSHDB",
    "SWAPDB 0 1",
    "NOSUCH",
]
"""Commands that join the batch, bypass it or flush it."""


def encode_line(line: str) -> bytes:
    return encode_command([word.encode() for word in line.split(" ")])
