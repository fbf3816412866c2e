"""The tables of `python -m tests.bench` for JSON, filters, sketches and time series.

`driver.py` explains their fields.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from random import Random
from typing import Any

from tests.bench.driver import CpuCase, CpuTable, MemoryCase, MemoryTable, Setup, words
from tests.bench.servers import RANDOM_KEY, Command, all_started_with_modules

_setup = partial(Setup, all_started_with_modules)
_cpu_table = partial(CpuTable, in_flight=[16], pipelined_factor=1, rounds=3, subtracts_connections=False)
_memory_table = partial(MemoryTable, start=all_started_with_modules)
_TARGET = {16: 1.5}


def _keys(title: str, keys: int, *lines: str, prefix: str = "") -> MemoryCase:
    """A case that stores each key with the same commands. `{}` stands for its name."""
    prefix = prefix or f"{lines[0][:3]}{keys}"  # differs between the cases that share servers

    def commands(numbers: range) -> Iterator[Command]:
        return (words(line.replace("{}", f"{prefix}:{number}")) for number in numbers for line in lines)

    return MemoryCase(title, keys, commands)


def _customer(rng: Random, orders: int = 5) -> object:
    number = rng.randrange(10**6)
    return {
        "id": number,
        "name": f"Customer {number}",
        "email": f"customer{number}@example.com",
        "active": True,
        "tags": ["new", "mobile", "newsletter"],
        "address": {"city": "London", "zip": f"N{number % 20} {number % 999}", "geo": [51.5, -0.12]},
        "orders": [
            {
                "id": rng.randrange(10**6),
                "total": rng.randrange(10**4) / 100,
                "sku": f"sku-{rng.randrange(999)}",
            }
            for _ in range(orders)
        ],
        "score": 12.5,
    }


def _passage(rng: Random) -> object:
    return {"text": rng.randbytes(200).hex(), "embedding": [rng.gauss(0, 0.05) for _ in range(384)]}


def _json_case(title: str, document: str, command: str, **fields: Any) -> CpuCase:
    """A case on a thousand fresh copies of the document. `command` lacks the key."""
    name, _, arguments = command.partition(" ")

    def data() -> Iterator[Command]:
        return ((b"JSON.SET", b"key:%012d" % number, b"$", document.encode()) for number in range(1000))

    return CpuCase(title, f"-r 1000 {name} {RANDOM_KEY} {arguments}", data=data, **fields)


_SMALL, _LARGE = (json.dumps(_customer(Random(0), orders)) for orders in (5, 200))
_JSON_CASES = [
    _json_case("JSON.GET, 400 bytes", _SMALL, "JSON.GET", targets=_TARGET),
    _json_case("JSON.GET of a member", _SMALL, "JSON.GET $.address.city", targets=_TARGET),
    _json_case("JSON.SET, 400 bytes", _SMALL, f"JSON.SET $ '{_SMALL}'", targets=_TARGET),
    _json_case("JSON.SET of a member", _SMALL, "JSON.SET $.score 13.5", targets=_TARGET),
    _json_case("JSON.GET, 9 KB", _LARGE, "JSON.GET $", targets=_TARGET, share=0.05),
    _json_case("JSON.GET of a member, 9 KB", _LARGE, "JSON.GET $.orders[150].total", targets=_TARGET),
    _json_case("JSON.SET, 9 KB", _LARGE, f"JSON.SET $ '{_LARGE}'", targets=_TARGET, share=0.05),
    _json_case("JSON.SET of a member, 9 KB", _LARGE, "JSON.SET $.orders[150].total 13.5", targets=_TARGET),
    _json_case("JSON.GET with a filter", _SMALL, "JSON.GET $.orders[?(@.total>50)].id", share=0.25),
    _json_case("JSON.GET with `..`", _SMALL, "JSON.GET $..sku", share=0.25),
    _json_case("JSON.NUMINCRBY", _SMALL, "JSON.NUMINCRBY $.score 1", share=0.25),
    _json_case("JSON.ARRAPPEND", _SMALL, """JSON.ARRAPPEND $.tags '"tag"'""", share=0.25),
    _json_case("JSON.MERGE", _SMALL, """JSON.MERGE $ '{"active": false}'""", share=0.25),
]
JSON = _cpu_table([(_setup(), _JSON_CASES)], requests=40_000, statistic=min)


def _documents(title: str, keys: int, make: Callable[[Random], object]) -> MemoryCase:
    def commands(numbers: range) -> Iterator[Command]:
        for number in numbers:
            key = b"%06d:%09d" % (keys, number)  # no two cases have the same number of keys
            yield b"JSON.SET", key, b"$", json.dumps(make(Random(key))).encode()

    return MemoryCase(title, keys, commands)


JSON_MEMORY = _memory_table(
    "document",
    [
        _documents("one member", 100_000, lambda rng: {"count": rng.randrange(100)}),
        _documents("400 bytes", 20_000, _customer),
        _documents("9 KB", 1000, lambda rng: _customer(rng, 200)),
        _documents("an embedding", 1500, _passage),
        _documents("10,000 integers", 100, lambda rng: [rng.randrange(10**6) for _ in range(10_000)]),
        _documents(
            "10,000 members", 20, lambda rng: {f"user:{rng.randrange(10**9)}": 45 for _ in range(10_000)}
        ),
    ],
    shares_servers=True,
    warm_up=0.1,
)


def _filters_and_sketches() -> Iterator[Command]:
    yield words("BF.RESERVE bloom 0.01 10000000")
    yield words("CF.RESERVE cuckoo 10000000")
    yield words("CMS.INITBYPROB cms 0.001 0.01")
    yield words("TOPK.RESERVE top 50 2000 7 0.925")
    yield words("TDIGEST.CREATE digest")


def _item_case(command: str, **fields: Any) -> CpuCase:
    """A case with the command's name as its title. Each `{item}` is one of a hundred million."""
    arguments = command.format(item="item:__rand_int__")
    return CpuCase(command.split()[0], f"-r 100000000 {arguments}", **fields)


_ITEM_CASES = [
    _item_case("BF.ADD bloom {item}", targets=_TARGET),
    _item_case("BF.EXISTS bloom {item}", targets=_TARGET),
    _item_case("BF.MADD bloom" + " {item}" * 10),
    _item_case("CF.ADD cuckoo {item}"),
    _item_case("CF.EXISTS cuckoo {item}"),
    _item_case("CMS.INCRBY cms {item} 1"),
    _item_case("TOPK.ADD top {item}"),
    _item_case("TDIGEST.ADD digest __rand_int__"),
    _item_case("TDIGEST.QUANTILE digest 0.99"),
]
PROBABILISTIC = _cpu_table([(_setup(data=_filters_and_sketches), _ITEM_CASES)], requests=80_000)

_NUMBERS = " ".join(str(number * 37 % 1009) for number in range(600))
PROBABILISTIC_MEMORY = _memory_table(
    "key",
    [
        _keys("Bloom filter, default", 50_000, "BF.ADD {} item"),
        _keys("Bloom filter, 100,000 items", 100, "BF.RESERVE {} 0.01 100000", "BF.MADD {} " + _NUMBERS),
        _keys("Cuckoo filter, default", 10_000, "CF.ADD {} item"),
        _keys("Count-min sketch, 200 x 5", 3000, "CMS.INITBYDIM {} 200 5", "CMS.INCRBY {} a 1 b 2 c 3"),
        _keys("Top-k, 50", 1500, "TOPK.RESERVE {} 50 200 5 0.9", "TOPK.ADD {} " + _NUMBERS),
        _keys("t-digest, 600 observations", 1000, "TDIGEST.CREATE {}", "TDIGEST.ADD {} " + _NUMBERS),
    ],
    shares_servers=True,
    warm_up=0.1,
    parts=100,
)

_START_MS, _SERIES = 1_700_000_000_000, 1000
_SAMPLES: dict[str, Callable[[Random], float]] = {
    "counts": lambda rng: rng.randrange(1000),
    "readings": lambda rng: round(rng.gauss(20, 2), 1),
    "doubles": lambda rng: rng.random() * 100,
}


def _filled_series(key: str, samples: int, kind: str) -> Iterator[str]:
    rng = Random(1)
    yield f"TS.CREATE {key} LABELS host {key} kind {kind}"
    for first in range(0, samples, 500):
        numbers = range(first, min(first + 500, samples))
        yield "TS.MADD " + " ".join(f"{key} {_START_MS + 1000 * n} {_SAMPLES[kind](rng)}" for n in numbers)


def _all_series() -> Iterator[Command]:
    for kind in _SAMPLES:
        yield from map(words, _filled_series(kind, 10_000, kind))
    for n in range(_SERIES):
        yield words(f"TS.CREATE plain:{n} LABELS rack {n % 10}")
        yield words(f"TS.CREATE ruled:{n}")
        yield words(f"TS.CREATE avg:{n}")
        yield words(f"TS.CREATERULE ruled:{n} avg:{n} AGGREGATION avg 60000")


def _additions(prefix: str) -> Iterator[Command]:
    """Add to each series in turn. A random timestamp from redis-benchmark would be a late sample."""
    rng = Random(1)
    for number in count():
        second, series = divmod(number, _SERIES)
        yield words(f"TS.ADD {prefix}:{series} {_START_MS + 1000 * second} {_SAMPLES['readings'](rng)}")


_read = partial(CpuCase, clients=2)
_SERIES_CASES = [
    CpuCase("TS.ADD", partial(_additions, "plain"), _TARGET, clients=20),
    CpuCase("TS.ADD, with a rule", partial(_additions, "ruled"), clients=20),
    *(_read(f"TS.RANGE, 10,000 {kind}", f"TS.RANGE {kind} - +", {16: 2}, requests=96) for kind in _SAMPLES),
    _read(
        "TS.RANGE, 100 averages of 10,000",
        "TS.RANGE readings - + AGGREGATION avg 100000",
        {16: 2},
        requests=1600,
    ),
    _read("TS.RANGE, the last 10", f"TS.RANGE readings {_START_MS + 9_990_000} +", requests=8000),
    _read("TS.GET", "TS.GET readings", requests=32_000),
    _read("TS.MGET, 100 series", "TS.MGET FILTER rack=1", requests=800),
    _read("TS.MRANGE, 100 series", "TS.MRANGE - + AGGREGATION max 5000 FILTER rack=1", requests=320),
]
TIME_SERIES = _cpu_table([(_setup(data=_all_series), _SERIES_CASES)], requests=100_000)

TIME_SERIES_MEMORY = _memory_table(
    "series",
    [
        _keys("10 samples", 10_000, *_filled_series("{}", 10, "readings"), prefix="10"),
        _keys("5,000 samples", 150, *_filled_series("{}", 5000, "readings"), prefix="5000"),
    ],
    warm_up=0.2,
    parts=50,
)
