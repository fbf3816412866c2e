"""Data folders that earlier releases have written, one archive per release and mode. `__main__.py` adds some.

Each archive has the folders 0 to 4 of a cluster: a primary, its two replicas, and two more primaries.
A folder has nodes.conf, a snapshot and an AOF. The two have the same data, so either can be loaded.
The mode "layout" has a killed durable cluster of layout `3 1` with a spare. Its first shard is 0 and 1.
The mode "record" is the same after some slot migrations, which the fencing table lists.
"""

from pathlib import Path

FOLDER = Path(__file__).parent
MODES = {
    "default": {},
    "durable": {"cluster_durable_replicas": 1},
    "durable-killed": {"cluster_durable_replicas": 1, "appendfsync": "always"},
}
"""The directives of the first shard. Its nodes were shut down, except in the last mode."""

MOVED_SLOTS = ((100, 100), (200, 209), (300, 301))
"""In the mode "record", each range has left the first shard in a migration of its own."""

WRITES = [
    ("SET", "{b}string", "value", "PXAT", 4_000_000_000_000),
    ("RPUSH", "{b}list", "first", "second"),
    ("HSET", "{b}hash", "field", "value"),
    ("BGREWRITEAOF",),
    ("SADD", "{b}set", "member"),
    ("ZADD", "{b}zset", 1, "member"),
    ("XADD", "{b}stream", "1-1", "field", "value"),
]
"""All keys are in the first shard. Those before the rewrite are in the base of the AOF."""
READS = [
    (("GET", "{b}string"), "value"),
    (("PEXPIRETIME", "{b}string"), 4_000_000_000_000),
    (("LRANGE", "{b}list", 0, -1), ["first", "second"]),
    (("HGETALL", "{b}hash"), ["field", "value"]),
    (("SMEMBERS", "{b}set"), ["member"]),
    (("ZRANGE", "{b}zset", 0, -1), ["member"]),
    (("XRANGE", "{b}stream", "-", "+"), [["1-1", ["field", "value"]]]),
]
