"""Each type passes the kit, keeps its promise of accuracy, and survives any stored data."""

from __future__ import annotations

import math
import os
import tracemalloc
from collections import Counter
from random import Random
from types import SimpleNamespace

import hiredis
import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.modules.probabilistic.sketch import MAX_COUNT
from shoal.node.persistence.module_encoding import encode_saved
from shoal.node.persistence.rdb_primitives import encode_length, seal
from shoal.type_kit import CHECKS, check_type
from tests.differential.twin import Ours
from tests.modules.harness import ask, replies, run_example
from tests.modules.probabilistic.samples import LARGE, SAMPLES, SMALL

SEED = int(os.environ.get("SHOAL_TEST_SEED", "0"))
MUTATIONS = int(os.environ.get("SHOAL_MUTATIONS", "150"))
"""After a change to a loader, run it with 3,000 or more."""

CREATE_AND_WRITE = """
local last = 2 + ARGV[1]
if redis.call('EXISTS', KEYS[1]) == 0 then redis.call(unpack(ARGV, 2, last - 1)) end
return redis.call(unpack(ARGV, last))
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", SAMPLES)
def test_the_kit(name):
    sample = SAMPLES[name]

    def write(key, number):
        create = sample.create(key, LARGE if key == b"large" else SMALL)
        if name == "tdigest" and key == b"large":
            create = (*create[:-1], 500)
        command = sample.write(key, range(number * 22, number * 22 + 22))
        return ["EVAL", CREATE_AND_WRITE, 1, key, len(create), *create, *command]

    def read(key):
        return ["TDIGEST.RANK", key, *range(26)] if name == "tdigest" else sample.read(key)  # without NaN

    # That check expects a loaded value to have the same size, but a t-digest is saved compressed.
    only = [check for check in CHECKS if (name, check) != ("tdigest", "memory")]
    check_type(
        sample.type_name, write=write, read=read, empty=lambda key: [sample.create(key, SMALL)], only=only
    )


def test_the_memory_of_a_t_digest_is_counted():
    server = Ours()
    replies(server, [("TDIGEST.CREATE", "a", "COMPRESSION", 1000), ("TDIGEST.QUANTILE", "a", 0.5)])
    tracemalloc.start()
    for first in range(0, 6000, 100):
        ask(server, "TDIGEST.ADD", "a", *range(first, first + 100))
    ask(server, "TDIGEST.QUANTILE", "a", 0.5)
    allocated = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert ask(server, "MEMORY", "USAGE", "a") == pytest.approx(allocated, rel=0.3)


def test_the_example_of_the_manual():
    run_example("reference/probabilistic.md")


# --- accuracy ------------------------------------------------------------------------------------------


def test_a_bloom_filter_forgets_nothing_and_keeps_its_error_rate_while_it_grows():
    server = Ours()
    replies(server, [("BF.RESERVE", "a", 0.02, 500), ("BF.MADD", "a", *range(5000))])
    assert all(ask(server, "BF.MEXISTS", "a", *range(5000)))
    assert 0 < sum(ask(server, "BF.MEXISTS", "a", *range(5000, 10_000))) < 5000 * 0.025


def test_a_cuckoo_filter_forgets_only_what_is_deleted_and_shrinks_again():
    server = Ours()
    replies(server, [("CF.RESERVE", "a", 512), ("CF.INSERT", "a", "ITEMS", *range(1500))])
    before = ask(server, "MEMORY", "USAGE", "a")
    replies(server, [("CF.DEL", "a", number) for number in range(100, 1500)])
    assert all(ask(server, "CF.MEXISTS", "a", *range(100)))
    assert sum(ask(server, "CF.MEXISTS", "a", *range(100, 1500))) < 20
    assert ask(server, "MEMORY", "USAGE", "a") < before / 2


@pytest.mark.slow
def test_the_counting_sketches_find_the_frequent_items():
    rng, server = Random(1), Ours()
    items = [b"%d" % rng.paretovariate(0.7) for _ in range(5000)]
    counts = Counter(items)
    replies(server, [("TOPK.RESERVE", "top", 5), ("TOPK.ADD", "top", *items)])
    assert ask(server, "TOPK.LIST", "top") == [item for item, _ in counts.most_common(5)]
    replies(server, [("CMS.INITBYPROB", "cms", 0.01, 0.001)])
    replies(server, [("CMS.INCRBY", "cms", *pair) for pair in counts.items()])
    for estimate, count in zip(ask(server, "CMS.QUERY", "cms", *counts), counts.values(), strict=True):
        assert count <= estimate <= count + 0.01 * len(items)


def test_a_count_in_top_k_decays_with_the_stated_chance():
    """It takes 1 / 0.9 ** n collisions on average to wear a count of n down by one."""
    server = Ours()
    replies(server, [("TOPK.RESERVE", "a", 1, 1, 400, 0.9), ("TOPK.INCRBY", "a", "old", 10)])
    replies(server, [("TOPK.ADD", "a", "new")] * 5)
    buckets = server.server.keyspace.databases[0].stored(b"a").buckets
    mean = sum(buckets.word(2 * row + 1) for row in range(400)) / 400
    assert 7.9 < mean < 8.3  # 8.1 is expected


@pytest.mark.parametrize("compression", [100, 1500])
def test_a_t_digest_is_small_and_most_exact_at_its_ends(compression):
    server, values = Ours(), Random(1).sample(range(12_000), 12_000)
    replies(server, [("TDIGEST.CREATE", "a", "COMPRESSION", compression), ("TDIGEST.ADD", "a", *values)])
    estimates = map(float, ask(server, "TDIGEST.QUANTILE", "a", 0.001, 0.5, 0.999))
    assert list(estimates) == [
        pytest.approx(12, abs=2),
        pytest.approx(6000, abs=120),
        pytest.approx(11988, abs=2),
    ]
    assert len(ask(server, "DUMP", "a")) < 18 * compression


def test_an_empty_t_digest_has_no_quantiles():
    server = Ours()
    ask(server, "TDIGEST.CREATE", "a")
    for command in ("TDIGEST.QUANTILE", "TDIGEST.BYRANK", "TDIGEST.BYREVRANK"):
        assert ask(server, command, "a", 0, 1) == [b"nan", b"nan"]


def test_a_t_digest_of_extreme_values_has_finite_estimates():
    server = Ours()
    replies(
        server, [("TDIGEST.CREATE", "a", "COMPRESSION", 1), ("TDIGEST.ADD", "a", *[1.7e308, -1.7e308] * 50)]
    )
    assert ask(server, "RESTORE", "b", 0, ask(server, "DUMP", "a")) == b"OK"
    estimates = ask(server, "TDIGEST.QUANTILE", "b", 0.1, 0.5, 0.9) + ask(
        server, "TDIGEST.CDF", "b", -1e308, 1e308
    )
    assert all(math.isfinite(float(each)) for each in estimates)


def test_top_k_keeps_items_with_zero_bytes():
    server, items = Ours(), [b"a\0b", b"a\0b", b"a\0b", b"a\0c", b"a\0c", b""]
    replies(server, [("TOPK.RESERVE", "a", 4, 100, 4, 0.9), ("TOPK.ADD", "a", *items)])
    ask(server, "RESTORE", "b", 0, ask(server, "DUMP", "a"))
    assert ask(server, "TOPK.LIST", "b") == [b"a\0b", b"a\0c", b""]


# --- damaged data --------------------------------------------------------------------------------------

INTEGERS = (
    0,
    1,
    2,
    3,
    63,
    64,
    255,
    256,
    65535,
    1 << 16,
    1 << 31,
    1 << 32,
    1 << 62,
    (1 << 63) - 1,
    (1 << 64) - 1,
)
DOUBLES = 0.0, 1.0, 2.0, -1.0, 0.5, 5e-324, 1e-300, 1 - 2**-53, 2.0**52, 1.7e308, -1.7e308, math.inf, math.nan
MORE_COMMANDS = {
    "bloom": [("BF.DEBUG", "b"), ("BF.SCANDUMP", "b", 0), ("BF.SCANDUMP", "b", 1), ("BF.CARD", "b")],
    "cuckoo": [("CF.DEL", "b", 1), ("CF.DEL", "b", 2), ("CF.COMPACT", "b"), ("CF.SCANDUMP", "b", 0)],
    "cms": [("CMS.MERGE", "b", 2, "b", "b", "WEIGHTS", 3, -1)],
    "topk": [("TOPK.COUNT", "b", 1), ("TOPK.QUERY", "b", 1)],
    "tdigest": [
        *((f"TDIGEST.{name}", "b", 0, 1, 2, 9, 25, 39) for name in ("CDF", "RANK", "REVRANK", "BYRANK")),
        ("TDIGEST.TRIMMED_MEAN", "b", 0.1, 0.9),
        ("TDIGEST.MERGE", "b", 1, "a"),
    ],
}


def damaged(rng, item):
    if isinstance(item, int):
        return rng.choice((*INTEGERS, item + 1, item * 2, max(item - 1, 0))) % (1 << 64)
    if isinstance(item, float):
        return rng.choice(DOUBLES)
    data = b"".join(item) if isinstance(item, list) else bytes(item)
    return rng.choice((b"", data[:-1], data + b"\0", data * 2, rng.randbytes(len(data)), b"\xff" * len(data)))


def payload_of(value, items):
    saved = SimpleNamespace(
        type_name=value.type_name, saved_version=value.saved_version, save=lambda: iter(items)
    )
    return seal(b"\7" + b"".join(encode_saved(saved, lambda data: encode_length(len(data)) + data)))


def expect_usable(server, name):
    """Key b answers all commands, and what it saves loads again."""
    sample, more = SAMPLES[name], MORE_COMMANDS[name]
    commands = [sample.read("b"), *more, sample.write("b", range(60)), *more, (sample.info, "b")]
    assert "internal error" not in repr(replies(server, commands))
    check_dataset(server.server.keyspace)
    if ask(server, "MEMORY", "USAGE", "b") < 100_000:
        assert ask(server, "RESTORE", "b", 0, ask(server, "DUMP", "b"), "REPLACE") == b"OK"
    ask(server, "DEL", "b")


def server_with(name, count=40):
    server, sample = Ours(maxmemory=20 << 20), SAMPLES[name]
    replies(server, [sample.create("a", SMALL), sample.write("a", range(count))])
    return server, server.server.keyspace.databases[0].stored(b"a")


@pytest.mark.slow
@pytest.mark.parametrize("name", SAMPLES)
def test_a_damaged_payload_is_refused_or_usable(name):
    (server, value), rng, outcomes = server_with(name), Random(SEED), Counter()
    for _ in range(MUTATIONS):
        items = [item for item in value.save() if item is not None]
        for at in rng.sample(range(len(items)), rng.randint(1, 3)):
            items[at] = damaged(rng, items[at])
        reply = ask(server, "RESTORE", "b", 0, payload_of(value, items))
        outcomes[str(reply)] += 1
        if reply == b"OK":
            expect_usable(server, name)
    assert outcomes.keys() == {"b'OK'", "ERR Bad data format"}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["bloom", "cuckoo"])
def test_a_damaged_header_is_refused_or_usable(name):
    (server, value), rng, refused = server_with(name), Random(SEED), 0
    for _ in range(MUTATIONS):
        header = bytearray(value.header())
        for _ in range(rng.randint(1, 2)):
            header[rng.randrange(len(header))] = rng.choice((0, 1, 2, 4, 63, 64, 128, 255))
        if isinstance(ask(server, value.load_command, "b", 1, bytes(header)), hiredis.ReplyError):
            refused += 1
        else:
            expect_usable(server, name)
    assert 0 < refused < MUTATIONS


@pytest.mark.parametrize(
    ("name", "counters", "write"),
    [
        ("bloom", (0, -1), ("BF.ADD", "b", 2)),
        ("cuckoo", (2,), ("CF.ADD", "b", 2)),
        ("cuckoo", (3,), ("CF.DEL", "b", 1)),
        ("tdigest", (6,), ("TDIGEST.ADD", "b", 2)),
    ],
)
def test_a_value_that_counts_past_the_limit_of_the_loader_still_loads(name, counters, write):
    server, value = server_with(name, count=2)
    items = [item for item in value.save() if item is not None]
    for at in counters:
        items[at] = MAX_COUNT - 1
    assert ask(server, "RESTORE", "b", 0, payload_of(value, items)) == b"OK"
    assert ask(server, *write) in (1, b"OK")
    assert ask(server, "RESTORE", "c", 0, ask(server, "DUMP", "b")) == b"OK"
    assert ask(server, *SAMPLES[name].read("c")) == ask(server, *SAMPLES[name].read("b"))
    if name != "tdigest":
        header = server.server.keyspace.databases[0].stored(b"b").header()
        assert ask(server, value.load_command, "d", 1, header) == b"OK"
