"""The reply parser: correct for valid input, and bounded for hostile input."""

from __future__ import annotations

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.errors import ReplyError
from shoal.cli.network.replies import Limits, MalformedReplyError, Reply, ReplyParser

simple_text = st.binary(max_size=20).filter(lambda data: b"\r" not in data and b"\n" not in data)
wire = st.recursive(
    st.one_of(
        st.binary(max_size=30).map(lambda data: b"$%d\r\n%b\r\n" % (len(data), data)),
        st.integers(-(2**63), 2**63 - 1).map(lambda number: b":%d\r\n" % number),
        simple_text.map(lambda data: b"+%b\r\n" % data),
        st.just(b"$-1\r\n"),
        st.just(b"*-1\r\n"),
    ),
    lambda inner: st.lists(inner, max_size=4).map(lambda items: b"*%d\r\n%b" % (len(items), b"".join(items))),
    max_leaves=12,
)


@pytest.mark.slow
@given(replies=st.lists(wire, max_size=4), cuts=st.lists(st.integers(1, 7), min_size=1))
def test_any_split_of_the_input_parses_like_hiredis(replies: list[bytes], cuts: list[int]) -> None:
    stream = b"".join(replies)
    oracle = hiredis.Reader()
    oracle.feed(stream)
    expected = [oracle.gets() for _ in replies]
    parser = ReplyParser()
    parsed: list[Reply] = []
    at = turn = 0
    while at < len(stream):
        size = cuts[turn % len(cuts)]
        parsed += parser.feed(stream[at : at + size])
        at += size
        turn += 1
    assert parsed == expected


@pytest.mark.parametrize("size", [997, 1 << 20])
def test_long_runs_of_short_replies_parse_like_hiredis(size: int) -> None:
    mixed = b":-1\r\n$2\r\n:1\r\n$4\r\na\r\nb\r\n$1\r\n\r\r\n$0\r\n\r\n:-70\r\n:99999\r\n+set\r\n$-1\r\n"
    stream = b"+OK\r\n" * 2000 + b"*1500\r\n" + b":1\r\n" * 3000 + b"*400\r\n" + mixed * 100
    stream += (b"*2\r\n$1\r\na\r\n:1\r\n*0\r\n*1\r\n*1\r\n:2\r\n*9\r\n" + mixed) * 100
    oracle = hiredis.Reader()
    oracle.feed(stream)
    parser = ReplyParser()
    parsed = [reply for at in range(0, len(stream), size) for reply in parser.feed(stream[at : at + size])]
    assert parsed == list(iter(oracle.gets, False))


def test_an_error_is_a_value_with_its_code() -> None:
    (error,) = ReplyParser().feed(b"-MOVED 7 127.0.0.1:7001\r\n")
    assert isinstance(error, ReplyError)
    assert error.code == "MOVED"


@pytest.mark.parametrize(
    "hostile",
    [
        b"$9223372036854775807\r\n",
        b"$" + b"9" * 5000 + b"\r\n",
        b"*2147483647\r\n",
        b"*-2\r\n",
        b"$-2\r\n",
        b":1_000\r\n",
        b":+1\r\n",
        b"*1\r\n" * 100,
        b"*1000\r\n" * 3 + b":1\r\n",
        b"+" + b"x" * 200,
        b"$3\r\nabcXX",
        b"HTTP/1.1 400 Bad Request\r\n",
        b"%1\r\n+RESP3\r\n+map\r\n",
        b"*40\r\n" + b"$60\r\n%b\r\n" % (b"x" * 60) * 40,
    ],
)
def test_a_hostile_reply_is_refused_before_it_costs_anything(hostile: bytes) -> None:
    parser = ReplyParser(Limits(line=100, bulk=1000, total=2000, elements=2000, depth=8))
    with pytest.raises(MalformedReplyError):
        parser.feed(hostile)


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_malformed_reply_error(data: bytes) -> None:
    try:
        ReplyParser().feed(data)
    except MalformedReplyError as refused:
        assert str(refused)


def test_limits_are_per_reply_not_per_connection() -> None:
    parser = ReplyParser(Limits(total=100, elements=10))
    for _ in range(50):
        assert parser.feed(b"*5\r\n" + b":1\r\n" * 5) == [[1] * 5]


@pytest.mark.parametrize("step", [1, 7, 50])
def test_a_string_that_is_too_long_to_keep_is_never_buffered(step):
    data = b":1\r\n$200\r\n" + b"x" * 200 + b"\r\n$2\r\nok\r\n"
    parser = ReplyParser()
    parser.longest_kept = 100
    replies = []
    for start in range(0, len(data), step):
        replies += parser.feed(data[start : start + step])
        assert len(parser._buffer) < 10
    assert (replies[0], replies[1].size, replies[2:]) == (1, 200, [b"ok"])
