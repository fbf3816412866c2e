"""Copies of a consumer group."""

import tracemalloc

from shoal.node.dataset.types.stream_groups import ConsumerGroup
from tests.unit.allocations import traced


def group_with(pending):
    group = ConsumerGroup(0, 0)
    consumer = group.add_consumer(b"one", 0)
    for entry_id in range(pending):
        group.deliver(entry_id, consumer, 10)
    return group


def test_a_copy_and_its_first_changes_allocate_little_for_a_long_pending_list():
    group = group_with(20_000)
    next(group.by_delivery())
    with traced():
        copy = group.copy()
        copy.forget(5)
        copy.deliver(10_000, copy.add_consumer(b"another", 0), 20)
        next(copy.by_delivery())
        _, peak = tracemalloc.get_traced_memory()
    assert peak < 200_000


def test_a_new_delivery_does_not_change_a_copy_which_keeps_the_order_of_deliveries():
    group = group_with(3)
    assert list(group.by_delivery()) == [0, 1, 2]
    group.deliver(0, group.consumers[b"one"], 10)
    copy = group.copy()
    group.deliver(1, group.consumers[b"one"], 20).deliveries = 7
    assert (list(group.by_delivery()), list(group.by_delivery(until_ms=19))) == ([2, 0, 1], [2, 0])
    del group
    copy.check()
    assert (copy.pending[1].delivered_ms, copy.pending[1].deliveries) == (10, 1)
    assert list(copy.by_delivery()) == [1, 2, 0]
