"""Describes what is wrong with a text that the library has refused, in the words of Redis."""

from __future__ import annotations

import math
import re

NOT_UTF8 = "Couldn't parse as UTF-8 string"

_SPACES = re.compile(rb"[ \t\r\n]*")
_PLAIN_STRING = re.compile(rb'(?:[^"\\\x00-\x1f]++|\\["\\/bfnrt])*+')
_HEX = re.compile(rb"[0-9a-fA-F]{4}")
_SOME_HEX = re.compile(rb"[0-9a-fA-F]*")
_NUMBER = re.compile(rb"-?(?:(0\d|\d+)(?:(\.\d*)?)(?:(?<!\.)([eE][-+]?\d*))?)?")
_WORDS = {b"t": b"true", b"f": b"false", b"n": b"null"}
_NO_VALUE = "EOF while parsing a value"
_NO_STRING_END = "EOF while parsing a string"
_LONE_SURROGATE = "lone leading surrogate in hex escape"


class JsonError(ValueError):
    """A text is not JSON."""

    value_end: int | None = None
    """Where the value ends, if the only fault is that more text follows."""


def is_utf8(text: bytes) -> bool:
    try:
        text.decode()
    except UnicodeDecodeError:
        return False
    return True


def find_error(text: bytes, max_depth: int) -> JsonError | None:
    """Return the first syntax error in a text, or None if it is valid JSON of at most `max_depth` levels."""
    if not is_utf8(text):
        return JsonError(NOT_UTF8)
    reader = _Reader(text)
    try:
        reader.value(max_depth)
    except JsonError as error:
        return error.with_traceback(None)
    end = reader.at
    if not reader.peek():
        return None
    trailing = reader.error("trailing characters")
    trailing.value_end = end
    return trailing


class _Reader:
    """A recursive-descent validator. A method consumes what it is named after, or raises JsonError."""

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.at = 0

    def error(self, what: str, at_end: str | None = None) -> JsonError:
        """Return the error `what` for the next byte, with its line and column.

        If the text has ended, `at_end` is the reason instead, if it is given.
        """
        read = self.text[: self.at + 1]
        line = read.count(b"\n") + 1
        column = len(read) - read.rfind(b"\n") - 1
        reason = at_end if at_end and self.at >= len(self.text) else what
        return JsonError(f"{reason} at line {line} column {column}")

    def match(self, pattern: re.Pattern[bytes]) -> re.Match[bytes]:
        """Consume a pattern that is known to match here, if only with no bytes."""
        found = pattern.match(self.text, self.at)
        assert found is not None
        self.at = found.end()
        return found

    def peek(self) -> bytes:
        """Skip white space, and return the next byte without consuming it. It is empty at the end."""
        self.match(_SPACES)
        return self.text[self.at : self.at + 1]

    def take(self, expected: bytes) -> bool:
        """Consume the one byte `expected` if it comes next, and return whether it did."""
        is_next = self.text.startswith(expected, self.at)
        self.at += is_next
        return is_next

    def value(self, depth_left: int) -> None:
        """Consume any value, which may have `depth_left` levels of arrays and objects."""
        first = self.peek()
        if first in (b"[", b"{"):
            if depth_left <= 0:
                raise self.error("recursion limit exceeded")
            self.container(first == b"{", depth_left - 1)
        elif first == b'"':
            self.string()
        elif first == b"-" or first.isdigit():
            self.number()
        elif first in _WORDS:
            if not all(self.take(bytes([letter])) for letter in _WORDS[first]):
                raise self.error("expected ident", _NO_VALUE)
        else:
            raise self.error("expected value", _NO_VALUE)

    def container(self, is_object: bool, depth_left: int) -> None:
        """Consume an object or array, from its opening bracket on."""
        close = b"}" if is_object else b"]"
        no_end = "EOF while parsing an object" if is_object else "EOF while parsing a list"
        self.at += 1
        if not self.peek():
            raise self.error(no_end)
        while not self.take(close):
            if is_object:
                if self.peek() != b'"':
                    raise self.error("key must be a string", _NO_VALUE)
                self.string()
                if not (self.peek() and self.take(b":")):
                    raise self.error("expected `:`", no_end)
            self.value(depth_left)
            if self.peek() != close:
                if not self.take(b","):
                    raise self.error(f"expected `,` or `{close.decode()}`", no_end)
                if self.peek() == close:
                    raise self.error("trailing comma")

    def number(self) -> None:
        """Consume a number. It must have no leading zero, end with a digit, and fit in a double."""
        found = self.match(_NUMBER)
        if found[1] and found[1].startswith(b"0") and len(found[1]) > 1:
            self.at = found.start(1) + 1
            raise self.error("invalid number")
        if not found[0][-1:].isdigit():
            raise self.error("invalid number", _NO_VALUE)
        # `error` points at the next byte, so step back to the last digit.
        if math.isinf(float(found[0])):
            self.at -= 1
            raise self.error("number out of range")

    def string(self) -> None:
        """Consume a string, from its opening quote on."""
        self.at += 1
        while self.match(_PLAIN_STRING) and not self.take(b'"'):
            if not self.take(b"\\"):
                reason = r"control character (\u0000-\u001F) found while parsing a string"
                raise self.error(reason, _NO_STRING_END)
            if not self.take(b"u"):
                raise self.error("invalid escape", _NO_STRING_END)
            code = self.hex()
            # A UTF-16 high surrogate must be followed by a low one, and a low one must not stand alone.
            if 0xD800 <= code < 0xDC00:
                if not (self.take(b"\\") and self.take(b"u")):
                    raise self.error("unexpected end of hex escape", _NO_STRING_END)
                is_valid = 0xDC00 <= self.hex() < 0xE000
            else:
                is_valid = not 0xDC00 <= code < 0xE000
            if not is_valid:
                self.at -= 1
                raise self.error(_LONE_SURROGATE)

    def hex(self) -> int:
        """Consume the four hexadecimal digits of a Unicode escape, and return their value."""
        if _HEX.match(self.text, self.at):
            return int(self.match(_HEX)[0], 16)
        is_cut_short = self.at + 4 > len(self.text)
        self.at = len(self.text) if is_cut_short else self.match(_SOME_HEX).end()
        raise self.error("invalid escape", _NO_STRING_END)
