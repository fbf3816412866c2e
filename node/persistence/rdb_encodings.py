"""Decodes Redis's compact encodings: listpack, ziplist, intset and zipmap.

Each function takes a blob and returns its elements as bytes, with integers in decimal. A blob may be corrupt
or malicious. So every length is checked, redundant fields must agree, and only RdbError is raised.

Source: Redis's documentation of listpack, and the output of Redis 2.4 to 8.0.
"""

from __future__ import annotations

from itertools import pairwise
from struct import unpack_from

from shoal.node.dataset.structures.listpack import COUNT_UNKNOWN, elements_of
from shoal.node.persistence.errors import RdbError

_END = 0xFF


def listpack(blob: bytes) -> list[bytes]:
    """The elements of a listpack: u32 size, u16 count, entries (data, then their length backwards), 0xFF."""
    try:
        return elements_of(blob)
    except ValueError as error:
        raise RdbError(f"listpack: {error}") from None


def ziplist(blob: bytes) -> list[bytes]:
    """The elements of a ziplist: u32 size, u32 offset of the last entry, u16 count, entries, 0xFF."""
    if len(blob) < 11 or int.from_bytes(blob[:4], "little") != len(blob) or blob[-1] != _END:
        raise RdbError("ziplist: the size or the end is wrong")
    tail, count = unpack_from("<IH", blob, 4)
    elements: list[bytes] = []
    position = 10  # after the header
    end = len(blob) - 1
    last = position
    previous_size = 0
    while position < end:
        last = position
        # An entry starts with the size of the one before it: in one byte, or in four after 0xFE.
        stated = blob[position]
        start = position + 1
        if stated == 0xFE:
            stated = int.from_bytes(_piece(blob, start, 4), "little")
            start = position + 5
        if stated != previous_size:
            raise RdbError("ziplist: an entry misstates the length of the one before it")
        element, size = _ziplist_element(blob, start)
        position = start + size
        previous_size = position - last
        elements.append(element)
    if position != end or tail != last:
        raise RdbError("ziplist: the last entry is not where the header says")
    if count != COUNT_UNKNOWN and count != len(elements):
        raise RdbError(f"ziplist: holds {len(elements)} entries, not {count}")
    return elements


def _ziplist_element(blob: bytes, position: int) -> tuple[bytes, int]:
    """Return an element and its encoded size, excluding the previous-length field."""
    first = _piece(blob, position, 1)[0]
    kind = first >> 6
    if kind == 0:  # a string with a 6-bit length
        return _piece(blob, position + 1, first), 1 + first
    if kind == 1:  # with a 14-bit length
        size = (first & 0x3F) << 8 | _piece(blob, position + 1, 1)[0]
        return _piece(blob, position + 2, size), 2 + size
    if first == 0x80:  # with a 32-bit length
        size = int.from_bytes(_piece(blob, position + 1, 4), "big")
        return _piece(blob, position + 5, size), 5 + size
    if first in _ZIPLIST_INTEGERS:
        size = _ZIPLIST_INTEGERS[first]
        number = int.from_bytes(_piece(blob, position + 1, size), "little", signed=True)
        return b"%d" % number, 1 + size
    if 0xF1 <= first <= 0xFD:  # an integer from 0 to 12, in the low bits
        return b"%d" % ((first & 0x0F) - 1), 1
    raise RdbError(f"ziplist: unknown entry {first:#x}")


_ZIPLIST_INTEGERS = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}
"""The size of an integer, by the first byte of its entry."""


def intset(blob: bytes) -> list[bytes]:
    """The members of an intset: u32 bytes per integer, u32 count, the integers in ascending order."""
    if len(blob) < 8:
        raise RdbError("intset: cut off")
    width, count = unpack_from("<II", blob)
    if width not in _INTSET_FORMATS or len(blob) != 8 + width * count:
        raise RdbError("intset: the size is wrong")
    numbers = unpack_from(f"<{count}{_INTSET_FORMATS[width]}", blob, 8)
    if any(first >= second for first, second in pairwise(numbers)):
        raise RdbError("intset: not in ascending order")
    return [b"%d" % number for number in numbers]


_INTSET_FORMATS = {2: "h", 4: "i", 8: "q"}


def zipmap(blob: bytes) -> list[bytes]:
    """Alternating fields and values: u8 count, then length, field, length, u8 spare, value, padding."""
    if len(blob) < 2 or blob[-1] != _END:
        raise RdbError("zipmap: the end is wrong")
    elements: list[bytes] = []
    position = 1
    end = len(blob) - 1
    while position < end:
        size, position = _zipmap_length(blob, position)
        elements.append(_piece(blob, position, size))
        size, position = _zipmap_length(blob, position + size)
        spare = _piece(blob, position, 1)[0]
        elements.append(_piece(blob, position + 1, size))
        position += 1 + size + spare
    if position != end:
        raise RdbError("zipmap: the last value passes the end")
    if blob[0] < 254 and blob[0] != len(elements) // 2:  # 254 stands for an unknown count
        raise RdbError(f"zipmap: holds {len(elements) // 2} fields, not {blob[0]}")
    if not elements:
        raise RdbError("zipmap: holds no field")
    return elements


def _zipmap_length(blob: bytes, position: int) -> tuple[int, int]:
    """Return a length and where it ends. It has one byte, or four after the byte 254."""
    first = _piece(blob, position, 1)[0]
    if first < 254:
        return first, position + 1
    if first == 254:
        return int.from_bytes(_piece(blob, position + 1, 4), "little"), position + 5
    raise RdbError("zipmap: ends inside a field")


def _piece(blob: bytes, start: int, size: int) -> bytes:
    """Slice the blob, refusing to read into its end marker."""
    if start + size > len(blob) - 1:
        raise RdbError("an entry passes the end of its blob")
    return blob[start : start + size]
