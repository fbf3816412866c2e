"""Reads a document that Redis 8.8 has saved: CBOR (RFC 8949) with typed arrays (RFC 8746).

Only what Redis writes is accepted. A general decoder also knows tags that refer to earlier values, with which
a short RESTORE payload could expand without bound.
"""

from __future__ import annotations

import struct
from io import BytesIO
from typing import Any

from shoal.node.modules.json.limits import MAX_STORED_DEPTH
from shoal.node.modules.json.narrow_floats import as_written
from shoal.node.modules.json.text import encode

_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _SIMPLE = range(8)
_CONSTANTS = {20: False, 21: True, 22: None}
_FLOATS = {25: ">e", 26: ">f", 27: ">d"}
"""Like `_CONSTANTS`, by the additional information of a simple value: the `struct` format of a float."""
_ARRAY_FORMATS = {
    64: "B", 69: "H", 70: "I", 71: "Q", 72: "b", 77: "h", 78: "i", 79: "q", 84: "e", 85: "f", 86: "d",
}  # fmt: skip
"""By the tag of a typed array: the `struct` format of its little-endian elements."""
_BFLOAT16 = 0x10000
"""The tag of an array of bfloat16, which RFC 8746 lacks."""
_NARROW = {84: "F16", 85: "F32", _BFLOAT16: "BF16"}
"""By tag: the name in `narrow_floats.py` of each type of float that is narrower than a double."""


def to_text(data: bytes) -> bytes:
    """Convert one CBOR value to JSON text. Raises ValueError if it is damaged or is no JSON value."""
    source = BytesIO(data)
    value = _value(source, MAX_STORED_DEPTH)
    if source.read(1):
        raise ValueError("bytes follow the CBOR value")
    return encode(value)


def _take(source: BytesIO, size: int) -> bytes:
    """Read exactly `size` bytes."""
    data = source.read(min(size, 1 << 62))  # a damaged size could overflow the argument of `read`
    if len(data) < size:
        raise ValueError("the CBOR value is cut short")
    return data


def _head(source: BytesIO) -> tuple[int, int, int]:
    """Read the head of an item. Return its major type, its additional information and its argument."""
    major, extra = divmod(_take(source, 1)[0], 32)
    if extra > 27:
        raise ValueError("a CBOR item has no definite length")
    # A value below 24 is the argument itself. 24 to 27 announce one of 1, 2, 4 or 8 bytes.
    return major, extra, extra if extra < 24 else int.from_bytes(_take(source, 1 << extra - 24))


def _string(source: BytesIO, expected: int) -> bytes:
    """Read a byte string or a text string, which must have the `expected` major type."""
    major, _, size = _head(source)
    if major != expected:
        raise ValueError("a CBOR string is missing")
    return _take(source, size)


def _value(source: BytesIO, depth_left: int) -> Any:
    """Read one item as a Python value, which may have `depth_left` levels of arrays and maps."""
    major, extra, argument = _head(source)
    if major in (_UNSIGNED, _NEGATIVE):
        return argument if major == _UNSIGNED else -1 - argument
    if major == _TEXT:
        return _take(source, argument).decode()
    if major in (_ARRAY, _MAP) and not depth_left:
        raise ValueError("recursion limit exceeded")
    if major == _ARRAY:
        return [_value(source, depth_left - 1) for _ in range(argument)]
    if major == _MAP:
        return {_string(source, _TEXT).decode(): _value(source, depth_left - 1) for _ in range(argument)}
    if major == _TAG and (argument in _ARRAY_FORMATS or argument == _BFLOAT16):
        return _typed_array(argument, _string(source, _BYTES))
    if major == _SIMPLE and extra in _FLOATS:
        return struct.unpack(_FLOATS[extra], argument.to_bytes(1 << extra - 24))[0]
    if major == _SIMPLE and extra in _CONSTANTS:
        return _CONSTANTS[extra]
    raise ValueError("a CBOR item is no JSON value")


def _typed_array(tag: int, data: bytes) -> list[Any]:
    """Decode the numbers of a typed array. A narrow float becomes what the client has probably sent."""
    code = _ARRAY_FORMATS.get(tag, "H")
    count, rest = divmod(len(data), struct.calcsize(f"<{code}"))
    if rest:
        raise ValueError("a typed array has a wrong length")
    numbers = struct.unpack(f"<{count}{code}", data)
    if tag == _BFLOAT16:  # the upper half of a float
        numbers = struct.unpack(f"<{count}f", struct.pack(f"<{count}I", *(bits << 16 for bits in numbers)))
    return [as_written(number, _NARROW[tag]) for number in numbers] if tag in _NARROW else list(numbers)
