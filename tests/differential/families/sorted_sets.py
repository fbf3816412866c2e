"""The grammar of sorted set commands."""

from __future__ import annotations

from tests.differential.grammar import (
    INTEGERS,
    KEYS,
    ODD_COUNTS,
    ODD_NUMBERS,
    Part,
    any_case,
    concat,
    formatted,
    integers,
    one_of,
    pick,
    several,
)

MEMBERS = pick("a", "b", "c", "d", "aa", "", b"\xff\r\n")
GOOD_SCORES = pick("0", "1", "2", "-1", "2.5", "-0.25", "3e2", "inf", "-inf", "+inf", "1e20")
SCORES = one_of(GOOD_SCORES, GOOD_SCORES, pick(*ODD_NUMBERS))
PAIRS = several(concat(GOOD_SCORES, MEMBERS), 4, 1)
ADD_OPTIONS = several(any_case("NX", "XX", "GT", "LT", "CH", "INCR"), 3)

SCORE_ENDS = one_of(GOOD_SCORES, pick("x", "(x", "nan"), formatted("({}", GOOD_SCORES))
LEX_ENDS = pick("-", "+", "[a", "(a", "[aa", "(c", "[", "(", "[z", "x", "", "+x")
RANKS = one_of(integers(-6, 6), INTEGERS)
LIMIT = concat(any_case("LIMIT"), integers(-1, 3), integers(-1, 3))
SCORE_OPTIONS = several(one_of(any_case("WITHSCORES"), LIMIT, any_case("REV", "BYLEX", "LIMIT")), 2)
RANGE_OPTIONS = several(one_of(any_case("WITHSCORES", "REV"), LIMIT, any_case("BYSCORE", "BYLEX")), 3)

TWO_KEYS = concat("2", KEYS, KEYS)
COUNTED_KEYS = one_of(concat("1", KEYS), TWO_KEYS, concat("3", KEYS, KEYS, KEYS), concat(INTEGERS, KEYS))
WEIGHTS = concat(any_case("WEIGHTS"), GOOD_SCORES, one_of(GOOD_SCORES, pick("0"), pick("x")))
AGGREGATE = concat(any_case("AGGREGATE"), any_case("SUM", "MIN", "MAX", "AVG"))
COMBINE_OPTIONS = several(one_of(WEIGHTS, AGGREGATE, any_case("WITHSCORES", "BOGUS")), 3)

CHANGES: list[Part] = [
    concat("ZADD", KEYS, PAIRS),
    concat("ZADD", KEYS, PAIRS),
    concat("ZADD", KEYS, ADD_OPTIONS, PAIRS),
    concat("ZADD", KEYS, ADD_OPTIONS, SCORES, MEMBERS),
    concat("ZADD", KEYS, ADD_OPTIONS, SCORES, MEMBERS, "1"),
    concat("ZINCRBY", KEYS, SCORES, MEMBERS),
    concat("ZREM", KEYS, several(MEMBERS, 3, 1)),
    concat("SADD", KEYS, several(MEMBERS, 4, 1)),
    concat("SET", KEYS, "text"),
    concat("DEL", KEYS),
    concat("PEXPIREAT", KEYS, "4000000000000"),
]
SIMPLE: list[Part] = [
    concat("ZCARD", KEYS),
    concat(any_case("ZSCORE", "ZRANK", "ZREVRANK"), KEYS, MEMBERS),
    concat("ZMSCORE", KEYS, several(MEMBERS, 3, 1)),
    concat(any_case("ZPOPMIN", "ZPOPMAX"), KEYS),
    concat(any_case("ZPOPMIN", "ZPOPMAX"), KEYS, several(INTEGERS, 2, 1)),
    concat("ZMPOP", COUNTED_KEYS, any_case("MIN", "MAX", "MID"), several(concat("COUNT", INTEGERS), 1)),
    concat("ZRANDMEMBER", KEYS, pick(0, 100, *ODD_COUNTS), several(any_case("WITHSCORES"), 2)),
]
RANGES: list[Part] = [
    concat("ZRANGE", KEYS, RANKS, RANKS, several(any_case("WITHSCORES", "REV"), 2)),
    concat("ZREVRANGE", KEYS, RANKS, RANKS, SCORE_OPTIONS),
    concat("ZRANGE", KEYS, SCORE_ENDS, SCORE_ENDS, any_case("BYSCORE"), RANGE_OPTIONS),
    concat("ZRANGE", KEYS, RANKS, RANKS, several(LIMIT, 2)),
    concat(any_case("ZRANGEBYSCORE", "ZREVRANGEBYSCORE"), KEYS, SCORE_ENDS, SCORE_ENDS, SCORE_OPTIONS),
    concat("ZCOUNT", KEYS, SCORE_ENDS, SCORE_ENDS),
    concat("ZRANGESTORE", KEYS, KEYS, SCORE_ENDS, SCORE_ENDS, any_case("BYSCORE"), SCORE_OPTIONS),
    concat("ZRANGESTORE", KEYS, KEYS, RANKS, RANKS, several(any_case("REV"), 1)),
    concat("ZREMRANGEBYRANK", KEYS, RANKS, RANKS),
    concat("ZREMRANGEBYSCORE", KEYS, SCORE_ENDS, SCORE_ENDS),
]
LEX_KEYS = pick("lex", "lexical")
LEX_RANGES: list[Part] = [
    concat("ZADD", LEX_KEYS, several(concat(pick("0"), MEMBERS), 4, 1)),
    concat("ZREM", LEX_KEYS, several(MEMBERS, 3, 1)),
    concat(any_case("ZRANGEBYLEX", "ZREVRANGEBYLEX"), LEX_KEYS, LEX_ENDS, LEX_ENDS, several(LIMIT, 1)),
    concat(any_case("ZRANGEBYLEX", "ZREVRANGEBYLEX"), LEX_KEYS, LEX_ENDS, LEX_ENDS, SCORE_OPTIONS),
    concat("ZRANGE", LEX_KEYS, LEX_ENDS, LEX_ENDS, any_case("BYLEX"), RANGE_OPTIONS),
    concat("ZRANGESTORE", LEX_KEYS, LEX_KEYS, LEX_ENDS, LEX_ENDS, any_case("BYLEX"), SCORE_OPTIONS),
    concat(any_case("ZLEXCOUNT", "ZREMRANGEBYLEX"), LEX_KEYS, LEX_ENDS, LEX_ENDS),
]
COMBINATIONS: list[Part] = [
    concat(any_case("ZUNION", "ZINTER", "ZDIFF"), COUNTED_KEYS, several(any_case("WITHSCORES"), 1)),
    concat(any_case("ZUNION", "ZINTER", "ZDIFF"), TWO_KEYS, COMBINE_OPTIONS),
    concat(any_case("ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE"), KEYS, COUNTED_KEYS),
    concat(any_case("ZUNIONSTORE", "ZINTERSTORE"), KEYS, TWO_KEYS, COMBINE_OPTIONS),
    concat("ZINTERCARD", COUNTED_KEYS, several(concat(any_case("LIMIT"), INTEGERS), 2)),
]
