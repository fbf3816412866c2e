"""Compiled code reads and writes the same doubles as Python, to the last digit."""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from decimal import Decimal
from itertools import chain
from random import Random

import pytest

from shoal.node.commands.sorted_set.geo import show_place
from shoal.node.dataset.algorithms.geohash import place_of
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.floats import format_float, format_floats
from shoal.node.resp.writer import encode
from tests.unit.implementations.handler_calls import run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


def doubles(rng: Random) -> Iterator[float]:
    yield from (0.0, math.inf, math.nan, 2.0**50 + 0.25, 2.0**50 + 0.75, 9.5e21, 1.7976931348623157e308)
    for edge in [2.0**power for power in range(-1074, 1024)] + [float(f"1e{n}") for n in range(-323, 309)]:
        yield from (math.nextafter(edge, 0), edge, math.nextafter(edge, math.inf))
    for number in range(3000):
        yield number * 5e-324
        yield struct.unpack("d", rng.randbytes(8))[0]
        yield rng.random() * 10 ** rng.randint(-8, 25)
        yield round(rng.random() * 10 ** rng.randint(-2, 17), rng.randint(0, 8))


def test_doubles_are_written_as_python_formats_them():
    numbers = [sign * number for number in doubles(Random(1)) for sign in (1, -1)]
    texts = [format_float(number) for number in numbers]
    assert format_floats(numbers) == texts
    assert encode(numbers, 3).split()[1:] == [b"," + text for text in texts]


def test_scores_are_read_as_python_reads_them():
    rng, client = Random(1), World().client()
    texts = ["9007199254740993", "9007199254740991e22", "1e23", "0e99", "Infinity", "1.7E12", "5.e-1", ".5e1"]
    for _ in range(2000):
        digits = str(rng.randrange(1, 10 ** rng.randint(1, 20)))
        point, exponent = rng.randint(0, len(digits)), rng.choice(["", f"e{rng.randint(-40, 40)}"])
        texts.append(f"{rng.choice('+-')}{digits[:point]}.{digits[point:]}{exponent}")
    for _ in range(500):  # next to the middle between two doubles, where rounding twice would go wrong
        low = rng.uniform(1, 10) * 10 ** rng.randint(-3, 30)
        texts.append(f"{Decimal(low) + Decimal(math.ulp(low)) / 2:.18e}")
    for start in range(0, len(texts), 100):
        pairs = " ".join(f"{text} {text}" for text in texts[start : start + 100])
        assert run(client, f"ZADD z {pairs}")[1] == []
    stored = client.session.db.read_as(b"z", SortedSet)
    assert dict(stored.items()) == {text.encode(): float(text) for text in texts}


def test_coordinates_are_written_as_python_formats_them():
    rng, client = Random(1), World().client()
    middle = [3 << 50, (1 << 50) - 1]  # the cells next to longitude 0 and latitude 0
    for score in [0, (1 << 52) - 1, *middle, *(rng.getrandbits(52) for _ in range(1000))]:
        client("ZADD", "g", score, "m")
        assert client("GEOPOS", "g", "m") == [[text.decode() for text in show_place(place_of(score))]]


@pytest.mark.parametrize("name", ["ZUNION", "ZINTER"])
def test_a_stored_combination_has_the_scores_that_python_returns(name):
    rng, client = Random(1), World().client()
    members = [*range(100), *(f"m{number:0{number}}" for number in range(100))]
    for key, size in zip("abcd", (20, 150, 150, 190), strict=True):
        scores = [rng.choice([rng.random(), rng.random(), 1, "inf", "-inf"]) for _ in range(size)]
        client("ZADD", key, *chain(*zip(scores, rng.sample(members, size), strict=True)))
    for _ in range(40):
        keys = rng.choices("aabbccdde", k=rng.randint(1, 4))
        weights, aggregate = (
            rng.choices(["0", "1", "-0.3", "inf"], k=len(keys)),
            rng.choice(["sum", "min", "max"]),
        )
        words = [str(len(keys)), *keys, "WEIGHTS", *weights, "AGGREGATE", aggregate]
        assert run(client, f"{name}STORE result {' '.join(words)}")[1] == []
        stored = client("ZRANGE", "result", 0, -1, "WITHSCORES")
        line = f"{name} {' '.join(words)} WITHSCORES"
        assert run(client, line) == ([stored], [])
        assert run(client, f"{line} WITHSCORES") == ([stored], [name])  # the handler declines a repeat


def test_differences_and_counts_need_no_python_handler():
    client = World().client()
    run(client, "ZADD a 1 x 2 y 3 z; ZADD b 9 y")
    lines = "ZDIFF 2 a b WITHSCORES; ZDIFF 2 b a; ZDIFFSTORE c 3 a none b; ZINTERCARD 2 a c"
    assert run(client, lines) == ([["x", "1", "z", "3"], [], 2, 2], [])
