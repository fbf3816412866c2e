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


def test_a_copy_its_first_changes_and_the_first_claim_allocate_little_in_a_large_group():
    group = group_with(20_000)
    for number in range(5000):
        group.add_consumer(b"%d" % number, 0)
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


def test_a_shared_consumer_that_is_being_read_survives_a_change_to_its_group():
    group = group_with(3).copy()
    reading = group.by_name()
    consumer = next(reading)
    assert group.forget(1)
    assert list(group.consumers[b"one"].pending) == [0, 2]
    assert list(consumer.pending) == [0, 1, 2]


def test_a_change_to_a_consumer_stays_in_its_copy_of_the_group():
    group = group_with(3)
    copy = group.copy()
    group.consumers[b"one"].seen_ms = 99
    assert group.delete_consumer(group.consumers[b"one"]) == 3
    assert [(one.seen_ms, list(one.pending)) for one in copy.by_name()] == [(0, [0, 1, 2])]
    copy.check()
