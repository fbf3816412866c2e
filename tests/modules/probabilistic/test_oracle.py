"""Replies, payloads, chunks and files agree with those of the real module."""

from __future__ import annotations

import os

import pytest

from tests.modules.harness import Pair, ask, check_files_and_replica, replies
from tests.modules.probabilistic.grammar import GRAMMARS
from tests.modules.probabilistic.samples import LARGE, SAMPLES, SMALL

pytestmark = pytest.mark.peers

SEED = int(os.environ.get("SHOAL_TEST_SEED", "0"))
COUNT = int(os.environ.get("SHOAL_COMMANDS", "6000"))
"""For each type. After a change, run it with 20,000 or more."""


def same_doubles(command, ours, theirs):
    """Redis prints some doubles with a needless digit, and gets NaN from an outer centroid of weight 2."""
    if isinstance(ours[1], list) and isinstance(theirs[1], list) and len(ours[1]) == len(theirs[1]):
        return all(a == b or same_doubles(command, a, b) for a, b in zip(ours[1], theirs[1], strict=True))
    is_double = command[0].startswith(b"TDIGEST") and ours[0] == theirs[0] in (b"$", b",")
    is_quantile = command[0] in (b"TDIGEST.QUANTILE", b"TDIGEST.BYRANK", b"TDIGEST.BYREVRANK")
    return is_double and (float(ours[1]) == float(theirs[1]) or (is_quantile and theirs[1] == b"nan"))


@pytest.mark.parametrize("name", GRAMMARS)
def test_generated_commands_get_the_same_replies(oracle, name):
    pair = Pair(oracle, same_doubles)
    ask(pair.ours, "CONFIG", "SET", "bf.cap-error-rate", "never")
    pair.check_generated(GRAMMARS[name], count=COUNT, seed=SEED, first=[("SET", "string", "x")])


def test_a_probability_gives_the_same_depth(oracle):
    chances = [2.0**-power * factor for power in range(1, 152) for factor in (1, 1.001, 0.999)]
    steps = [[("CMS.INITBYPROB", each, 0.5, each), ("CMS.INFO", each)] for each in chances]
    Pair(oracle).check([command for step in steps for command in step])


def dataset():
    """Return writes, later writes and reads. Top-k does not depend on chance here."""
    writes, later, reads = [], [], []
    for name, sample in SAMPLES.items():
        for size, count in ((SMALL, 0), (SMALL, 150), (LARGE, 2000)):
            key = f"{name}:{size}:{count}"
            writes.append(sample.create(key, size, 1e-300) if name == "topk" else sample.create(key, size))
            writes += [sample.write(key, range(count))] if count else []
            later += [sample.write(key, range(100, 190))] if count else []
            reads += [sample.read(key), (sample.info, key)]
    return writes, later, reads


def test_payloads_go_both_ways(oracle):
    writes, later, reads = dataset()
    pair = Pair(oracle, same_doubles)
    pair.check_payloads(writes, reads)
    assert pair.first_difference(later + reads) is None


@pytest.mark.processes
def test_files_go_both_ways_and_a_replica_follows(tmp_path):
    writes, later, reads = dataset()
    later += [("BF.ADD", "new", "a"), ("CF.ADD", "newer", "a"), ("CF.DEL", "cuckoo:10:150", 5)]
    # Redis propagates these although they fail. That must cost no full sync.
    later += [("BF.RESERVE", "full", 0.01, 1, "NONSCALING"), *(("BF.ADD", "full", item) for item in "abc")]
    later += [("FT.SUGDEL", "full", "a")]
    compressing = [read for read in reads if read[0] == "TDIGEST.QUANTILE"]  # a snapshot does that too
    reads += [("BF.DEBUG", "new"), ("CF.DEBUG", "newer")]
    check_files_and_replica(tmp_path, writes + compressing, later, reads, agrees=same_doubles)


@pytest.mark.parametrize(("name", "prefix"), [("bloom", "BF"), ("cuckoo", "CF")])
def test_chunks_are_the_same_and_go_both_ways(oracle, name, prefix):
    sample, pair = SAMPLES[name], Pair(oracle)
    pair.check([sample.create("a", 30_000), sample.write("a", range(32_000 if name == "bloom" else 46_000))])
    cursor, chunks = 0, []
    while (chunk := ask(pair.theirs, f"{prefix}.SCANDUMP", "a", cursor))[0]:
        assert ask(pair.ours, f"{prefix}.SCANDUMP", "a", cursor) == chunk
        cursor = chunk[0]
        chunks.append((f"{prefix}.LOADCHUNK", "b", *chunk))
    assert len(chunks) == 3
    assert pair.first_difference([*chunks, sample.read("b"), (sample.info, "b")]) is None
    assert ask(pair.ours, "DUMP", "a") == ask(pair.ours, "DUMP", "b")


@pytest.mark.parametrize("options", [0, 1, 4])
def test_a_bloom_filter_of_an_old_version_grows_alike(oracle, options):
    """Those have short hashes, or a power of two of bits."""
    pair = Pair(oracle)
    pair.check([("BF.RESERVE", "a", 0.1, 10)])
    header = bytearray(ask(pair.theirs, "BF.SCANDUMP", "a", 0)[1])
    header[12], header[-1] = options, 0 if options == 1 else 6
    commands = [("BF.LOADCHUNK", "b", 1, bytes(header)), ("BF.MADD", "b", *range(500)), ("BF.DEBUG", "b")]
    pair.check([*commands, ("BF.MEXISTS", "b", *range(400, 1000))])
    assert ask(pair.ours, "BF.INFO", "b", "FILTERS")[0] > 3


def test_the_single_observation_that_the_oracle_fails_to_save_is_recovered(oracle):
    pair = Pair(oracle)
    pair.check([("TDIGEST.CREATE", "a"), ("TDIGEST.ADD", "a", 5)])
    ours, theirs = ask(pair.ours, "DUMP", "a"), ask(pair.theirs, "DUMP", "a")
    for server, payload in ((pair.ours, theirs), (pair.theirs, ours)):
        replies(server, [("RESTORE", "b", 0, payload)])
        assert ask(server, "TDIGEST.QUANTILE", "b", 0.5) == [b"5"]


def test_a_single_observation_from_the_oracle_stays_unmerged(oracle):
    pair = Pair(oracle)
    pair.check([("TDIGEST.CREATE", "a"), ("TDIGEST.ADD", "a", 5), ("TDIGEST.INFO", "a")])
    payload = ask(pair.theirs, "DUMP", "a")
    pair.check([("RESTORE", "b", 0, payload), ("TDIGEST.INFO", "b")])
