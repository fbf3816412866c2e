"""C's long doubles give the same sums as the exact fractions of the reference."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.algorithms.numbers import add_as_long_double, parse_long_double
from tests.unit.server.client import World


@pytest.mark.parametrize("command", [("INCRBYFLOAT", "k"), ("HINCRBYFLOAT", "k", "f")], ids=lambda c: c[0])
def test_running_sums_are_rounded_as_by_the_reference(command):
    client, rng = World().client(), Random(1)
    for digits in (0, 1, 5, 18, 19, 20, 26):
        client("DEL", "k")
        total = b"0"
        for _ in range(60):
            whole, decimals = rng.randrange(10**digits), str(rng.getrandbits(70))[: rng.randrange(21)]
            exponent = rng.choice(["", "", "", "e-05", "E+3", "e-99"])
            increment = f"{rng.choice('+-')}{whole}.{decimals}{exponent}".encode()
            total = add_as_long_double(parse_long_double(total), parse_long_double(increment))
            assert client(*command, increment) == total.decode()
