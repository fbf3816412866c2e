"""Ways for the proxy to make one reply out of several shards' replies, which stay encoded as RESP."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from shoal.node.resp.replies import Verbatim
from shoal.node.resp.writer import encode
from shoal.node.server.plain.chosen_pipelines import split_values

Merge = Callable[[list[bytes]], bytes]
"""Makes the client's reply from those of the requests."""

_PARTLY_DONE = b"-ERR The command has run only in part. A shard has refused the rest: "
_NULLS = (b"$-1\r\n", b"_\r\n")


def is_error(reply: bytes) -> bool:
    return reply.startswith(b"-")


def elements(array: bytes) -> list[bytes]:
    """Split an encoded array, map or push into its encoded elements."""
    return split_values(array, array.index(b"\n") + 1)


def text(bulk: bytes) -> bytes:
    """Return the payload of an encoded bulk string."""
    return bulk[bulk.index(b"\n") + 1 : -2]


def array(values: list[bytes]) -> bytes:
    return b"".join([b"*%d\r\n" % len(values), *values])


def pairs(reply: bytes) -> list[tuple[bytes, bytes]]:
    """Return the keys and values of a map, or of the flat array that stands for one."""
    values = elements(reply)
    return list(zip(values[::2], values[1::2], strict=True))


def map_like(model: bytes, items: list[tuple[bytes, bytes]]) -> bytes:
    """The reverse of `pairs`, with the type of `model`."""
    values = [value for pair in items for value in pair]
    return b"".join([b"%%%d\r\n" % len(items), *values]) if model.startswith(b"%") else array(values)


def verbatim_text(reply: bytes) -> bytes:
    """The text of a verbatim string, or of the bulk string that stands for one."""
    return text(reply)[len(b"txt:") if reply.startswith(b"=") else 0 :]


def verbatim_like(model: bytes, content: bytes) -> bytes:
    """Encode a text as a verbatim string if `model` is one, or else as a bulk string."""
    return encode(Verbatim(content), 3 if model.startswith(b"=") else 2)


def unless_failed(merge: Merge, *, is_write: bool) -> Merge:
    """Wrap a merge, so that an error of any shard becomes the reply.

    A partial write gets an error that says so. A shard's own error would say that a write has done nothing,
    and a client might send it again.
    """

    def checked(replies: list[bytes]) -> bytes:
        errors = list(filter(is_error, replies))
        if is_write and 0 < len(errors) < len(replies):
            return _PARTLY_DONE + errors[0][1:].removeprefix(b"ERR ")
        return errors[0] if errors else merge(replies)

    return checked


def first(replies: list[bytes]) -> bytes:
    return replies[0]


def _integers(combine: Callable[[list[int]], int]) -> Merge:
    """Return a merge that applies `combine` to integer replies."""
    return lambda replies: b":%d\r\n" % combine([int(reply[1:]) for reply in replies])


total = _integers(sum)
least = _integers(min)
most = _integers(max)


def least_of_each(replies: list[bytes]) -> bytes:
    """Merge arrays of integers into the minimum at each position, as for WAITAOF."""
    return array([least(list(column)) for column in zip(*map(elements, replies), strict=True)])


def union(replies: list[bytes]) -> bytes:
    """Concatenate arrays, as for KEYS. Duplicates stay."""
    if len(replies) == 1:
        return replies[0]
    return array([element for reply in replies for element in elements(reply)])


def any_value(rng: Random, replies: list[bytes]) -> bytes:
    """Pick a reply at random, for RANDOMKEY. It is null only if all are."""
    return rng.choice([reply for reply in replies if reply not in _NULLS] or replies)


def best(replies: list[bytes]) -> bytes:
    """Return the longest success. Among errors avoid NOTBUSY, so SCRIPT KILL reports on the busy shard."""
    return min(replies, key=lambda reply: (is_error(reply), reply.startswith(b"-NOTBUSY"), -len(reply)))
