"""What may differ between a value and its copy. `test_resent_keys.py` has the cases with real servers."""

from __future__ import annotations

import pytest

from shoal.node.dataset.comparison import CLOCK_SKEW_MS, KeyContents, Verdict, compare_copy
from shoal.node.dataset.types.hashes import hash_of
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import make_id
from shoal.node.dataset.types.stream_producers import new_producers
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import Value

EXPIRY_MS = 50_000
AROUND_THE_EXPIRY = pytest.mark.parametrize(
    ("now_ms", "expected"),
    [
        (EXPIRY_MS - CLOCK_SKEW_MS - 1, Verdict.DIFFERENT),
        (EXPIRY_MS - CLOCK_SKEW_MS, Verdict.SAME),
        (EXPIRY_MS + 1, Verdict.SAME),
    ],
)


def verdict(sent: Value, found: Value, now_ms: int = 0) -> Verdict:
    return compare_copy(KeyContents(sent, ttl_ms=0), KeyContents(found, ttl_ms=0), now_ms)


@pytest.mark.parametrize(
    ("found_ms", "expected"),
    [
        (0, Verdict.DIFFERENT),
        (None, Verdict.UNDECIDED),
        (7000 - CLOCK_SKEW_MS - 1, Verdict.UNDECIDED),
        (7000 - CLOCK_SKEW_MS, Verdict.SAME),
        (9000 + CLOCK_SKEW_MS, Verdict.SAME),
        (9000 + CLOCK_SKEW_MS + 1, Verdict.UNDECIDED),
    ],
)
def test_a_copy_has_the_ttl_that_was_sent_less_at_most_the_time_since(found_ms, expected) -> None:
    assert compare_copy(KeyContents(b"a", 9000), KeyContents(b"a", found_ms), 0, elapsed_ms=2000) is expected


@pytest.mark.parametrize(
    ("scores", "ttl_ms", "expected"),
    [
        ({b"a": -0.0, b"b": 1.0}, 0, Verdict.SAME),
        ({b"a": 0.0, b"b": 1.0}, 0, Verdict.UNDECIDED),
        ({b"a": 0.0, b"b": 1.0}, 9000, Verdict.DIFFERENT),
        ({b"a": -0.0, b"b": 2.0}, 0, Verdict.DIFFERENT),
        ({b"a": -0.0, b"c": 1.0}, 0, Verdict.DIFFERENT),
        ({b"a": -0.0}, 0, Verdict.DIFFERENT),
    ],
)
def test_a_copy_of_a_sorted_set_may_differ_only_in_the_sign_of_zero(scores, ttl_ms, expected) -> None:
    sent = KeyContents(SortedSet.of({b"a": -0.0, b"b": 1.0}), ttl_ms=0)
    assert compare_copy(sent, KeyContents(SortedSet.of(scores), ttl_ms), 0) is expected


@AROUND_THE_EXPIRY
def test_a_copy_may_lack_a_field_that_has_expired(now_ms: int, expected: Verdict) -> None:
    sent = hash_of([b"brief", b"1", b"lasting", b"2"]).expiring()
    sent.expiries.set(b"brief", EXPIRY_MS)
    assert verdict(sent, hash_of([b"lasting", b"2"]), now_ms) is expected


@AROUND_THE_EXPIRY
def test_a_copy_may_lack_a_message_that_has_expired(now_ms: int, expected: Verdict) -> None:
    sent = Stream()
    found = Stream()
    sent.producers = new_producers(duration=10)
    found.producers = new_producers(duration=10)
    sent.producers.record(b"producer", b"message", make_id(EXPIRY_MS - 10_000, 0))
    assert verdict(sent, found, now_ms) is expected


def test_a_copy_may_have_the_targets_default_limits_for_producers() -> None:
    found = Stream()
    found.producers = new_producers(duration=10)
    assert verdict(Stream(), found) is Verdict.SAME


def test_idle_times_and_estimated_counters_are_ignored() -> None:
    def stream_with(number: int) -> Stream:
        group = ConsumerGroup(make_id(1, 1), entries_read=number)
        group.deliver(make_id(1, 1), group.add_consumer(b"reader", number), number)
        stream = Stream()
        stream.groups[b"group"] = group
        stream.entries_added = number
        return stream

    assert verdict(stream_with(1), stream_with(2)) is Verdict.SAME
