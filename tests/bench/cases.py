"""The tables of `python -m tests.bench` for the core data types. `driver.py` explains their fields."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from hashlib import sha1

from tests.bench.driver import CpuCase, CpuTable, MemoryCase, MemoryTable, Setup, words
from tests.bench.servers import NO_SYNC_DELAY, RANDOM_KEY, VALUE, Command, clusters

_NODE = Setup(partial(clusters, save=True), value=VALUE)
"""A cluster node with the default configuration."""
_SET = f"SET {RANDOM_KEY} {VALUE}"
_FASTER, _AS_FAST = {1: 1, 16: 0.9}, {1: 1, 16: 1}

BASIC = CpuTable(
    [
        (_NODE, [CpuCase("GET", f"GET {RANDOM_KEY}", _FASTER)]),
        (_NODE, [CpuCase("SET", _SET, _FASTER)]),
        (_NODE._replace(value="0"), [CpuCase("INCR", f"INCR {RANDOM_KEY}", _FASTER)]),
        (
            _NODE._replace(directives=NO_SYNC_DELAY, has_replica=True),
            [CpuCase("SET with a replica", _SET, _AS_FAST)],
        ),
        (_NODE._replace(directives=("--appendonly", "yes")), [CpuCase("SET with the AOF", _SET, _AS_FAST)]),
    ],
    requests=50_000,
    min_throughput={16: 1},
)

TLS = CpuTable(
    [(Setup(clusters, value=VALUE, has_tls=True), [CpuCase("SET over TLS", _SET, {1: 1.5, 16: 1.5})])],
    requests=50_000,
)


def _ranges() -> Iterator[Command]:
    yield words("RPUSH long " + " ".join(map(str, range(1000))))
    yield words("ZADD scores " + " ".join(f"{score} member:{score:04}" for score in range(1000)))


_type_case = partial(CpuCase, targets={1: 1.2, 16: 1.6})
_TYPE_CASES = [
    _type_case("LPUSH", "-t lpush"),
    _type_case("RPOP", "-t rpop", needs="LPUSH"),
    _type_case("LRANGE_100", "lrange long 0 99", share=0.2),
    _type_case("LRANGE_600", "lrange long 0 599", share=0.1),
    _type_case("SADD", "-r 1000000 -t sadd"),
    _type_case("SPOP", "-t spop", share=0.7, needs="SADD"),
    _type_case("HSET", "-r 1000000 -t hset"),
    _type_case("ZADD", "-r 1000000 -t zadd"),
    _type_case("ZRANGE_100", "zrange scores 100 (200 byscore", share=0.2),
    _type_case("ZPOPMIN", "-t zpopmin", share=0.7, needs="ZADD"),
    _type_case("XADD", "xadd mystream * field value"),
    _type_case("MSET_10", "-r 1000000 -t mset", share=0.2),
]
"""Each pop follows its push, so that it finds an element. Sets get fewer pops, as some pushes are duplicates.

The servers are standalone, because MSET uses keys of different slots.
"""
TYPES = CpuTable([(Setup(data=_ranges), _TYPE_CASES)], requests=20_000, interleaves_cases=True)

SCRIPT = """
local old = redis.call('GET', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return old
"""
LOOPING_SCRIPT = """
local old
for i, key in ipairs(KEYS) do
    old = redis.call('GET', key)
    redis.call('SET', key, ARGV[i])
end
return old
"""
"""The same calls in a loop. A script that may run long must be suspendable, which costs extra."""
SCRIPT_SOURCES = {"EVALSHA": SCRIPT, "EVALSHA_LOOP": LOOPING_SCRIPT}


def _script_case(title: str, source: bytes) -> CpuCase:
    command = f"EVALSHA {sha1(source).hexdigest()} 1 key value"
    return CpuCase(title, command, {1: 2, 16: 2}, data=lambda: [(b"SCRIPT", b"LOAD", source)])


SCRIPTS = CpuTable(
    [(Setup(), [_script_case(title, source.encode()) for title, source in SCRIPT_SOURCES.items()])],
    requests=15_000,
)

MILLION = 1_000_000
ELEMENTS_PER_COMMAND = 10


def _elements(title: str, name: str, element: str, per_key: int, target: float = 1.5) -> MemoryCase:
    """A million elements. In their arguments, `{n}` is the element's number and `{digit}` its last digit."""
    step = min(per_key, ELEMENTS_PER_COMMAND)

    def commands(numbers: range) -> Iterator[Command]:
        for first in numbers[::step]:
            arguments = " ".join(element.format(n=n, digit=n % 10) for n in range(first, first + step))
            yield words(f"{name} key:{first // per_key:010} {arguments}")

    return MemoryCase(title, MILLION, commands, target)


MEMORY = MemoryTable(
    "element",
    [
        _elements("A million keys of 14 bytes with values of 16", "SET", "value:{n:010}", 1, target=1),
        _elements("A hash of a million fields", "HSET", "field:{n:07} value:{n:07}", MILLION),
        _elements("100,000 hashes with the same ten fields", "HSET", "field:{digit} value:{n:07}", 10),
        _elements("100,000 hashes, each with its own ten fields", "HSET", "field:{n:07} value:{n:07}", 10),
        _elements("A set of a million", "SADD", "member:{n:07}", MILLION),
        _elements("100,000 sets of ten", "SADD", "member:{n:07}", 10),
        _elements("100,000 sets of ten integers", "SADD", "{n}", 10),
        _elements("A list of a million", "RPUSH", "member:{n:07}", MILLION),
        _elements("100,000 lists of ten", "RPUSH", "member:{n:07}", 10),
        _elements("A sorted set of a million", "ZADD", "{n} member:{n:07}", MILLION),
        _elements("100,000 sorted sets of ten", "ZADD", "{n} member:{n:07}", 10),
    ],
    judges_used_memory=True,
)
