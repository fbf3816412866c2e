"""An incremental parser for the commands in an AOF.

A command is an array of bulk strings, as in the replication stream. Lines that start with `#` are
annotations, such as timestamps, and are skipped.
"""

from __future__ import annotations

from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.errors import AofError, NeedMore

if IS_COMPILED:
    from shoal.node.resp.native.parser import parse_at

Arguments = list[bytes]

MAX_LINE_BYTES = 64 * 1024
_MAX_HEADER_BYTES = 32
_ARRAY = ord("*")
_BULK = ord("$")
_ANNOTATION = ord("#")


class AofReader:
    """A push parser. It cannot be used again after it raises AofError."""

    def __init__(self, offset: int = 0) -> None:
        self.offset = offset
        """The end of the last complete command or annotation."""
        self._pieces: list[bytes] = []
        """The input after `offset`."""
        self._received = 0
        """The total size of `_pieces`."""
        self._needed = 0
        """The size that `_pieces` must reach before it is worth parsing again."""

    @property
    def unfinished_bytes(self) -> int:
        """The number of buffered bytes of an incomplete command."""
        return self._received

    def feed(self, data: bytes) -> list[tuple[Arguments, int]]:
        """Return the commands that `data` completes, each with its end offset."""
        self._pieces.append(data)
        self._received += len(data)
        found: list[tuple[Arguments, int]] = []
        if self._received < self._needed:
            return found
        buffer = data if len(self._pieces) == 1 else b"".join(self._pieces)
        start = self.offset
        position = 0
        self._needed = 0
        try:
            while position < len(buffer):
                argv, position = self._read_item(buffer, position)
                self.offset = start + position
                if argv:
                    found.append((argv, self.offset))
        except AofError as error:
            error.commands = found
            raise
        except NeedMore as more:
            self._needed = more.size - position
        self._pieces = [buffer[position:]]
        self._received = len(buffer) - position
        return found

    def _read_item(self, buffer: bytes, position: int) -> tuple[Arguments, int]:
        """Return the command at `position` (empty for an annotation) and its end."""
        if IS_COMPILED and (command := parse_at(buffer, position)):
            return command
        if buffer[position] == _ANNOTATION:
            end = buffer.find(b"\n", position)
            if end >= 0:
                return [], end + 1
            if len(buffer) - position > MAX_LINE_BYTES:
                raise AofError("an annotation without an end", self.offset)
            raise NeedMore(len(buffer) + 1)
        begin = position
        count, position = self._number(buffer, position, _ARRAY, begin)
        if count < 1:
            raise AofError("a command without words", self.offset)
        argv: Arguments = []
        for _ in range(count):
            size, position = self._number(buffer, position, _BULK, begin)
            end = position + size
            if end + 2 > len(buffer):
                raise NeedMore(end + 2)
            if buffer[end : end + 2] != b"\r\n":
                raise AofError("a word longer than announced", self.offset + end - begin)
            argv.append(buffer[position:end])
            position = end + 2
        return argv, position

    def _number(self, buffer: bytes, position: int, mark: int, begin: int) -> tuple[int, int]:
        """Parse a header line that starts with `mark`. Returns its number and its end.

        `begin` is where the command starts in `buffer`. It serves to report the file offset of an error.
        """
        if position >= len(buffer):
            raise NeedMore(position + 1)
        if buffer[position] != mark:
            raise AofError(f"'{chr(mark)}' expected", self.offset + position - begin)
        end = buffer.find(b"\r\n", position, position + _MAX_HEADER_BYTES)
        digits = buffer[position + 1 : end] if end >= 0 else buffer[position + 1 :].removesuffix(b"\r")
        if end < 0 and len(digits) < _MAX_HEADER_BYTES and (digits.isdigit() or not digits):
            raise NeedMore(len(buffer) + 1)
        if end < 0 or not digits.isdigit():
            raise AofError("a length that is no number", self.offset + position - begin)
        return int(digits), end + 2
