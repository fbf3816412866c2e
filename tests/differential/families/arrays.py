"""The grammar of array commands."""

from __future__ import annotations

from tests.differential.grammar import KEYS, Part, any_case, concat, integers, one_of, pick, several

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
