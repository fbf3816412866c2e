"""The backlog: the end of the replication stream, kept for partial resyncs."""

from __future__ import annotations

from bisect import bisect_right

BLOCK_BYTES = 64 * 1024


class Backlog:
    """The last `size` bytes of the replication stream, or more while a replica still needs them.

    Offsets count bytes from 1. All replicas in a full sync share the extra bytes, and a partial resync can
    use them too.

    The bytes are stored in blocks. A single buffer would sometimes be copied when it grows or shrinks, and
    copying a gigabyte stalls the node. Only whole blocks are freed, so memory may exceed `size` by one block.
    """

    __slots__ = ("_blocks", "_kept_from", "_last", "_starts", "end_offset", "size")

    def __init__(self, size: int, end_offset: int) -> None:
        self.size = size
        self.end_offset = end_offset
        """The offset of the last byte written, whether or not it is still held."""
        self._last = bytearray()
        """The block that is being filled."""
        self._blocks = [self._last]
        self._starts = [end_offset + 1]
        """The offset of each block's first byte."""
        self._kept_from: int | None = None
        """The lowest offset that a replica still needs."""

    def __len__(self) -> int:
        return self.end_offset + 1 - self.first_offset

    @property
    def first_offset(self) -> int:
        """The offset of the oldest byte held, or of the next one to come."""
        first = self.end_offset + 1 - self.size
        if self._kept_from is not None and self._kept_from < first:
            first = self._kept_from
        return max(first, self._starts[0])

    def append(self, data: bytes) -> None:
        """Add the next bytes of the stream. A full block starts a new one, and frees those not needed."""
        self._last += data
        self.end_offset += len(data)
        if len(self._last) >= BLOCK_BYTES:
            self._last = bytearray()
            self._blocks.append(self._last)
            self._starts.append(self.end_offset + 1)
            self._trim()

    def _trim(self) -> None:
        """Free the blocks before `first_offset`."""
        surplus = bisect_right(self._starts, self.first_offset) - 1
        if surplus:
            del self._blocks[:surplus], self._starts[:surplus]

    def keep_from(self, offset: int | None) -> None:
        """Retain everything from `offset` on, regardless of `size`. None lifts this."""
        self._kept_from = offset
        self._trim()

    def holds(self, offset: int) -> bool:
        """Whether a replica can continue at `offset`, which may be the next byte to be written."""
        return self.first_offset <= offset <= self.end_offset + 1

    def read_from(self, offset: int, max_bytes: int) -> bytes:
        """Return up to `max_bytes` from `offset`. Requires `holds(offset)`."""
        begin = bisect_right(self._starts, offset) - 1
        end = bisect_right(self._starts, offset + max_bytes - 1)
        skipped = offset - self._starts[begin]
        return b"".join(self._blocks[begin:end])[skipped : skipped + max_bytes]

    def resize(self, size: int) -> None:
        self.size = size
        self._trim()
