"""A cursor over RDB data that reads its primitives: lengths and strings.

If the buffer ends inside a primitive, NeedMore reports the required size and the position stays unchanged.
"""

from __future__ import annotations

from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.lzf import decompress

MAX_STRING_BYTES = (1 << 32) - 1
_INTEGER_BYTES = {0: 1, 1: 2, 2: 4}
"""The size of an integer-encoded string, by the number of its encoding."""
_COMPRESSED = 3


class RdbSource:
    """A buffer and a read position. The buffer may end in the middle of an item."""

    __slots__ = ("data", "position")

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def byte(self) -> int:
        position = self.position
        if position >= len(self.data):
            raise NeedMore(position + 1)
        self.position = position + 1
        return self.data[position]

    def take(self, size: int) -> bytes:
        end = self.position + size
        if end > len(self.data):
            raise NeedMore(end)
        taken = self.data[self.position : end]
        self.position = end
        return taken

    def length(self) -> int:
        """Read an unsigned number: a size, count or database index."""
        data = self.data
        position = self.position
        if position < len(data) and data[position] < 64:  # the fast path: a length of one byte
            self.position = position + 1
            return data[position]
        number, is_encoding = self._length_or_encoding()
        if is_encoding:
            raise RdbError("a string's encoding stands where a length is expected")
        return number

    def string(self) -> bytes:
        """Read a plain, integer-encoded or compressed string."""
        data = self.data
        position = self.position
        if position < len(data) and data[position] < 64:  # the fast path: a length of one byte
            start = position + 1
            end = start + data[position]
            if end <= len(data):
                self.position = end
                return data[start:end]
        before = position
        try:
            return self._any_string()
        except NeedMore:
            self.position = before
            raise

    def start_string(self) -> tuple[int, int | None] | bytes:
        """Read a string's header, so that the caller can read its bytes in parts.

        Returns its size, and its compressed size or None. An integer-encoded string is returned whole.
        """
        before = self.position
        size, is_encoding = self._length_or_encoding()
        if not is_encoding:
            return size, None
        if size == _COMPRESSED:
            compressed_size = _checked_size(self.length())
            return _checked_size(self.length()), compressed_size
        self.position = before
        return self.string()

    def _any_string(self) -> bytes:
        """Read a string in any encoding. After NeedMore, the caller must restore the position."""
        number, is_encoding = self._length_or_encoding()
        if not is_encoding:
            return self.take(_checked_size(number))
        if number in _INTEGER_BYTES:
            return b"%d" % int.from_bytes(self.take(_INTEGER_BYTES[number]), "little", signed=True)
        if number == _COMPRESSED:
            compressed_size = _checked_size(self.length())
            size = _checked_size(self.length())
            return decompress(self.take(compressed_size), size)
        raise RdbError(f"unknown string encoding {number}")

    def _length_or_encoding(self) -> tuple[int, bool]:
        """Read a length, or the number of a special string encoding. The flag is True for the latter.

        The top two bits of the first byte select the form: 0 is a length of 6 bits, 1 one of 14 bits, 2 one
        of 32 or 64 bits in the following bytes, and 3 an encoding.
        """
        data = self.data
        position = self.position
        if position >= len(data):
            raise NeedMore(position + 1)
        first = data[position]
        kind = first >> 6
        if kind == 0:
            self.position = position + 1
            return first, False
        if kind == 1:
            if position + 2 > len(data):
                raise NeedMore(position + 2)
            self.position = position + 2
            return (first & 63) << 8 | data[position + 1], False
        if kind == 3:
            self.position = position + 1
            return first & 63, True
        if first not in (0x80, 0x81):
            raise RdbError(f"unknown length encoding {first:#x}")
        size = 4 if first == 0x80 else 8
        if position + 1 + size > len(data):
            raise NeedMore(position + 1 + size)
        self.position = position + 1 + size
        return int.from_bytes(data[position + 1 : self.position], "big"), False


def _checked_size(size: int) -> int:
    if size > MAX_STRING_BYTES:
        raise RdbError(f"a string of {size} bytes is longer than any can be")
    return size
