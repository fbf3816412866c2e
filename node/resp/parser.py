"""Parses a client's bytes into argument vectors.

`CommandParser` uses the fastest of three parsers that is safe for the input:

1. `parse_short` handles a read that is one short command. It splits at CRLF and verifies every length.
2. `FastParser` passes longer reads to hiredis, which parses in C.
3. `IncrementalParser` handles everything else. It checks each header as it arrives, understands inline
   commands and produces Redis's error texts. It stays in use until the incomplete command ends.

The compiled implementation replaces the first two with `native/parser.pyx`.

hiredis is too lenient on its own. It accepts integers, nulls, nested arrays and RESP3 types in a command,
waits forever after an absurd header, and drops its input at an inline command. So a command from hiredis
counts only if it consists of byte strings and lies entirely within the read. If the read may contain other
types, the command must also encode back to the same bytes.

A read ended at a command boundary if hiredis has no data left right after returning a command. (After another
call, it might have consumed the start of the next one.) Otherwise the commands are encoded again. The
encoding is unique, so if the read starts with it, the commands are valid and the remainder follows.

Parsing takes O(bytes), however the input is split. The incremental parser needs a few microseconds per
command, so it stops after `COMMANDS_AT_ONCE`. The caller runs those before it asks for more.
"""

from __future__ import annotations

import re

import hiredis

from shoal.node.implementation import IS_COMPILED
from shoal.node.resp import limits
from shoal.node.resp.bulk_strings import frame
from shoal.node.resp.inline import UnbalancedQuotes, split_words
from shoal.node.resp.writer import encode_commands

Arguments = list[bytes]

_ARRAY = ord("*")
_BULK = ord("$")
_LONG_COPY_BYTES = 64 * 1024

COMMANDS_AT_ONCE = 256
"""The incremental parser's limit per feed, including empty commands."""
RESTRICTED_COMMANDS_AT_ONCE = 8
"""The same before authentication, so that a flood of blank lines costs no more than one of commands."""

_MANY_ARGUMENTS = 16
"""If more arguments than this are missing, the buffered ones are parsed in bulk."""

SHORT_READ_BYTES = 128
_SHORT_ARGUMENT_BYTES = 512
_BULK_HEADERS = tuple(b"$%d" % size for size in range(_SHORT_ARGUMENT_BYTES))
_ARRAY_HEADERS = tuple(b"*%d" % size for size in range(SHORT_READ_BYTES))
_SHORT_COUNTS = {header: count for count, header in enumerate(_ARRAY_HEADERS)}

_MAX_COUNT_LENGTH = 7
_PLUS, _EQUALS, _PARENTHESIS, _TILDE, _GREATER, _PERCENT, _BAR = b"+=(~>%|"
"""The type bytes of the RESP values that hiredis returns as bytes or lists. See `_may_hold_lookalikes`."""

_find_odd_header = re.compile(rb"\*(?:0|[0-9]{6})").search
"""Finds headers that must not reach hiredis.

An empty array is not a command. For a huge one, hiredis would allocate and later traverse space for all
elements before it has seen any.
"""


class ProtocolError(Exception):
    """The client broke the protocol: it gets this text after `-ERR Protocol error: ` and is closed."""


class QueryBufferExceeded(ProtocolError):  # noqa: N818
    """An incomplete command grew too long. The client is closed without a reply."""


class CommandParser:
    """One client's incoming bytes. `feed` returns the commands completed by them, in order.

    The compiled loop parses most reads itself. It leaves the start of an incomplete command here with
    `set_aside`, and fetches it with `take_back`. Any `feed` in between parses that start as usual.
    """

    __slots__ = ("_incremental", "at_boundary", "awaited", "awaits_login", "error", "has_more")

    def __init__(self) -> None:
        self._incremental = IncrementalParser()
        self.error: ProtocolError | None = None
        """Set after a protocol error. The commands before it are still returned."""
        self.has_more = False
        """Whether `feed` stopped early, so that feeding b"" may give more."""
        self.at_boundary = True
        """Whether the next read begins a command, and may use the fast parsers."""
        self.awaits_login = False
        """Whether the next read begins a command, but `restricted` forbids the fast parsers."""
        self.awaited = 0
        """While the start of a command is set aside, the least number of bytes that it lacks. Otherwise 0."""

    @property
    def buffered(self) -> int:
        """Bytes of an unfinished command."""
        return self._incremental.unfinished_bytes

    @property
    def unparsed(self) -> int:
        """The buffered bytes that do not form a complete argument yet. Parses a start that is set aside."""
        if self.awaited:
            self.feed(b"")
        return len(self._incremental.buffer)

    @property
    def lacking(self) -> int:
        """The bytes still missing from a partly received argument."""
        return self.awaited or self._incremental.lacking

    @property
    def restricted(self) -> bool:
        """Whether the limits for unauthenticated clients apply. If so, `feed` stops after each command."""
        return self._incremental.restricted

    def restrict(self, restricted: bool) -> None:
        """Apply or lift the limits for a client that still has to authenticate."""
        self._incremental.restricted = restricted
        self.awaited = 0
        self._update_boundary()

    def limit(self, max_bulk_bytes: int, max_query_bytes: int) -> None:
        """Set `proto-max-bulk-len` and `client-query-buffer-limit`."""
        self._incremental.max_bulk_bytes = max_bulk_bytes
        self._incremental.max_query_bytes = max_query_bytes

    def set_aside(self, start: bytearray, awaited: int) -> None:
        """Keep the start of a command unparsed. The compiled loop takes it back when more arrives."""
        self._incremental.buffer = start
        self.awaited = awaited
        self.at_boundary = False

    def take_back(self) -> bytearray:
        """Remove and return the bytes that `set_aside` has kept."""
        start = self._incremental.buffer
        self._incremental.buffer = bytearray()
        self.awaited = 0
        self.at_boundary = True
        return start

    def feed(self, data: bytes) -> list[Arguments]:
        """Return the commands that are now complete, skipping empty ones (`*0` or a blank line).

        While `restricted`, returns at most one, because it may lift the restriction for the next. If
        `has_more` is set, feed b"" to continue. Nothing is returned after an error.
        """
        commands: list[Arguments] = []
        self.awaited = 0
        # First complete an unfinished command, then parse whole ones quickly, then keep what is left.
        if not self.at_boundary and self.error is None:
            data = self._feed_incrementally(data, commands, only_one=True)
        # The fast parsers ignore `max_bulk_bytes`, so they get only reads in which no argument can exceed it.
        if self.at_boundary and data and data[0] == _ARRAY and len(data) <= self._incremental.max_bulk_bytes:
            parsed, data = parse_leading(data)
            commands += parsed
            if not data:
                return commands
        if self.error is None and data:
            self._feed_incrementally(data, commands, only_one=self.restricted)
        return commands

    def _feed_incrementally(self, data: bytes, commands: list[Arguments], *, only_one: bool) -> bytes:
        """Use the incremental parser. With `only_one`, stop after a command and return the remainder."""
        incremental = self._incremental
        try:
            incremental.feed(data, commands, only_one=only_one)
        except ProtocolError as error:
            self.error = type(error)(*error.args)  # its traceback would form a cycle with this parser
        rest = b""
        if only_one and incremental.stopped_early and not incremental.restricted and self.error is None:
            rest = bytes(incremental.buffer)
            incremental.buffer.clear()
            incremental.stopped_early = False
        self._update_boundary()
        return rest

    def _update_boundary(self) -> None:
        """Update `has_more`, and `at_boundary`, which allows the fast parsers for the next read."""
        incremental = self._incremental
        self.has_more = incremental.stopped_early and self.error is None
        is_empty = self.error is None and not (incremental.buffer or incremental.missing)
        self.at_boundary = is_empty and not incremental.restricted
        self.awaits_login = is_empty and incremental.restricted and not self.has_more


class FastParser:
    """Parses complete, well-formed commands with hiredis.

    It keeps no state between reads, so all clients share one instance, which stays in the CPU cache.
    """

    def __init__(self) -> None:
        self._reader = hiredis.Reader()

    def parse(self, data: bytes) -> tuple[list[Arguments], bytes]:
        """Return the leading commands of a read, and the remainder.

        A read of a long pipeline can end anywhere. The truncated command is set aside first, so the rest
        usually ends at a boundary and need not be encoded again.
        """
        if len(data) <= SHORT_READ_BYTES and (command := parse_short(data)) is not None:
            return [command], b""
        if _find_odd_header(data):
            return _parse_lines(data)
        commands: list[Arguments] = []
        whole = data
        rest = b""
        if not data.endswith(b"\r\n"):
            last = data.rfind(b"\r\n*") + 2
            whole = data[:last]
            rest = data[last:]
        if self._take(whole, commands) and not _may_hold_lookalikes(whole):
            return commands, rest
        encoded = encode_commands(commands)
        return (commands, data[len(encoded) :]) if data.startswith(encoded) else ([], data)

    def _take(self, data: bytes, commands: list[Arguments]) -> bool:
        """Append hiredis's results while they look like commands. Returns whether it consumed all data."""
        reader = self._reader
        is_done = False
        try:
            reader.feed(data)
            gets = reader.gets
            has_data = reader.has_data
            while not is_done and (command := gets()):  # False if the data ends early
                b"".join(command)  # raises TypeError unless this is an array of byte strings
                commands.append(command)
                is_done = not has_data()
        except (hiredis.ProtocolError, TypeError):
            pass
        finally:
            if not is_done:  # leftovers must not leak into another client's read
                self._reader = hiredis.Reader()
        return is_done


if IS_COMPILED:
    from shoal.node.resp.native.parser import parse_leading
else:
    parse_leading = FastParser().parse


def parse_short(data: bytes) -> Arguments | None:
    """Parse a read that is exactly one command, or return None.

    Every length is verified, so an argument that contains CRLF safely gives None.
    """
    parts = data.split(b"\r\n")
    headers = _BULK_HEADERS
    match parts:  # the most common cases avoid the loop
        case [b"*2", size, name, key_size, key, b""]:
            return [name, key] if size == headers[len(name)] and key_size == headers[len(key)] else None
        case [b"*3", size, name, key_size, key, value_size, value, b""]:
            is_valid = size == headers[len(name)] and key_size == headers[len(key)]
            return [name, key, value] if is_valid and value_size == headers[len(value)] else None
    args = parts[2::2]
    if not args or parts[0] != _ARRAY_HEADERS[len(args)] or len(parts) % 2 or parts[-1]:
        return None
    header_at = 1
    for arg in args:
        if parts[header_at] != headers[len(arg)]:
            return None
        header_at += 2
    return args


def _parse_lines(data: bytes) -> tuple[list[Arguments], bytes]:
    """Return the leading commands whose arguments contain no CRLF, and the remainder.

    This replaces hiredis for a read with a header that `_find_odd_header` has found.
    """
    parts = data.split(b"\r\n")
    commands: list[Arguments] = []
    at = 0
    end = len(parts) - 1
    short = _SHORT_ARGUMENT_BYTES
    while at < end:
        count = _SHORT_COUNTS.get(parts[at]) or _argument_count(parts[at])
        stop = at + 1 + 2 * count
        if not count or stop > end:
            break
        args = parts[at + 2 : stop : 2]
        headers = [_BULK_HEADERS[n] if (n := len(arg)) < short else b"$%d" % n for arg in args]
        if parts[at + 1 : stop : 2] != headers:
            break
        commands.append(args)
        at = stop
    return commands, b"\r\n".join(parts[at:])


def _argument_count(header: bytes) -> int:
    """Return the count in an array header, or 0 if the header is not a plain positive count."""
    count = header[1:]
    is_plain = (
        header[:1] == b"*" and count.isdigit() and count[:1] != b"0" and len(count) <= _MAX_COUNT_LENGTH
    )
    return int(count) if is_plain else 0


def _may_hold_lookalikes(data: bytes) -> bool:
    """Whether the data may contain types that hiredis returns just like bulk strings or arrays.

    Usually none of their type bytes occurs at all. Checking only after CRLF is not enough, because any two
    bytes can terminate a bulk string.
    """
    return (
        _PLUS in data
        or _EQUALS in data
        or _PARENTHESIS in data
        or _TILDE in data
        or _GREATER in data
        or _PERCENT in data
        or _BAR in data
    )


class IncrementalParser:
    """The reference parser, in Python: incremental, bounded, exact about every error."""

    __slots__ = (
        "_arguments",
        "_bulk_size",
        "_used_bytes",
        "buffer",
        "max_bulk_bytes",
        "max_query_bytes",
        "missing",
        "restricted",
        "stopped_early",
    )

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.restricted = False
        """Whether the limits for unauthenticated clients apply."""
        self.stopped_early = False
        """Whether the last `feed` has returned with input left that it could parse."""
        self.max_bulk_bytes = limits.MAX_BULK_BYTES
        self.max_query_bytes = limits.MAX_QUERY_BUFFER_BYTES
        self.missing = 0
        """Arguments of the current command that are still to come."""
        self._arguments: Arguments = []
        self._used_bytes = 0
        """Bytes of the current command that have left the buffer or lie before the position."""
        self._bulk_size = -1
        """Size of the bulk string whose header was read, or -1."""

    @property
    def unfinished_bytes(self) -> int:
        """The bytes received of the incomplete command."""
        return self._used_bytes + len(self.buffer)

    @property
    def lacking(self) -> int:
        """The bytes still missing from the argument whose header was read."""
        return max(self._bulk_size + 2 - len(self.buffer), 0) if self._bulk_size >= 0 else 0

    def feed(self, data: bytes, commands: list[Arguments], *, only_one: bool = False) -> None:
        """Append the commands that `data` completes, or `only_one`. A ProtocolError is final."""
        self.buffer += data
        self.stopped_early = False
        position = 0
        begun = 0
        in_bulk = not self.restricted  # until hiredis makes no more progress with the arguments
        try:
            while position < len(self.buffer) or self._bulk_size >= 0:
                if self.missing == 0:
                    if begun == (RESTRICTED_COMMANDS_AT_ONCE if self.restricted else COMMANDS_AT_ONCE):
                        self.stopped_early = True
                        return
                    begun += 1
                    after = self._begin_command(position, commands)
                elif in_bulk and self.missing > _MANY_ARGUMENTS and self._bulk_size < 0:
                    after = position + self._next_arguments(position)
                    in_bulk = after > position
                else:
                    after = self._next_argument(position, commands)
                if after < 0:
                    break
                position = after
                if only_one and commands:
                    self.stopped_early = position < len(self.buffer)
                    return
        finally:
            del self.buffer[:position]
        if self.unfinished_bytes > self.max_query_bytes:
            raise QueryBufferExceeded("query buffer limit exceeded")

    def _begin_command(self, position: int, commands: list[Arguments]) -> int:
        """Parse `*count` or an inline command. Returns the next position, or -1 if data is missing."""
        if self.buffer[position] != _ARRAY:
            return self._inline(position, commands)
        line, after = self._header(position, "too big mbulk count string")
        if after < 0:
            return -1
        count = _parse_length(line)
        if count is None or count > limits.MAX_ARGUMENTS:
            raise ProtocolError("invalid multibulk length")
        if self.restricted and count > limits.UNAUTHENTICATED_MAX_ARGUMENTS:
            raise ProtocolError("unauthenticated multibulk length")
        self.missing = max(count, 0)
        self._used_bytes = after - position if count > 0 else 0
        return after

    def _next_arguments(self, position: int) -> int:
        """Parse the buffered arguments in bulk with hiredis, and return their size in bytes.

        As in `FastParser`, they count only if they encode back to the same bytes. The last argument is left
        to `_next_argument`, which completes the command.
        """
        data = bytes(self.buffer[position:])
        arguments = _take_strings(data, self.missing - 1) if len(data) <= self.max_bulk_bytes else []
        encoded = frame(arguments) if arguments else b""
        if not data.startswith(encoded):
            return 0
        self._arguments += arguments
        self.missing -= len(arguments)
        self._used_bytes += len(encoded)
        return len(encoded)

    def _next_argument(self, position: int, commands: list[Arguments]) -> int:
        """Parse one bulk string, and append the command if that completes it.

        Returns the next position, or -1 if data is missing. That position is 0 if the buffer was shortened.
        """
        start = position
        if self._bulk_size < 0:
            line, position = self._header(position, "too big bulk count string")
            if position < 0:
                return -1
            self._bulk_size = self._checked_bulk_size(self.buffer[start], line)
        end = position + self._bulk_size
        if len(self.buffer) < end + 2:
            # Drop the header, so that it is not parsed again while a long argument arrives.
            self._used_bytes += position - start
            del self.buffer[:position]
            return 0 if position else -1
        self._arguments.append(self._copy(position, end))
        self._used_bytes += end + 2 - start
        self._bulk_size = -1
        self.missing -= 1
        if self.missing == 0:
            commands.append(self._arguments)
            self._arguments = []
            self._used_bytes = 0
        return end + 2

    def _checked_bulk_size(self, kind: int, line: bytes) -> int:
        """Return the size in a bulk string's header, or raise ProtocolError. `kind` is its first byte."""
        if kind != _BULK:
            raise ProtocolError(f"expected '$', got '{chr(kind)}'")
        size = _parse_length(line)
        if size is None or not 0 <= size <= self.max_bulk_bytes:
            raise ProtocolError("invalid bulk length")
        if self.restricted and size > limits.UNAUTHENTICATED_MAX_BULK_BYTES:
            raise ProtocolError("unauthenticated bulk length")
        return size

    def _copy(self, start: int, end: int) -> bytes:
        """A part of the buffer; a long one is copied only once."""
        if end - start < _LONG_COPY_BYTES:
            return bytes(self.buffer[start:end])
        with memoryview(self.buffer) as view:
            return bytes(view[start:end])

    def _header(self, position: int, too_big: str) -> tuple[bytes, int]:
        """Return a header without its type byte, and the next position or -1 if it is incomplete.

        A line ends at a CR and whatever byte follows it, as in Redis.
        """
        end = self.buffer.find(b"\r", position, position + limits.MAX_INLINE_BYTES + 1)
        if end < 0 and len(self.buffer) - position > limits.MAX_INLINE_BYTES:
            raise ProtocolError(too_big)
        if end < 0 or end + 2 > len(self.buffer):
            return b"", -1
        return bytes(self.buffer[position + 1 : end]), end + 2

    def _inline(self, position: int, commands: list[Arguments]) -> int:
        """Parse an inline command, unless it is blank. Returns the next position, or -1 without a line."""
        end = self.buffer.find(b"\n", position, position + limits.MAX_INLINE_BYTES + 1)
        if end < 0:
            if len(self.buffer) - position > limits.MAX_INLINE_BYTES:
                raise ProtocolError("too big inline request")
            return -1
        line = bytes(self.buffer[position:end])
        try:
            args = split_words(line)
        except UnbalancedQuotes:
            raise ProtocolError("unbalanced quotes in request") from None
        if args:
            commands.append(args)
        return end + 1


def _take_strings(data: bytes, limit: int) -> list[bytes]:
    """Return up to `limit` complete strings that hiredis finds at the start of `data`."""
    not_enough = object()
    reader = hiredis.Reader(notEnoughData=not_enough)
    strings: list[bytes] = []
    try:
        reader.feed(data)
        gets = reader.gets
        while len(strings) < limit and type(string := gets()) is bytes:
            strings.append(string)
    except hiredis.ProtocolError:
        pass
    return strings


def _parse_length(text: bytes) -> int | None:
    """A length as C's string2ll reads it: 64 bits, digits with an optional minus sign, nothing else."""
    digits = text[1:] if text.startswith(b"-") else text
    # 48 is the digit 0, which must stand alone.
    if not digits or len(digits) > 19 or not digits.isdigit() or (digits[0] == 48 and len(text) > 1):
        return None
    number = int(text)
    return number if -(1 << 63) <= number < 1 << 63 else None
