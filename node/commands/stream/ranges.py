"""XRANGE and XREVRANGE."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, key_arg, one_key
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.stream_ids import format_id, parse_range_end, parse_range_start
from shoal.node.dataset.types.streams import Entry, Stream
from shoal.node.resp.replies import NULL_ARRAY, CommandError, Reply

_COUNT = Arg("count", "integer", token="COUNT", optional=True)
_HISTORY = (("6.2.0", "Accepts exclusive bounds: `(id`."),)


@command(
    "XRANGE",
    arity=-4,
    flags=Flag.READONLY,
    group="stream",
    since="5.0.0",
    complexity="O(log(N)+M) for M entries returned from a stream of N.",
    summary="Returns the stream entries between two ids.",
    keys=one_key(KeyUse.RO | KeyUse.ACCESS),
    arguments=(key_arg(), Arg("start"), Arg("end"), _COUNT),
    history=_HISTORY,
)
def xrange(call: Call, key: bytes, start: bytes, end: bytes, *args: bytes) -> Reply:
    return _range(call, key, start, end, args, backwards=False)


@command(
    "XREVRANGE",
    arity=-4,
    flags=Flag.READONLY,
    group="stream",
    since="5.0.0",
    complexity="O(log(N)+M) for M entries returned from a stream of N.",
    summary="Returns the stream entries between two ids, newest first.",
    keys=one_key(KeyUse.RO | KeyUse.ACCESS),
    arguments=(key_arg(), Arg("end"), Arg("start"), _COUNT),
    history=_HISTORY,
)
def xrevrange(call: Call, key: bytes, end: bytes, start: bytes, *args: bytes) -> Reply:
    return _range(call, key, start, end, args, backwards=True)


def _range(
    call: Call, key: bytes, start: bytes, end: bytes, args: tuple[bytes, ...], *, backwards: bool
) -> Reply:
    """Run XRANGE or XREVRANGE. As in Redis, COUNT 0 gives a null array if the stream exists."""
    first = parse_range_start(start)
    last = parse_range_end(end)
    count: int | None = None
    rest = iter(args)
    for arg in rest:
        value = next(rest, None)
        if arg.upper() != b"COUNT" or value is None:
            raise CommandError(SYNTAX_ERROR)
        count = max(require_integer(value), 0)
    stream = call.db.read_as(key, Stream)
    if stream is None:
        return []
    if count == 0:
        return NULL_ARRAY
    return format_entries((stream.read_backwards if backwards else stream.read)(first, last, count))


def format_entries(entries: Iterable[Entry]) -> list[Reply]:
    return [[format_id(entry_id), pairs] for entry_id, pairs in entries]
