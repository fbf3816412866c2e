"""Arrays give the same replies, digests and payloads as in Redis 8.8."""

from __future__ import annotations

from random import Random

from tests.differential.executor import RealServer
from tests.differential.grammar import KEYS, Part, any_case, concat, integers, one_of, pick, several
from tests.differential.twin import Twin, encoded, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

LAST = (1 << 64) - 2
NEAR = one_of(*[integers(0, 12)] * 9, pick(-1, "x", "", "+3", "04", "-0", b" 2", 1.5, 1 << 64))
FAR = one_of(NEAR, pick(1 << 40, (1 << 63) - 1, 1 << 63, LAST - 1, LAST, LAST + 1))
VALUES = one_of(
    pick("a", "Ab", "abc", "", b"a b\n", b"\xfe\xff\0", "a longer text", "a\\d)", "-", ".", "1_0", "nan"),
    pick(0, 7, -12, "1.5", "-2.25", "0.1", "3.0", "-0.0", "+4", "007", "1e3", "1e-7", ".5", "0x1F"),
    pick((1 << 63) - 1, 1 << 63, -(1 << 63), "inf", "-inf", "1e400", "1e99999", "1e-99999", 3, 5),
)
EXPRESSIONS = r"""
    a ^a.c$ b|7 (a|1)+b? [[:upper:]] [^a-z] [\d] []a] [a-] \d{2,} \w\s ^.{,1}$ \<b b\> b.$ \xff (?i)AB (?:ab)c
    *a \y ) \Q.\E ^$ a+?b ( [ [] a{2,1} a{256} a{ a{x} \ [[:x:]] [[.a.]] [z-a] a** (a)\1 \1
"""
GREP_OPTION = one_of(
    concat(any_case("EXACT", "MATCH"), VALUES),
    concat("GLOB", pick("a*", "?", "*[B-C]", "[^a]*", "")),
    concat("RE", pick("", "a" * 2049, *map(str.encode, EXPRESSIONS.split()))),
    any_case("AND", "OR", "WITHVALUES", "NOCASE", "NOCASE", "LIMIT"),
    concat("LIMIT", NEAR),
)


def array_commands(index: Part) -> list[Part]:
    bound = one_of(index, pick("-", "+"))
    return [
        concat("ARSET", KEYS, index, several(VALUES, 5)),
        concat("ARMSET", KEYS, several(concat(index, VALUES), 4), several(pick(1), 1)),
        concat("ARINSERT", KEYS, several(VALUES, 3)),
        concat("ARRING", KEYS, index, several(VALUES, 4)),
        concat(pick("ARDEL", "ARDELRANGE", "ARMGET"), KEYS, several(index, 4)),
        concat(pick("ARGET", "ARSEEK"), KEYS, index),
        concat(pick("ARCOUNT", "ARLEN", "ARNEXT", "TYPE", "GET"), KEYS),
        concat(pick("ARGETRANGE", "ARSCAN"), KEYS, index, index),
        concat("ARSCAN", KEYS, index, index, any_case("LIMIT", "LIMIT", "x"), several(NEAR, 2)),
        concat("ARLASTITEMS", KEYS, index, several(any_case("REV", "REV", "x"), 2)),
        concat("AROP", KEYS, index, index, any_case("SUM", "MIN", "MAX", "AND", "OR", "XOR", "USED")),
        concat("AROP", KEYS, index, index, pick("MATCH", "MATCH", "SUM", "x"), several(VALUES, 2)),
        concat("ARGREP", KEYS, one_of(concat("-", "+"), concat(bound, bound)), several(GREP_OPTION, 4, 1)),
        one_of(
            concat("COPY", KEYS, KEYS, "REPLACE"),
            concat("RENAME", KEYS, KEYS),
            concat("OBJECT", "ENCODING", KEYS),
            concat("SETNX", KEYS, "text"),
            concat("ARINFO", "missing", several(pick("FULL", "x"), 2)),
        ),
    ]


class RepliesOnly(Twin):
    def compare_data(self, index: int) -> None:
        """Redis never finishes the digest of an array with a high index."""


def test_array_commands_match_redis(redis88: RealServer) -> None:
    run_any(Twin(redis88), array_commands(NEAR))


def test_the_highest_indexes_match_redis(redis88: RealServer) -> None:
    try:
        run_any(RepliesOnly(redis88), [*array_commands(FAR), concat("ARSCAN", KEYS, 0, LAST)])
    finally:
        redis88.run("FLUSHALL")


def test_long_ranges_of_numbers_match_redis(redis88: RealServer) -> None:
    rng = Random(1)
    numbers = [b"%r" % (rng.randrange(-(10**6), 10**6) / 8) for _ in range(1500)]
    reads = [(b"AROP", b"k", b"1400", b"3", name) for name in b"SUM MIN MAX AND OR XOR USED".split()]
    Twin(redis88).check([(b"ARSET", b"k", b"0", *numbers), *reads, (b"ARRING", b"k", b"700", b"x")])


def test_payloads_keep_the_text_of_every_number_both_ways(redis88: RealServer) -> None:
    rng, twin = Random(2), Twin(redis88)
    numbers = [0.0, -0.0, *(rng.uniform(-1, 1) * 10.0 ** rng.randint(-9, 24) for _ in range(1500))]
    texts = [form % number for number in numbers for form in (b"%r", b"%.1f", b"%.3f", b"%d", b"%g")]
    twin.check([(b"ARINSERT", b"k", b"", b"short", b"long" * 30, *texts)])
    ours, theirs = (
        side.ask(encoded([(b"DUMP", b"k")])).partition(b"\r\n")[2][:-2] for side in (twin.ours, twin.theirs)
    )
    assert ours[-10:-8] == theirs[-10:-8]
    for payload in (ours, theirs):
        twin.check([(b"RESTORE", b"k", b"0", payload), (b"ARNEXT", b"k")])
        assert redis88.run("DUMP", "k").value == theirs


def test_the_declarations_match_redis(redis88: RealServer) -> None:
    Twin(redis88).check([(b"COMMAND", b"INFO", name) for name in redis88.run("ACL", "CAT", "array").value])
