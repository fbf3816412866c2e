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
    def __init__(self, text: bytes) -> None:
        self.text, self.at = text, 0

    def error(self, what: str, at_end: str | None = None) -> JsonError:
        """Blame the next byte. If there is none, `at_end` is the reason."""
        read = self.text[: self.at + 1]
        line, column = read.count(b"\n") + 1, len(read) - read.rfind(b"\n") - 1
        reason = at_end if at_end and self.at >= len(self.text) else what
        return JsonError(f"{reason} at line {line} column {column}")

    def match(self, pattern: re.Pattern[bytes]) -> re.Match[bytes]:
        found = pattern.match(self.text, self.at)
        assert found is not None
        self.at = found.end()
        return found

    def peek(self) -> bytes:
        self.match(_SPACES)
        return self.text[self.at : self.at + 1]

    def take(self, expected: bytes) -> bool:
        is_next = self.text.startswith(expected, self.at)
        self.at += is_next
        return is_next

    def value(self, depth_left: int) -> None:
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
        found = self.match(_NUMBER)
        if found[1] and found[1].startswith(b"0") and len(found[1]) > 1:
            self.at = found.start(1) + 1
            raise self.error("invalid number")
        if not found[0][-1:].isdigit():
            raise self.error("invalid number", _NO_VALUE)
        if math.isinf(float(found[0])):
            self.at -= 1
            raise self.error("number out of range")

    def string(self) -> None:
        self.at += 1
        while self.match(_PLAIN_STRING) and not self.take(b'"'):
            if not self.take(b"\\"):
                reason = r"control character (\u0000-\u001F) found while parsing a string"
                raise self.error(reason, _NO_STRING_END)
            if not self.take(b"u"):
                raise self.error("invalid escape", _NO_STRING_END)
            code = self.hex()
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
        if _HEX.match(self.text, self.at):
            return int(self.match(_HEX)[0], 16)
        is_cut_short = self.at + 4 > len(self.text)
        self.at = len(self.text) if is_cut_short else self.match(_SOME_HEX).end()
        raise self.error("invalid escape", _NO_STRING_END)
