"""The heap meter rises with allocations and, unlike the resident size, falls when they are freed."""

from __future__ import annotations

import sys

import pytest

from shoal.node.runtime.process.heap import heap_meter
from tests.unit.allocations import in_fresh_process

TOLERANCE = 0.1


def measured_sizes() -> dict[str, int]:
    measure = heap_meter()
    assert measure is not None
    before = measure()
    large = bytearray(10_000_000)
    with_large = measure()
    small = [b"%d" % number for number in range(100_000)]
    sizes = {"large": with_large - before, "small": measure() - with_large}
    sizes["large objects"] = sys.getsizeof(large)
    sizes["small objects"] = sys.getsizeof(small) + sum(map(sys.getsizeof, small))
    del large, small
    return sizes | {"left": measure() - before}


@pytest.mark.slow
@pytest.mark.skipif(heap_meter() is None, reason="needs the allocators' reports")
def test_large_and_small_objects_are_counted_until_they_are_freed() -> None:
    sizes = in_fresh_process(measured_sizes)
    assert sizes["large"] == pytest.approx(sizes["large objects"], rel=TOLERANCE)
    assert sizes["small"] == pytest.approx(sizes["small objects"], rel=4 * TOLERANCE)  # multiples of 16
    assert abs(sizes["left"]) < TOLERANCE * (sizes["large"] + sizes["small"])
