"""Valid and invalid byte streams from clients, and helpers that parse them."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from hypothesis import strategies as st

from shoal.node.resp.parser import Arguments, CommandParser, IncrementalParser, ProtocolError
from shoal.node.resp.writer import encode_command

Outcome = tuple[list[Arguments], str | None]
"""The commands of a stream, and the text of the error that ended it."""


def parsed(parts: Iterable[bytes]) -> Outcome:
    """Parse a stream that arrives in these parts."""
    parser = CommandParser()
    commands: list[Arguments] = []
    for part in parts:
        commands += parser.feed(part)
        while parser.has_more:
            commands += parser.feed(b"")
    return commands, str(parser.error) if parser.error else None


def parsed_by_reference(stream: bytes) -> Outcome:
    """Parse a whole stream with the reference parser."""
    parser = IncrementalParser()
    commands: list[Arguments] = []
    try:
        parser.feed(stream, commands)
        while parser.stopped_early:
            parser.feed(b"", commands)
    except ProtocolError as error:
        return commands, str(error)
    return commands, None


MALFORMED = (
    b"*1\r\n$-1\r\n",
    b"*-9223372036854775809\r\n",
    b"*01\r\n",
    b"*+1\r\n",
    b"*-0\r\n",
    b"* 1\r\n",
    b"*1 \r\n",
    b"*\r\n",
    b"*abc\r\n",
    b"*2147483648\r\n",
    b"*99999999999999999999\r\n",
    b"*1048577\r\nPING\r\n",
    b"*1\r\n$04\r\nPING\r\n",
    b"*1\r\n$+4\r\nPING\r\n",
    b"*1\r\n$\r\n",
    b"*1\r\n$abc\r\n",
    b"*1\r\n$536870913\r\n",
    b"*1\r\n$9223372036854775808\r\n",
    b"*3\r\n$3\r\nSET\r\n$-5\r\n",
    b"*1\r\n:4\r\n",
    b"*1\r\n+PING\r\n",
    b"*1\r\n=8\r\ntxt:PING\r\n",
    b"*1\r\n(123\r\n",
    b"*1\r\n,1.5\r\n",
    b"*1\r\n_\r\n",
    b"*1\r\n#t\r\n",
    b"*1\r\n-ERR\r\n",
    b"*1\r\n*1\r\n$4\r\nPING\r\n",
    b"*1\r\n*0\r\n",
    b"*1\r\n\r\n",
    b"*1\r\nPING\r\n",
    b"*1\r\n\xff\r\n",
    b'"abc\r\n',
    b"'abc\r\n",
    b'"abc"d\r\n',
    b"'a'b\r\n",
    b'get "\\x4',
)
"""Streams that are invalid or incomplete."""

UNUSUAL = (
    b"*0\r\n",
    b"*-1\r\n",
    b"*-9223372036854775808\r\n",
    b"\r\n",
    b"\n",
    b"  \r\n",
    b"*1\rX$4\r\nPING\r\n",
    b"*1\r\n$4\rXPING\r\n",
    b"*1\r\n$4\r\nPINGXY",
    b"*1\r\n$0\r\n\r\n",
    b"*2\r\n$4\r\nECHO\r\n$14\r\n*1\r\n$4\r\nPING\r\n\r\n",
    b"PING\r\n",
    b"PING\n",
    b'SET "a b" \'c d\' "\\x41\\n"\r\n',
    b"$4\r\n",
    b"$0\r\n\r\n",
    b"~1\r\n$4\r\nPING\r\n",
    b">1\r\n$4\r\nPING\r\n",
    b"%1\r\n$1\r\na\r\n$1\r\nb\r\n",
    b"|1\r\n$1\r\na\r\n$1\r\nb\r\n",
    b"+OK\r\n",
    b":1\r\n",
    b"get \x00 a\r\n",
)
"""Streams that look odd but are valid or ignored."""

arguments = st.binary(max_size=12) | st.sampled_from(
    [b"GET", b"+5", b"=x", b"(1", b"*1\r\n", b"\r\n$", b"\r"]
)
good_commands = st.lists(arguments, min_size=1, max_size=6).map(encode_command)
long_commands = st.lists(arguments, min_size=15, max_size=40).map(encode_command)


@st.composite
def damaged_commands(draw: st.DrawFn) -> bytes:
    """A command of many arguments with one byte wrong, or none."""
    command = draw(long_commands)
    at = draw(st.integers(0, len(command) - 1))
    return command[:at] + draw(st.sampled_from((b"", b"X", b"$", b"+", b"*", b"1"))) + command[at + 1 :]


pieces = st.one_of(
    good_commands,
    long_commands,
    damaged_commands(),
    st.sampled_from(UNUSUAL),
    st.sampled_from(MALFORMED),
    st.binary(max_size=8),
    st.tuples(st.sampled_from(b"*$:+-=(,~>%|#_!;"), st.integers(-3, 12)).map(lambda p: b"%c%d\r\n" % p),
)
streams = st.lists(pieces, max_size=6).map(b"".join)
"""Anything from a clean pipeline to noise."""


@st.composite
def cut_streams(draw: st.DrawFn) -> list[bytes]:
    """A stream split into arbitrary non-empty parts."""
    stream = draw(streams)
    cuts = sorted(draw(st.sets(st.integers(1, max(1, len(stream) - 1)), max_size=8)))
    bounds = [0, *(cut for cut in cuts if cut < len(stream)), len(stream)]
    return [stream[a:b] for a, b in pairwise(bounds) if a < b]
