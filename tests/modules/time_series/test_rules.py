"""Compaction rules whose keys are renamed, deleted, copied, restored or saved."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.type_kit.nodes import STEP_BYTES, Node, rest_of
from tests.modules.time_series.generated import AGGREGATORS


@pytest.fixture
def node():
    node = Node(1)
    node("TS.CREATE", "raw")
    node("TS.CREATE", "sums")
    node("TS.CREATERULE", "raw", "sums", "AGGREGATION", "sum", 10)
    add(node, "raw", 1, 2, 11)
    return node


def add(node, key, *times):
    for time in times:
        node("TS.ADD", key, time, 1)


def samples(node, key, *options):
    return dict(node("TS.RANGE", key, "-", "+", *options))


def ends(node, key):
    info = node("TS.INFO", key)
    return info[b"sourceKey"], list(info[b"rules"])


def test_a_rule_follows_both_its_keys_through_rename(node):
    node("RENAME", "raw", "a")
    node("RENAME", "sums", "b")
    add(node, "a", 12, 20)
    assert (ends(node, "a"), ends(node, "b")) == ((None, [b"b"]), (b"a", []))
    assert samples(node, "b") == {0: 2, 10: 2}


@pytest.mark.parametrize(("key", "other"), [("raw", "sums"), ("sums", "raw")])
def test_a_rule_ends_when_one_key_replaces_the_other(node, key, other):
    node("RENAME", key, other)
    before = samples(node, other)
    add(node, other, 50, 60)
    assert ends(node, other) == (None, [])
    assert samples(node, other) == before | {50: 1, 60: 1}


@pytest.mark.parametrize("key", ["raw", "sums"])
@pytest.mark.parametrize("removal", [("DEL",), ("PEXPIRE", 1)])
def test_a_new_series_of_the_same_name_is_no_end_of_the_rule(node, key, removal):
    node(removal[0], key, *removal[1:])
    node.turn()
    node("TS.CREATE", key)
    add(node, "raw", 30, 40)
    assert ends(node, "raw") == ends(node, "sums") == (None, [])
    assert set(samples(node, "sums", "LATEST")) <= {0}
    node("TS.CREATERULE", "sums", "raw", "AGGREGATION", "max", 10)


@pytest.mark.parametrize("key", ["raw", "sums"])
@pytest.mark.parametrize("by_payload", [True, False])
def test_a_copy_is_no_end_of_the_rule_even_if_it_takes_the_name(node, key, by_payload):
    node(*(("RESTORE", "copy", 0, node("DUMP", key)) if by_payload else ("COPY", key, "copy")))
    add(node, "copy", 50, 60)
    assert samples(node, "sums", "LATEST") == {0: 2, 10: 1}
    node("RENAME", "copy", key)
    assert ends(node, "raw") == ends(node, "sums") == (None, [])


def test_a_rule_catches_up_when_its_destination_comes_back(node):
    payload = node("DUMP", "sums")
    node("DEL", "sums")
    add(node, "raw", 12, 25, 26, 31)
    assert ends(node, "raw") == (None, [])
    node("RESTORE", "sums", 0, payload)
    add(node, "raw", 32)
    assert samples(node, "sums", "LATEST") == {0: 2, 10: 2, 20: 2, 30: 2}


def test_a_deletion_opens_the_previous_bucket_again(node):
    node("TS.DEL", "raw", 10, "+")
    assert (samples(node, "sums"), samples(node, "sums", "LATEST")) == ({}, {0: 2})
    add(node, "raw", 3, 40)
    assert samples(node, "sums") == {0: 3}


def test_a_destination_keeps_what_its_source_no_longer_has(node):
    node("TS.ALTER", "raw", "RETENTION", 5, "CHUNK_SIZE", 48)
    add(node, "raw", *range(100, 130))
    with pytest.raises(AssertionError, match="beyond the series retention period"):
        node("TS.DEL", "raw", "-", "+")
    add(node, "raw", 130)
    assert samples(node, "sums") == {0: 2, 10: 1, 100: 10, 110: 10, 120: 10}


@pytest.mark.slow
@pytest.mark.parametrize("name", AGGREGATORS[:-1])
def test_a_destination_equals_the_aggregated_source_after_any_writes_and_deletions(name):
    """A late sample does not change the time-weighted averages of the buckets next to its own."""
    rng, node = Random(name), Node(1)
    node("TS.CREATE", "raw", "DUPLICATE_POLICY", "SUM", "CHUNK_SIZE", 48)
    node("TS.CREATE", "result", "CHUNK_SIZE", 48)
    node("TS.CREATERULE", "raw", "result", "AGGREGATION", name, 10, 3)
    for step in range(100):
        time = rng.randrange(2 * step + 1)
        if rng.random() < 0.8:
            node("TS.ADD", "raw", time, rng.randrange(9))
        else:
            node("TS.DEL", "raw", time, time + rng.choice((0, 15, 1000)))
        assert samples(node, "result", "LATEST") == samples(node, "raw", "ALIGN", 3, "AGGREGATION", name, 10)


def random_command(rng, source, clock):
    key, other = rng.sample(("a", "b", "c", "d"), 2)
    return rng.choice(
        [
            *[("TS.ADD", key, clock, rng.randrange(9), "CHUNK_SIZE", 48, "LABELS", "kind", other)] * 6,
            ("TS.ADD", key, rng.randrange(clock), 1, "ON_DUPLICATE", "SUM"),
            ("TS.DEL", key, rng.randrange(clock), rng.choice((clock - 1, clock // 2))),
            *[("TS.CREATERULE", key, other, "AGGREGATION", rng.choice(AGGREGATORS), 10)] * 3,
            rng.choice(
                (("TS.DELETERULE", key, other), ("RENAME", key, other), ("COPY", key, other, "REPLACE"))
            ),
            rng.choice((("DEL", key), ("TS.INFO", key), ("RESTORE", key, 0, source(key), "REPLACE"))),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_snapshots_and_replicas_stay_right_whatever_happens_to_the_keys(seed):
    """A file from any moment, with the writes since then, must give the same data."""
    rng, primary, replica = Random(seed), Node(1), Node(2)
    catch_up, payloads = replica.follow(primary), {}
    primary.start_aof()
    for first in range(1, 1500, 100):
        digest, as_commands = primary("DEBUG", "DIGEST"), rng.random() < 0.5
        payloads = {key: primary("DUMP", key) or payloads.get(key, b"") for key in "abcd"}
        job, written = primary.start_snapshot(as_commands=as_commands), b""
        for clock in range(first, first + 100, 3):
            try:
                primary(*random_command(rng, payloads.get, clock))
            except AssertionError as error:
                assert "internal error" not in str(error)
            written += job.step(STEP_BYTES) if rng.random() < 0.05 and not job.done else b""
        primary.turn()
        copy = Node(3)
        (copy.load_aof if as_commands else copy.load_snapshot)(written + rest_of(job))
        assert copy("DEBUG", "DIGEST") == digest
        copy.load_aof(primary.take_aof())
        catch_up()
        for node in (copy, replica):
            assert node("DEBUG", "DIGEST") == primary("DEBUG", "DIGEST")
            assert node("TS.MGET", "LATEST", "FILTER", "kind=(a,b)") == primary(
                "TS.MGET", "LATEST", "FILTER", "kind=(a,b)"
            )
        check_dataset(primary.keyspace)


@pytest.mark.slow
def test_a_snapshot_keeps_a_large_destination_as_it_was(node):
    node("TS.ALTER", "sums", "CHUNK_SIZE", 48)
    node("TS.MADD", *(word for n in range(2, 9000) for word in ("raw", 10 * n, n / 7)))
    digest, job = node("DEBUG", "DIGEST"), node.start_snapshot()
    written = job.step(STEP_BYTES)
    for command in (
        ("RENAME", "raw", "a"),
        ("TS.ADD", "a", 10**6, 1),
        ("TS.DEL", "a", 50, 5000),
        ("RENAME", "sums", "b"),
    ):
        node(*command)
    copy = Node(2)
    copy.load_snapshot(written + rest_of(job))
    assert copy("DEBUG", "DIGEST") == digest != node("DEBUG", "DIGEST")
    assert ends(node, "b") == (b"a", [])


# --- while the keys are apart --------------------------------------------------------------------------


def take_away(node, key):
    """Return a function that brings the key back."""
    payload = node("DUMP", key)
    node("DEL", key)
    return lambda: node("RESTORE", key, 0, payload)


@pytest.mark.slow
@pytest.mark.parametrize("name", AGGREGATORS[:-1])
def test_a_destination_gets_the_late_samples_and_deletions_that_it_has_missed(name):
    rng = Random(name)
    node = Node(1)
    for _ in range(40):
        node("FLUSHALL")
        node("TS.CREATE", "raw", "DUPLICATE_POLICY", "SUM", "CHUNK_SIZE", 48)
        node("TS.CREATE", "result", "CHUNK_SIZE", 48)
        node("TS.CREATERULE", "raw", "result", "AGGREGATION", name, 10, 3)
        add(node, "raw", *sorted(rng.sample(range(80), 12)))
        bring_back = take_away(node, "result")
        for _ in range(rng.randint(1, 6)):
            time = rng.randrange(130)
            if rng.random() < 0.6:
                node("TS.ADD", "raw", time, rng.randrange(9))
            else:
                node("TS.DEL", "raw", time, rng.choice((time, time + 15, "+")))
            if rng.random() < 0.3:
                take_away(node, "raw")()
        bring_back()
        add(node, "raw", rng.randrange(150))
        assert samples(node, "result", "LATEST") == samples(node, "raw", "ALIGN", 3, "AGGREGATION", name, 10)


def test_a_destination_that_returns_keeps_what_has_left_the_retention_period(node):
    node("TS.ALTER", "raw", "RETENTION", 100)
    bring_back = take_away(node, "sums")
    add(node, "raw", 3, 102)
    bring_back()
    add(node, "raw", 103)
    assert samples(node, "sums") == {0: 2, 10: 1}


@pytest.mark.slow
@pytest.mark.parametrize("name", AGGREGATORS)
def test_late_samples_in_one_command_give_the_same_as_one_by_one(name):
    rng, together, apart, replica = Random(name), Node(1), Node(2), Node(3)
    catch_up = replica.follow(together)
    for node in (together, apart):
        for key in ("raw", "short", "long"):
            node("TS.CREATE", key, "DUPLICATE_POLICY", "SUM", "CHUNK_SIZE", 48)
        node("TS.CREATERULE", "raw", "short", "AGGREGATION", name, 10, 3)
        node("TS.CREATERULE", "raw", "long", "AGGREGATION", name, 100)
    for step in range(20):
        near = rng.randrange(20 * step + 1)
        keys = ("raw", "raw", "long") if step % 7 == 6 else ("raw",)
        batch = [(rng.choice(keys), near + n + rng.randrange(8), rng.randrange(9)) for n in range(30)]
        away = {node: node("DUMP", "short") for node in (together, apart) if step % 5 == 3}
        for node in away:
            node("DEL", "short")
        together("TS.MADD", *(word for sample in batch for word in sample))
        for sample in batch:
            apart("TS.ADD", *sample)
        for node, payload in away.items():
            node("RESTORE", "short", 0, payload)
        for key in ("raw", "short", "long"):
            assert samples(together, key, "LATEST") == samples(apart, key, "LATEST")
    catch_up()
    assert replica("DEBUG", "DIGEST") == together("DEBUG", "DIGEST")


def test_samples_in_order_close_their_buckets_within_one_command(node):
    times = [12, 19, 20, 21, 35]
    assert node("TS.MADD", *[word for time in times for word in ("raw", time, 1)]) == times
    assert samples(node, "sums", "LATEST") == {0: 2, 10: 3, 20: 2, 30: 1}


def test_an_append_ignores_its_options_unless_the_policy_is_wrong(node):
    assert node("TS.ADD", "raw", 12, 1, "RETENTION", 1, "on_duplicate", "MAX") == 12
    for policy in ((), ("newest",)):
        with pytest.raises(AssertionError, match="DUPLICATE_POLICY"):
            node("TS.ADD", "raw", 13, 1, "on_duplicate", *policy)
    assert list(samples(node, "raw")) == [1, 2, 11, 12]


def test_a_range_in_a_transaction_has_the_protocol_of_its_turn(node):
    node("MULTI")
    node("TS.RANGE", "sums", "-", "+")
    node("HELLO", 2)
    node("TS.RANGE", "sums", "-", "+")
    assert node("EXEC")[::2] == [[[0, 2.0]], [[0, b"2"]]]
