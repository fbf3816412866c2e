"""Encodes listpack elements. `algorithms/listpack_loops.py` decodes them.

An element is an integer or a string, followed by its own length for backward traversal. A string that spells
a 64-bit integer is stored as that integer. Source: Redis's documentation of the listpack format.

The trailing length has two forms where it fills two or more bytes exactly, as 16,383 does. Redis up to 8.2
and Valkey 8 *pad* it with a leading zero. Redis 8.8 and Valkey 9.1 use the *minimal* form. Each server
computes the size of that field and compares its value, so no bytes satisfy both kinds. None of them looks at
the RDB version. Shoal keeps the minimal form in memory, reads both, and pads on request.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import listpack_loops
else:
    from shoal.node.dataset.algorithms import listpack_loops

integer_at = listpack_loops.integer_at
text_at = listpack_loops.text_at
elements_of = listpack_loops.elements
id_at = listpack_loops.id_at
count_before = listpack_loops.count_before
entries_at = listpack_loops.entries_at
index_node = listpack_loops.index_node

HEADER_BYTES = 6
"""Four bytes for the total size and two for the element count."""

COUNT_UNKNOWN = 0xFFFF
END = b"\xff"
_MAX_NUMBER_LENGTH = 20
_WIDTHS = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
"""The first byte of each kind of wide integer, with the number of bytes that follow it."""
SHORT_TEXT_BYTES = 64
SHORT_TEXT_PREFIX = [bytes((0x80 | size,)) for size in range(SHORT_TEXT_BYTES)]
SHORT_TEXT_SUFFIX = [bytes((size + 1,)) for size in range(SHORT_TEXT_BYTES)]
"""The bytes around a short string, indexed by its length."""
NO_NUMBER = b":"
"""Sorts after all digits and signs, so a greater string cannot be a number."""


def encode_text(text: bytes) -> bytes:
    """Encode a string as an element: as an integer if it spells one, else with a length of 6 to 32 bits."""
    size = len(text)
    if text < NO_NUMBER and size <= _MAX_NUMBER_LENGTH and text[-1:].isdigit():
        number = parse_integer(text)
        if number is not None:
            return encode_integer(number)
    if size < SHORT_TEXT_BYTES:
        return SHORT_TEXT_PREFIX[size] + text + SHORT_TEXT_SUFFIX[size]
    if size < 4096:
        element = (0xE000 | size).to_bytes(2, "big") + text
    else:
        element = b"\xf0" + size.to_bytes(4, "little") + text
    return element + back_length(len(element))


def encode_integer(number: int) -> bytes:
    """Encode a signed 64-bit integer."""
    return NUMBERS[number] if -SMALL_INT_LIMIT <= number < SMALL_INT_LIMIT else _encode_integer(number)


def _encode_integer(number: int) -> bytes:
    """Encode an integer in the shortest form, 7 bits, 13 bits or one of `_WIDTHS`, with its length."""
    if 0 <= number < 128:
        return bytes((number, 1))
    if -4096 <= number < 4096:
        return (0xC000 | number & 0x1FFF).to_bytes(2, "big") + b"\x02"
    for kind, width in _WIDTHS.items():
        if -(1 << 8 * width - 1) <= number < 1 << 8 * width - 1:
            return b"%c%b%c" % (kind, number.to_bytes(width, "little", signed=True), width + 1)
    raise OverflowError(f"{number} has more than 64 bits")


def back_length(size: int) -> bytes:
    """Encode an element's length for backward traversal: seven bits per byte, least significant last."""
    if size < 128:
        return size.to_bytes(1, "little")
    backwards = bytearray()
    while size > 127:
        backwards.append(size & 127 | 128)
        size >>= 7
    backwards.append(size)
    return bytes(reversed(backwards))


PADDED_BACK_LENGTHS = {(1 << 7 * width) - 1: b"\x00" + b"\xff" * width for width in (2, 3, 4)}
"""The element sizes whose trailing length has two forms, with the padded one."""
_LONG_TEXT_HEADER_BYTES = 5
_HEADERS_OF_PADDED = [
    b"\xf0" + (size - _LONG_TEXT_HEADER_BYTES).to_bytes(4, "little") for size in PADDED_BACK_LENGTHS
]


def padded(listpack: bytes) -> bytes:
    """Convert a listpack from the minimal form to the padded one. Most are the same in both."""
    if len(listpack) < min(PADDED_BACK_LENGTHS) or not any(map(listpack.__contains__, _HEADERS_OF_PADDED)):
        return listpack
    elements = []
    position = HEADER_BYTES
    while position < len(listpack) - len(END):
        text, following = text_at(listpack, position)
        size = _LONG_TEXT_HEADER_BYTES + len(text)
        if size in PADDED_BACK_LENGTHS:
            elements.append(listpack[position : position + size] + PADDED_BACK_LENGTHS[size])
        else:
            elements.append(listpack[position:following])
        position = following
    return assemble(len(elements), b"".join(elements))


def assemble(count: int, elements: bytes) -> bytes:
    """A whole listpack of `count` elements."""
    size = HEADER_BYTES + len(elements) + len(END)
    return size.to_bytes(4, "little") + min(count, COUNT_UNKNOWN).to_bytes(2, "little") + elements + END


SMALL_INT_LIMIT = 512
NUMBERS = [_encode_integer(number) for number in (*range(SMALL_INT_LIMIT), *range(-SMALL_INT_LIMIT, 0))]
"""The encodings of small integers, indexed by value. Negative ones count from the end."""
