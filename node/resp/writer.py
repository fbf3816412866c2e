"""Encodes replies as RESP2 or RESP3.

One table per protocol, from a reply's type to the function that encodes it. Status and error lines are
stripped of CR and LF here, so that no value, whatever a client put into it, can forge a second reply.
Source: the RESP protocol specification.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeVar, cast

from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.bulk_strings import NEXT_HEADERS, PART, frame
from shoal.node.resp.floats import format_float
from shoal.node.resp.replies import (
    BigNumber,
    BulkPairs,
    BulkStrings,
    ByKey,
    CommandError,
    Decimal,
    Encodable,
    FramedBulkStrings,
    NoReply,
    NullArray,
    PairList,
    Pairs,
    Push,
    Pushes,
    Reply,
    SetReply,
    Status,
    Verbatim,
)

if IS_COMPILED:
    from shoal.node.resp.native.replies import encode_common, encode_words

T = TypeVar("T")
Encoder = Callable[[Any], bytes]


def encode(reply: Reply, resp: int) -> bytes:
    """The bytes of a reply for a client that speaks RESP2 or RESP3 (`resp` is 2 or 3)."""
    if IS_COMPILED and (data := encode_common(reply, resp)) is not None:
        return data
    encoders = _RESP3 if resp == 3 else _RESP2
    try:
        return encoders[type(reply)](reply)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        # A handler returned an invalid value, but the client still needs a reply.
        return _error(CommandError(f"ERR internal error: a reply that cannot be encoded: {error!r}"))


encode_reply = encode
"""The name under which plug-ins get `encode`."""


def allow_as_reply(kinds: Iterable[type[T]], to_reply: Callable[[T], Reply]) -> None:
    """Let commands return instances of these classes from a higher layer."""
    for kind in kinds:
        _RESP2[kind] = lambda value: encode(to_reply(value), 2)
        _RESP3[kind] = lambda value: encode(to_reply(value), 3)


def encode_command(words: Sequence[bytes]) -> bytes:
    """Encode a command as an array of bulk strings, for replicas, the AOF and other nodes."""
    return encode_commands((words,))


def encode_commands(commands: Iterable[Sequence[bytes]]) -> bytes:
    """Encode consecutive commands."""
    parts: list[bytes] = []
    for words in commands:
        if IS_COMPILED and (data := encode_words(words)) is not None:
            parts.append(data)
            continue
        parts.append(b"*%d" % len(words))
        for word in words:
            size = len(word)
            parts += (NEXT_HEADERS[size] if size < SHORT else b"\r\n$%d\r\n" % size, word)
        parts.append(b"\r\n")
    return b"".join(parts)


SHORT = 512
"""The length of the following tables."""
BULK_HEADERS = tuple(b"$%d\r\n" % size for size in range(SHORT))
_ARRAY_HEADERS = tuple(b"*%d\r\n" % size for size in range(SHORT))
INTEGERS = tuple(b":%d\r\n" % number for number in range(SHORT))
_CR, _LF = b"\r\n"
"""As integers, which `in` finds faster than byte strings."""
_FEW = 8
"""A shorter array is encoded item by item, because testing it for a fast path would not pay."""
_ONLY_BYTES: set[type] = {bytes}
_ONLY_DOUBLES: set[type] = {float}


def _items(items: Sequence[Reply], encoders: dict[type, Encoder]) -> bytes:
    """Encode the elements of an array, without its header.

    Most long arrays contain only short bulk strings (LRANGE, HGETALL, ZRANGE). `frame` encodes those five to
    ten times faster.
    """
    if len(items) > PART:
        parts = [items[start : start + PART] for start in range(0, len(items), PART)]
        return b"".join([_items(part, encoders) for part in parts])
    if len(items) < _FEW or set(map(type, items)) != _ONLY_BYTES:
        return b"".join([encoders[type(item)](item) for item in items])
    return frame(cast(Sequence[bytes], items))


def _bulk_strings(reply: Sequence[bytes]) -> bytes:
    size = len(reply)
    return (_ARRAY_HEADERS[size] if size < SHORT else b"*%d\r\n" % size) + (frame(reply) if reply else b"")


def _framed_bulk_strings(reply: FramedBulkStrings) -> bytes:
    return b"".join((b"*%d\r\n" % reply.count, *reply.parts))


def _bulk(reply: bytes) -> bytes:
    size = len(reply)
    if size < SHORT:
        return BULK_HEADERS[size] + reply + b"\r\n"
    return b"$%d\r\n%b\r\n" % (size, reply)


def _integer(reply: int) -> bytes:
    return b":%d\r\n" % reply


def _status(reply: bytes) -> bytes:
    return b"+%b\r\n" % _one_line(reply)


def _error(reply: CommandError) -> bytes:
    return b"-%b\r\n" % _one_line(reply.text)


def _one_line(text: bytes) -> bytes:
    """Remove line breaks at the end, and replace any others with spaces."""
    if _LF in text or _CR in text:
        return text.rstrip(b"\r\n").replace(b"\r", b" ").replace(b"\n", b" ")
    return text


def _nothing(reply: NoReply) -> bytes:
    return b""


# --- RESP2 ---------------------------------------------------------------------------------------------


def _array2(reply: Sequence[Reply]) -> bytes:
    """Encode a RESP2 array. A short one is concatenated directly."""
    size = len(reply)
    if size < _FEW:
        data = _ARRAY_HEADERS[size]
        for item in reply:
            data += _RESP2[type(item)](item)
        return data
    return (_ARRAY_HEADERS[size] if size < SHORT else b"*%d\r\n" % size) + _items(reply, _RESP2)


def _tuple2(reply: tuple[Reply, ...]) -> bytes:
    """Encode a tuple as an array. The most common one, ZPOPMIN's member and score, has a fast path."""
    if len(reply) == 2 and type(member := reply[0]) is bytes and type(score := reply[1]) is float:
        text = format_float(score)
        return b"*2\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(member), member, len(text), text)
    return _array2(reply)


def _pair_list2(reply: PairList) -> bytes:
    """Encode pairs as one flat array. Scores are formatted first, so that `frame` can encode all in bulk."""
    keys = reply.keys
    values = reply.values
    if IS_COMPILED and len(keys) == len(values) > PART:
        return _pair_list_in_parts(reply, 2)
    if set(map(type, values)) != _ONLY_DOUBLES:
        return _array2([item for pair in zip(keys, values, strict=True) for item in pair])
    parts = [b"*%d\r\n" % (2 * len(keys))]
    for start in range(0, len(keys), PART):
        scores = cast(Sequence[float], values[start : start + PART])
        texts = [b""] * (2 * len(scores))
        texts[::2] = keys[start : start + PART]
        texts[1::2] = map(format_float, scores)
        parts.append(frame(texts))
    return b"".join(parts)


def _pair_list_in_parts(reply: PairList, resp: int) -> bytes:
    """Encode a long list of pairs in parts, each without its header, under one header for all.

    The compiled writer takes no long reply at once, because other threads must run meanwhile.
    """
    parts = [b"*%d\r\n" % (len(reply.keys) * (1 if resp == 3 else 2))]
    for start in range(0, len(reply.keys), PART):
        part = PairList(reply.keys[start : start + PART], reply.values[start : start + PART])
        parts.append(encode(part, resp).partition(b"\r\n")[2])
    return b"".join(parts)


def _double2(reply: float) -> bytes:
    text = format_float(reply)
    return BULK_HEADERS[len(text)] + text + b"\r\n"


def _map2(reply: dict[bytes, Reply]) -> bytes:
    return _pairs2(Pairs(list(reply.items())))


def _pairs2(reply: Pairs) -> bytes:
    return _array2([item for pair in reply.items for item in pair])


_RESP2: dict[type, Encoder] = {
    bytes: _bulk,
    bytearray: _bulk,
    Status: _status,
    Decimal: _bulk,
    int: _integer,
    bool: _integer,
    type(None): lambda reply: b"$-1\r\n",
    float: _double2,
    list: _array2,
    BulkStrings: _bulk_strings,
    BulkPairs: _bulk_strings,
    FramedBulkStrings: _framed_bulk_strings,
    Encodable: lambda reply: reply.encode(2),
    tuple: _tuple2,
    dict: _map2,
    CommandError: _error,
    NullArray: lambda reply: b"*-1\r\n",
    NoReply: _nothing,
    SetReply: lambda reply: _array2(reply.members),
    Pairs: _pairs2,
    PairList: _pair_list2,
    ByKey: lambda reply: _array2(reply.items),
    Push: lambda reply: _array2(reply.elements),
    Pushes: lambda reply: b"".join([_array2(message) for message in reply.messages]),
    Verbatim: lambda reply: _bulk(reply.text),
    BigNumber: lambda reply: _bulk(reply.digits),
}


# --- RESP3 ---------------------------------------------------------------------------------------------


def _many3(mark: bytes, items: Sequence[Reply]) -> bytes:
    """Encode a RESP3 array, set or push. `mark` is its type byte."""
    return b"%b%d\r\n" % (mark, len(items)) + _items(items, _RESP3)


def _map3(reply: dict[bytes, Reply]) -> bytes:
    return _pairs3(Pairs(list(reply.items())))


def _pairs3(reply: Pairs | ByKey) -> bytes:
    return b"%%%d\r\n" % len(reply.items) + _items([item for pair in reply.items for item in pair], _RESP3)


def _pair_list3(reply: PairList) -> bytes:
    if IS_COMPILED and len(reply.keys) == len(reply.values) > PART:
        return _pair_list_in_parts(reply, 3)
    return _many3(b"*", [*map(list, zip(reply.keys, reply.values, strict=True))])


def _null3(reply: NullArray | None) -> bytes:
    return b"_\r\n"


def _verbatim3(reply: Verbatim) -> bytes:
    return b"=%d\r\n%b:%b\r\n" % (len(reply.text) + 4, reply.format, reply.text)


_RESP3: dict[type, Encoder] = {
    bytes: _bulk,
    bytearray: _bulk,
    Status: _status,
    Decimal: lambda reply: b",%b\r\n" % reply,
    int: _integer,
    bool: lambda reply: b"#t\r\n" if reply else b"#f\r\n",
    type(None): _null3,
    float: lambda reply: b",%b\r\n" % format_float(reply),
    list: lambda reply: _many3(b"*", reply),
    BulkStrings: _bulk_strings,
    BulkPairs: lambda reply: b"%%%d\r\n" % (len(reply) // 2) + (frame(reply) if reply else b""),
    FramedBulkStrings: _framed_bulk_strings,
    Encodable: lambda reply: reply.encode(3),
    tuple: lambda reply: _many3(b"*", reply),
    dict: _map3,
    CommandError: _error,
    NullArray: _null3,
    NoReply: _nothing,
    SetReply: lambda reply: _many3(b"~", reply.members),
    Pairs: _pairs3,
    PairList: _pair_list3,
    ByKey: _pairs3,
    Push: lambda reply: _many3(b">", reply.elements),
    Pushes: lambda reply: b"".join([_many3(b">", message) for message in reply.messages]),
    Verbatim: _verbatim3,
    BigNumber: lambda reply: b"(%b\r\n" % reply.digits,
}
