"""Plug-ins that were modeled on earlier built-in commands read these attributes."""

from importlib import import_module
from random import Random

import pytest

from shoal.node.compatibility import old_names
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.lfu import NEW, LfuSettings
from shoal.node.dataset.types.sets import SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet

old_names.install()
pytestmark = pytest.mark.filterwarnings("ignore:.* is deprecated; use :DeprecationWarning")


def test_the_order_of_a_sorted_set():
    order = SortedSet.of({b"c": 3.0, b"a": 1.0, b"b": 2.0}).order
    assert list(order) == list(reversed(order))[::-1] == [(1, b"a"), (2, b"b"), (3, b"c")]
    assert order.members(1, 3) == order.members_of_scores(1, 3, True, False) == [b"b", b"c"]
    assert order.members(3, 3) == []
    assert order.scores(0, 2) == [1, 2]


def test_the_algebra_of_weighted_sources():
    old = import_module("shoal.node.dataset.scored_algebra")
    sources = [old.Source(SortedSet.of({b"a": 1.0, b"b": 2.0}), 10), old.Source(SetValue.of([b"b", b"c"]), 3)]
    assert old.union(sources, old.add) == {b"a": 10, b"b": 23, b"c": 3}
    assert dict(old.intersection(sources, lambda total, score: total * score)) == {b"b": 60}
    assert old.difference(sources) == {b"a": 10}
    assert (old.lesser(1, 2), old.greater(1, 2)) == (1, 2)


def test_the_runs_of_a_sketch_from_any_position():
    describe = import_module("shoal.node.dataset.sparse_registers").describe
    assert describe(b"\x80\x00\x7f\xfd", 0) == b"v:1,1 z:1 Z:16382"
    assert describe(b"\x80\x00\x7f\xfd", 1) == b"z:1 Z:16382"


def test_the_expiries_of_a_database():
    database = Keyspace(1).databases[0]
    database.set_until(b"k", b"v", 10)
    assert database.expires.count == 1
    assert database.expires.next(9) is None
    assert database.expires.next(10) == database.expires.next() == (10, b"k")


def test_plug_ins_can_use_the_keys_as_tables():
    database = Keyspace(1).databases[0]
    database.set(b"k", b"old")
    database.table_for_change(b"k")[b"k"] += b"er"
    assert (database.peek(b"k"), database.table_for_change(b"missing")) == (b"older", None)
    database.times_of_use(b"k")[b"k"] = -7
    [(group, times)] = [(group, times) for group, times in enumerate(database.accessed) if times]
    assert times == {b"k": -7}
    database.replace_times_of_use(group, database.keyspace.new_access_table() | {b"k": 9})
    database.keyspace.count_uses(LfuSettings(Random(1)))
    assert database.times_of_use(b"k")[b"k"] == 9 << 8 | NEW
