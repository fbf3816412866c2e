"""Parse RESP2 replies from a server that may be broken or hostile.

A reply may claim anything: a string of 2^62 bytes, two billion elements, or endless nesting. Every length is
checked against `Limits`, and memory grows only with the bytes that actually arrive.

hiredis has no such limits. The reader in blocking.py waits on its socket, so it cannot run under trio.

Source: the RESP protocol specification, version 2 (the tool never sends HELLO, so no other type is legal).
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.short_replies import parse_flat_arrays, parse_scalars

Reply = bytes | int | ReplyError | list["Reply"] | None


class MalformedReplyError(CliError):
    """The bytes are not a RESP2 reply, or the reply exceeds the limits."""


class SkippedReply(ReplyError):  # noqa: N818 - it takes the place of a reply
    """Stands for a string or an array that was dropped, because it was too much to keep."""

    def __init__(self, size: int) -> None:
        super().__init__(f"a reply of {size} bytes was skipped")
        self.size = size


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits for one reply. Sizes are in bytes."""

    line: int = 64 * 1024
    bulk: int = 64 * 1024 * 1024
    total: int = 256 * 1024 * 1024
    elements: int = 1_000_000
    depth: int = 16


@dataclass(slots=True)
class _OpenArray:
    """An array whose last elements have not arrived yet."""

    missing: int
    items: list[Reply]


class _Incomplete:
    pass


_INCOMPLETE = _Incomplete()
_MAX_INTEGER_DIGITS = 20
_WINDOW_BYTES = 4096


class ReplyParser:
    """An incremental parser. It keeps its state between feeds, so it scans each byte once."""

    def __init__(self, limits: Limits | None = None) -> None:
        self.limits = limits or Limits()
        self.longest_kept = inf
        """A reply that is a longer string is not buffered, and becomes a `SkippedReply`."""
        self._to_skip = 0
        self._buffer = bytearray()
        self._position = 0
        self._searched_to = 0
        self._open_arrays: list[_OpenArray] = []
        self._spent_bytes = 0
        self._spent_elements = 0

    def feed(self, data: bytes) -> list[Reply]:
        """Return the replies that `data` completes. After MalformedReplyError, close the connection."""
        skipped = min(self._to_skip, len(data))
        self._to_skip -= skipped
        self._buffer += data[skipped:]
        replies: list[Reply] = []
        while True:
            self._take_short_values(replies)
            value = self._next_value()
            if isinstance(value, _Incomplete):
                break
            whole = self._place(value)
            if not isinstance(whole, _Incomplete):
                replies.append(whole)
                self._spent_bytes = 0
                self._spent_elements = 0
        del self._buffer[: self._position]
        self._searched_to = max(self._searched_to - self._position, 0)
        self._position = 0
        return replies

    def _take_short_values(self, replies: list[Reply]) -> None:
        """Parse a run of short values at once, which is several times faster.

        They come from a window within all limits. An array's last element is left for `_place`.
        """
        start = self._position
        kind = bytes(self._buffer[start : start + 1])
        if kind in (b"", b"-") or (kind == b"*" and self._open_arrays):
            return
        limits = self.limits
        size = min(_WINDOW_BYTES, limits.line, limits.bulk, limits.total, limits.elements)
        window = bytes(self._buffer[start : start + size])
        if self._open_arrays:
            innermost = self._open_arrays[-1]
            values, used = parse_scalars(window, min(innermost.missing - 1, size))
            innermost.items += values
            innermost.missing -= len(values)
            self._spend(used)
        elif kind == b"*":
            arrays, used = parse_flat_arrays(window)
            replies += [[*array] for array in arrays]
        else:
            values, used = parse_scalars(window, size)
            replies += values
        self._position += used

    def _place(self, value: Reply | _OpenArray) -> Reply | _Incomplete:
        """Put a value into the innermost open array, closing every array this completes."""
        if isinstance(value, _OpenArray):
            if len(self._open_arrays) >= self.limits.depth:
                raise MalformedReplyError(f"the server's reply nests deeper than {self.limits.depth} arrays")
            if value.missing:
                self._open_arrays.append(value)
                return _INCOMPLETE
            value = value.items
        while self._open_arrays:
            innermost = self._open_arrays[-1]
            innermost.items.append(value)
            innermost.missing -= 1
            if innermost.missing:
                return _INCOMPLETE
            value = self._open_arrays.pop().items
        return value

    def _next_value(self) -> Reply | _OpenArray | _Incomplete:
        start = self._position
        line = self._line()
        if line is None:
            return _INCOMPLETE
        kind = line[:1]
        rest = line[1:]
        if kind == b"+":
            return rest
        if kind == b"-":
            return ReplyError(rest.decode("utf-8", "backslashreplace"))
        if kind == b":":
            return self._integer(rest)
        if kind == b"$":
            return self._bulk(self._integer(rest), start)
        if kind == b"*":
            return self._array(self._integer(rest))
        raise MalformedReplyError(f"not a RESP2 reply but {line[:16]!r}; is this a Redis-compatible port?")

    def _line(self) -> bytes | None:
        """The next line without its CR LF, or None if it has not arrived."""
        end = self._buffer.find(b"\r\n", max(self._position, self._searched_to))
        length = (end if end >= 0 else len(self._buffer)) - self._position
        if length > self.limits.line:
            raise MalformedReplyError(f"the server sent a line of more than {self.limits.line} bytes")
        if end < 0:
            self._searched_to = max(len(self._buffer) - 1, 0)
            return None
        line = bytes(self._buffer[self._position : end])
        self._position = end + 2
        self._spend(length + 2)
        return line

    def _integer(self, digits: bytes) -> int:
        unsigned = digits[1:] if digits[:1] == b"-" else digits
        if not unsigned.isdigit() or len(unsigned) > _MAX_INTEGER_DIGITS:
            raise MalformedReplyError(f"the server sent {digits[:32]!r} where a number belongs")
        return int(digits)

    def _bulk(self, length: int, start: int) -> bytes | SkippedReply | _Incomplete | None:
        if length == -1:
            return None
        if not 0 <= length <= self.limits.bulk:
            raise MalformedReplyError(f"the server announced a string of {length} bytes")
        end = self._position + length
        if len(self._buffer) < end + 2:
            if length > self.longest_kept and not self._open_arrays:
                self._to_skip = end + 2 - len(self._buffer)
                self._position = len(self._buffer)
                return SkippedReply(length)
            self._spent_bytes -= self._position - start
            self._position = start
            self._searched_to = start
            return _INCOMPLETE
        if self._buffer[end : end + 2] != b"\r\n":
            raise MalformedReplyError("the server sent a string that does not end where it should")
        value = bytes(self._buffer[self._position : end])
        self._position = end + 2
        self._spend(length + 2)
        return value

    def _array(self, count: int) -> _OpenArray | None:
        if count == -1:
            return None
        self._spent_elements += max(count, 0)
        if count < 0 or self._spent_elements > self.limits.elements:
            raise MalformedReplyError(f"the server announced an array of {count} elements")
        return _OpenArray(count, [])

    def _spend(self, size: int) -> None:
        self._spent_bytes += size
        if self._spent_bytes > self.limits.total:
            raise MalformedReplyError(f"the server's reply is larger than {self.limits.total} bytes")
