"""Redis's glob patterns on bytes, for KEYS, SCAN, PSUBSCRIBE, CONFIG GET and ACL rules.

`*` matches any bytes, `?` one byte, and `[abc]`, `[a-z]` or `[^a]` one byte of a class. A backslash escapes
the next byte. These quirks are kept for compatibility:

- An unclosed class ends with the pattern, and `]` closes a class even as its first byte.
- The empty string matches only the empty pattern, not even `*`.
- A pattern with more than 1000 non-empty pieces after stars matches nothing.

Each piece between two stars is matched at its first possible position, without backtracking. This finds a
match whenever one exists and bounds the cost by the pattern's length times the text's. A short pattern
becomes a regular expression with atomic groups. Compiling one takes a few microseconds per byte, so long
patterns use the bit-parallel Shift-And algorithm instead.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache

CACHED_PATTERNS = 256
MAX_NESTED_STARS = 1000
MAX_REGEX_SIZE = 200
"""Patterns that match more bytes than this, not counting stars, use Shift-And."""

ByteSet = int
"""The bytes that match at one position: bit N for byte N."""
Piece = list[ByteSet]
"""The part of a pattern between two stars."""

_ANY: ByteSet = (1 << 256) - 1
_ONLY: list[ByteSet] = [1 << byte for byte in range(256)]
_SPECIAL = re.compile(rb"[*?\[\\]")


def glob_match(pattern: bytes, text: bytes) -> bool:
    return compile_glob(pattern)(text)


@lru_cache(CACHED_PATTERNS)
def compile_glob(pattern: bytes) -> Callable[[bytes], bool]:
    """Return a predicate that matches texts against the pattern.

    The matcher is built lazily, for the first text that is long enough to match. Until then, a huge pattern
    only costs one pass over it.
    """
    if not _SPECIAL.search(pattern):
        return pattern.__eq__
    pieces = _split_at_stars(pattern)
    if sum(map(bool, pieces[1:])) > MAX_NESTED_STARS:
        return _matches_nothing
    size = sum(map(len, pieces))
    min_length = max(size, 1)
    full_match: Callable[[bytes], object] | None = None

    def matches(text: bytes) -> bool:
        nonlocal full_match
        if len(text) < min_length:
            return False
        if full_match is None:
            if size <= MAX_REGEX_SIZE:
                full_match = re.compile(_to_regex(pieces), re.DOTALL).fullmatch
            else:
                full_match = _shift_and_matcher(pieces)
        return bool(full_match(text))

    return matches


def _matches_nothing(text: bytes) -> bool:
    return False


# --- reading a pattern -----------------------------------------------------------------------------


def _split_at_stars(pattern: bytes) -> list[Piece]:
    pieces: list[Piece] = [[]]
    position = 0
    while position < len(pattern):
        char = pattern[position]
        position += 1
        if char == ord("*"):
            pieces.append([])
        elif char == ord("?"):
            pieces[-1].append(_ANY)
        elif char == ord("["):
            members, position = _read_class(pattern, position)
            pieces[-1].append(members)
        else:
            if char == ord("\\") and position < len(pattern):
                position += 1
            special = _SPECIAL.search(pattern, position)
            end = len(pattern) if special is None else special.start()
            pieces[-1] += map(_ONLY.__getitem__, pattern[position - 1 : end])
            position = end
    return pieces


def _read_class(pattern: bytes, position: int) -> tuple[ByteSet, int]:
    """Parse a class that starts after its `[`. Returns the class and the position after it."""
    negated = pattern.startswith(b"^", position)
    position += negated
    members = 0
    while position < len(pattern):
        byte = pattern[position]
        left = len(pattern) - position
        if byte == ord("\\") and left >= 2:
            members |= 1 << pattern[position + 1]
            position += 2
        elif byte == ord("]"):
            position += 1
            break
        elif left >= 3 and pattern[position + 1] == ord("-"):
            low, high = sorted((byte, pattern[position + 2]))
            members |= (2 << high) - (1 << low)
            position += 3
        else:
            members |= 1 << byte
            position += 1
    return members ^ _ANY if negated else members, position


# --- short patterns: a regular expression -------------------------------------------------------------


def _to_regex(pieces: list[Piece]) -> bytes:
    first, *others = [b"".join(map(_byte_regex, piece)) for piece in pieces]
    if not others:
        return first
    *inner, last = others
    return first + b"".join([b"(?>.*?%b)" % piece for piece in inner if piece]) + b".*" + last


@lru_cache(CACHED_PATTERNS)
def _byte_regex(members: ByteSet) -> bytes:
    if members == _ANY:
        return b"."
    negated = members.bit_count() > 128
    ranges = b"".join(b"\\x%02x-\\x%02x" % ends for ends in _ranges(members ^ _ANY if negated else members))
    return b"[%b%b]" % (b"^" if negated else b"", ranges) if ranges else b"(?!)"


def _ranges(members: ByteSet) -> Iterator[tuple[int, int]]:
    """The first and the last byte of every run of bytes in a set."""
    start = 0
    while members >> start:
        rest = members >> start
        start += (rest & -rest).bit_length() - 1
        rest = members >> start
        size = (~rest & rest + 1).bit_length() - 1
        yield start, start + size - 1
        start += size


# --- long patterns: Shift-And ------------------------------------------------------------------------


def _shift_and_matcher(pieces: list[Piece]) -> Callable[[bytes], bool]:
    first, *others = pieces

    def full_match(text: bytes) -> bool:
        if not others:
            return len(text) == len(first) and _matches_prefix(first, text)
        *inner, last = others
        end = len(text) - len(last)
        if not (_matches_prefix(first, text) and _matches_prefix(last, text[end:])):
            return False
        position = len(first)
        for piece in filter(None, inner):
            position = _end_of_first_match(piece, text, position, end)
            if not position:
                return False
        return position <= end

    return full_match


def _matches_prefix(piece: Piece, text: bytes) -> bool:
    """Whether the piece matches the start of the text."""
    return all(members >> byte & 1 for members, byte in zip(piece, text, strict=False))


def _end_of_first_match(piece: Piece, text: bytes, start: int, end: int) -> int:
    """Return the end of the piece's first match in `text[start:end]`, or 0 if there is none.

    Bit N of `prefixes` is set if the first N + 1 bytes of the piece match up to the current position. Each
    byte of the text extends all prefixes at once and keeps those that still match.
    """
    accepting: dict[int, int] = {}
    whole = 1 << len(piece) - 1
    prefixes = 0
    for position in range(start, end):
        byte = text[position]
        if byte not in accepting:
            accepting[byte] = _position_mask(byte, piece)
        prefixes = (prefixes << 1 | 1) & accepting[byte]
        if prefixes & whole:
            return position + 1
    return 0


def _position_mask(byte: int, piece: Sequence[ByteSet]) -> int:
    """Return a bit mask of the positions in the piece that accept this byte."""
    return int("".join(["1" if members >> byte & 1 else "0" for members in reversed(piece)]), 2)
