"""A filter pays for the bytes that it reads."""

from __future__ import annotations

from shoal.node.modules.vector_sets.filters import Filter
from shoal.plugin import Budget


def work_of(term: bytes, count: int) -> int:
    budget, attributes = Budget(), [b'{"s":"%b"}' % (b"x" * 1_000_000)]
    assert not list(Filter(b" or ".join([term] * count), budget).passing([0], attributes))
    return budget.work


def test_a_long_text_is_read_by_each_search_but_not_by_each_comparison():
    once = work_of(b".s == 'a'", 1)
    assert work_of(b".s == 'a'", 20) < 2 * once < 10 * once < work_of(b"'a' in .s", 20)
