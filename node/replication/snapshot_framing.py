"""Finds the end of a snapshot on the primary link.

Source: the PSYNC protocol. The header line is `$<size>`, or `$EOF:<40 characters>` if the primary does not
know the size yet. In the second form, the same 40 random characters follow the data.
"""

from __future__ import annotations

EOF_MARK_SIZE = 40
_EOF_PREFIX = b"$EOF:"


class MalformedTransferError(Exception):
    """The snapshot's header line is invalid."""


class SnapshotFraming:
    """Separates one snapshot from the bytes that follow it."""

    __slots__ = ("_mark", "_missing", "_tail", "finished", "surplus", "uses_mark")

    def __init__(self, line: bytes) -> None:
        """Parse the header line, given without CRLF. Raises MalformedTransferError."""
        self.uses_mark = line.startswith(_EOF_PREFIX)
        self._mark = line.removeprefix(_EOF_PREFIX)
        self._missing = 0
        """If the header has a size: the bytes that are yet to come."""
        self._tail = b""
        """If it has a mark: the input that is held back."""
        self.finished = False
        self.surplus = b""
        """The input that followed the snapshot."""
        if self.uses_mark:
            if len(self._mark) != EOF_MARK_SIZE:
                raise MalformedTransferError(f"an end mark of {len(self._mark)} bytes")
        elif line.startswith(b"$") and line[1:].isdigit() and len(line) < 20:
            self._missing = int(line[1:])
        else:
            raise MalformedTransferError(f"{line[:60]!r} instead of the snapshot's size")

    def feed(self, data: bytes) -> bytes:
        """Return the bytes that are now known to belong to the snapshot."""
        return self._feed_to_mark(data) if self.uses_mark else self._feed_to_size(data)

    def _feed_to_size(self, data: bytes) -> bytes:
        """Return the start of `data`, up to the announced size."""
        wanted = data[: self._missing]
        self._missing -= len(wanted)
        if not self._missing:
            self.finished = True
            self.surplus = data[len(wanted) :]
        return wanted

    def _feed_to_mark(self, data: bytes) -> bytes:
        """Return the input before the end mark. The last bytes are held back, as they may be its start."""
        data = self._tail + data
        place = data.find(self._mark)
        if place >= 0:
            self.finished = True
            self.surplus = data[place + EOF_MARK_SIZE :]
            return data[:place]
        certain = max(0, len(data) - (EOF_MARK_SIZE - 1))
        self._tail = data[certain:]
        return data[:certain]
