"""Plug-ins that were modeled on earlier built-in commands read these attributes."""

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.sorted_sets import SortedSet


def test_the_order_of_a_sorted_set():
    order = SortedSet.of({b"c": 3.0, b"a": 1.0, b"b": 2.0}).order
    assert list(order) == list(reversed(order))[::-1] == [(1, b"a"), (2, b"b"), (3, b"c")]
    assert order.members(1, 3) == order.members_of_scores(1, 3, True, False) == [b"b", b"c"]
    assert order.members(3, 3) == []
    assert order.scores(0, 2) == [1, 2]


def test_the_expiries_of_a_database():
    database = Keyspace(1).databases[0]
    database.set_until(b"k", b"v", 10)
    assert database.expires.count == 1
    assert database.expires.next(9) is None
    assert database.expires.next(10) == database.expires.next() == (10, b"k")
