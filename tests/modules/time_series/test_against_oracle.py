"""Replies, payloads, files and replication, compared with RedisTimeSeries."""

from __future__ import annotations

from random import Random
from struct import pack, unpack

import pytest

from shoal.node.modules.time_series.saved_parts import STALE_PREFIX
from shoal.node.persistence.module_encoding import encode_id
from shoal.node.persistence.rdb_primitives import encode_length, seal
from tests.differential.twin import Ours
from tests.modules.harness import Pair, ask, check_files_and_replica, replies
from tests.modules.time_series.generated import AGGREGATORS, Script, agrees


@pytest.fixture
def pair(oracle):
    return Pair(oracle, agrees)


@pytest.mark.slow
def test_20_000_generated_commands_get_the_same_replies(pair):
    for seed in range(100):
        pair.check(Script(Random(seed)).grow_to(200), protocol=2 + seed % 2)


@pytest.mark.parametrize("protocol", [2, 3])
def test_doubles_of_every_size_are_printed_alike(pair, protocol):
    rng = Random(1)
    values = [unpack("<d", rng.randbytes(8))[0] for _ in range(300)]
    values += [digits * 10.0**power for digits in (1, -25, 123456789) for power in range(-20, 24)]
    values += [0.0, -0.0, 5e-324, 1.7976931348623157e308, 2.0**53, 2.0**62, 9999999999999998.0]
    writes = [("TS.ADD", "a", time, repr(value)) for time, value in enumerate(values) if value == value]
    infinite = [("TS.INCRBY", "b", "inf", "TIMESTAMP", 1), ("TS.DECRBY", "c", "inf", "TIMESTAMP", 1)]
    pair.check([*writes, *infinite, ("TS.RANGE", "a", "-", "+"), ("TS.GET", "b"), ("TS.GET", "c")], protocol)


def test_empty_buckets_and_the_open_bucket_where_the_oracle_handles_them(pair):
    writes = [
        ("TS.CREATE", "a"),
        ("TS.CREATE", "sums"),
        ("TS.CREATERULE", "a", "sums", "AGGREGATION", "sum", 10),
    ]
    writes += [("TS.ADD", "a", *sample) for sample in ((15, 1), (17, 4), (51, 3), (73, 5), (75, 3))]
    reads = [("TS.REVRANGE", "a", "-", "+", "AGGREGATION", name, 10, "EMPTY") for name in AGGREGATORS[:-1]]
    intervals = (("-", "+"), (0, 100), (25, 65), (25, 45), (30, 40), (76, 100), (0, 12))
    reads += [("TS.RANGE", "a", *interval, "AGGREGATION", "twa", 10, "EMPTY") for interval in intervals]
    pair.check([*writes, *reads, ("TS.REVRANGE", "sums", "-", "+", "LATEST")])


def samples(key, rng, start, count):
    """Steps and values of all the widths that a chunk knows."""
    commands, time = [], start
    for _ in range(count):
        time += rng.choice((10, 10, 10, 11, 100, 900, 15_000, 1 << 30, 1 << 40))
        commands.append(
            ("TS.ADD", key, time, rng.choice((7, 7, 7.5, rng.randrange(100), repr(rng.random()))))
        )
    return commands


@pytest.mark.slow
def test_payloads_go_both_ways_and_both_servers_go_on_writing_them(pair):
    rng = Random(2)
    writes = [
        ("TS.CREATE", "empty", "RETENTION", 5, "LABELS", "kind", "x"),
        ("TS.CREATE", "small", "CHUNK_SIZE", 48, "DUPLICATE_POLICY", "last", "IGNORE", 3, 0.5),
        ("TS.CREATE", "plain", "CHUNK_SIZE", 128, "ENCODING", "UNCOMPRESSED", "LABELS", "kind", "x", "n", 1),
    ]
    keys = ("small", "plain", "default")
    for key in keys:
        writes += samples(key, rng, 0, 700) + [("TS.ADD", key, time, 1) for time in range(1, 10)]
    reads = [
        (name, key, *more)
        for key in (*keys, "empty")
        for name, *more in [("TS.INFO",), ("TS.RANGE", "-", "+")]
    ]
    pair.check_payloads(writes, [*reads, ("TS.QUERYINDEX", "kind=x")])
    later = [command for key in (*keys, "empty") for command in samples(key, rng, 1 << 60, 30)]
    assert pair.first_difference(later + reads) is None


def payload(version, *items):
    parts = [b"\x07", encode_id("TSDB-TYPE", version)]
    for item in items:
        if isinstance(item, bytes):
            parts += (b"\x05", encode_length(len(item)), item)
        else:
            parts.append(pack("<Bd", 4, item) if isinstance(item, float) else b"\x02" + encode_length(item))
    return seal(b"".join(parts) + b"\0")


@pytest.mark.parametrize("version", [6, 7])
def test_the_series_of_older_versions_are_read_alike(pair, version):
    """They lack IGNORE. In version 6, the state of a sum has a flag."""
    rule = (b"sums", 10, 0, 3, 0, 2.5, *([0] if version == 6 else []))
    chunk = (5, 1, 48, pack("<Qd", 5, 2.5).ljust(48, b"\0"))
    source = payload(version, b"a", 0, 48, 1, 5, 2.5, 1, 0, 0, 1, b"k", b"v", 1, *rule, 1, *chunk)
    destination = payload(version, b"sums", 0, 48, 1, 0, 0.0, 0, 0, 1, b"a", 0, 0, 1, 0, 0, 48, bytes(48))
    commands = [("RESTORE", "a", 0, source), ("RESTORE", "sums", 0, destination)]
    pair.check([*commands, ("TS.MADD", "a", 6, 1, "a", 10, 1), ("TS.INFO", "a"), ("TS.GET", "sums")])
    assert ask(pair.ours, "TS.GET", "sums") == [0, b"3.5"]


def test_an_oversized_chunk_is_split_so_that_it_cannot_outgrow_the_format():
    server, size = Ours(), 4 << 20
    samples = pack("<QdQd", 1, 1, 2, 2).ljust(size, b"\0")
    huge = payload(8, b"a", 0, 48, 1, 2, 2.0, 2, 0, 0, 0, 0.0, 0, 0, 1, 1, 2, size, samples)
    assert ask(server, "RESTORE", "a", 0, huge) == b"OK"
    assert ask(server, "TS.RANGE", "a", "-", "+") == [[1, b"1"], [2, b"2"]]
    assert len(ask(server, "DUMP", "a")) < 200


@pytest.mark.slow
def test_files_and_a_replica_keep_rules_with_their_open_buckets(tmp_path):
    writes, reads = [("TS.CREATE", "source", "CHUNK_SIZE", 64, "RETENTION", 500), ("TS.CREATE", "idle")], []
    for name in AGGREGATORS:
        for source in ("source", "idle"):
            writes.append(("TS.CREATE", f"{source} {name}", "LABELS", "kind", "x"))
            writes.append(("TS.CREATERULE", source, f"{source} {name}", "AGGREGATION", name, 40, 3))
        reads.append(("TS.INFO", f"source {name}"))
    writes += [("TS.ADD", "source", time, time % 17 / 4) for time in range(0, 1000, 7)]
    later = [
        *[("TS.ADD", "source", time, time % 13) for time in (995, 1100, 1200, 1201, 990)],
        ("TS.DEL", "source", 800, 900),
        ("TS.ADD", "now", "*", 1),
        ("TS.MADD", "now", "*", 2, "missing", 1, 1, "source", 1202, 5),
        ("TS.INCRBY", "counter", 2, "TIMESTAMP", 5),
        ("RENAME", "source sum", "renamed"),
        ("TS.CREATE", "source sum"),
    ]
    reads += [("TS.RANGE", key, "-", "+") for key in ("source", "now", "counter")]
    reads += [("TS.INFO", "source"), ("TS.INFO", "idle"), ("TS.MRANGE", "-", "+", "FILTER", "kind=x")]
    reads.append(("TS.MGET", "LATEST", "FILTER", "kind=x", "kind!=y"))
    check_files_and_replica(tmp_path, writes, later, reads, agrees=agrees)


def test_the_oracle_reads_a_series_whose_rule_has_stale_times(oracle):
    pair = Pair(oracle)
    pair.reset()
    ours, theirs = pair.ours, pair.theirs
    replies(
        ours, [("TS.CREATE", "a"), ("TS.CREATE", "b"), ("TS.CREATERULE", "a", "b", "AGGREGATION", "sum", 10)]
    )
    replies(ours, [("TS.ADD", "a", 11, 1), ("DEL", "b"), ("TS.ADD", "a", 2, 1)])
    assert STALE_PREFIX in (payload := ask(ours, "DUMP", "a"))
    assert ask(theirs, "RESTORE", "a", 0, payload) == b"OK"
    assert pair.first_difference([("TS.ADD", "a", 30, 1), ("TS.RANGE", "a", "-", "+"), ("DBSIZE",)]) is None
