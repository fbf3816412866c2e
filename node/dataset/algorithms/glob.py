"""Redis's glob patterns on bytes, for KEYS, SCAN, PSUBSCRIBE, CONFIG GET and ACL rules.

`*` matches any bytes, `?` one byte, and `[abc]`, `[a-z]` or `[^a]` one byte of a class. A backslash escapes
the next byte. These quirks are kept for compatibility:

- An unclosed class ends with the pattern, and `]` closes a class even as its first byte.
- The empty string matches only the empty pattern, not even `*`.
- A pattern with more than 1000 non-empty pieces after stars matches nothing.

Nothing backtracks. A short pattern becomes the automaton of `glob_loops.py`. In a long one, each piece
between two stars is matched at its first possible position, with the bit-parallel Shift-And algorithm. This
finds a match whenever one exists, and bounds the cost by the pattern's length times the text's.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from itertools import groupby
from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import glob_loops
else:
    from shoal.node.dataset.algorithms import glob_loops

CACHED_PATTERNS = 256
CACHED_HUGE_PATTERNS = 4
MAX_USUAL_BYTES = 16 << 10
"""Longer patterns are huge. A matcher takes about eight times its pattern's size, outside `maxmemory`."""
MAX_NESTED_STARS = 1000
PIECES_WITH_MASKS = 8
MAX_KEPT_MASK_BITS = 1024
"""So many pieces of a long pattern keep their masks, unless those are longer. Each can have 256."""

ByteSet = int
"""The bytes that match at one position: bit N for byte N."""
Piece = list[ByteSet]
"""The part of a pattern between two stars."""

_ANY: ByteSet = (1 << 256) - 1
_ONLY: list[ByteSet] = [1 << byte for byte in range(256)]
_SPECIAL = re.compile(rb"[*?\[\\]")


def glob_match(pattern: bytes, text: bytes) -> bool:
    return compile_glob(pattern)(text)


def select_matching(pattern: bytes, texts: Iterable[bytes]) -> list[bytes]:
    matcher = matcher_for(pattern)
    return matcher.select(texts) if isinstance(matcher, glob_loops.Automaton) else [*filter(matcher, texts)]


def compile_glob(pattern: bytes) -> Callable[[bytes], bool]:
    """Return a predicate that matches texts against the pattern."""
    matcher = matcher_for(pattern)
    return matcher.matches if isinstance(matcher, glob_loops.Automaton) else matcher


def matcher_for(pattern: bytes) -> glob_loops.Automaton | Callable[[bytes], bool]:
    """Return the cached matcher of a pattern. Huge patterns have a smaller cache of their own."""
    return CACHES[len(pattern) > MAX_USUAL_BYTES](pattern)


def _new_matcher(pattern: bytes) -> glob_loops.Automaton | Callable[[bytes], bool]:
    """Compile a pattern: to a comparison if it is literal, an automaton if it is short, or else Shift-And."""
    special = _SPECIAL.search(pattern)
    if special is None:
        return pattern.__eq__
    prefix = pattern[: special.start()]
    pieces = _split_at_stars(pattern[special.start() :])
    if sum(map(bool, pieces[1:])) > MAX_NESTED_STARS:
        return _matches_nothing
    size = sum(map(len, pieces))
    if size <= glob_loops.MAX_POSITIONS:
        return _automaton(prefix, pieces)
    full_match = _shift_and_matcher(pieces)
    start = len(prefix)
    return lambda text: len(text) >= start + size and text.startswith(prefix) and full_match(text[start:])


CACHES = lru_cache(CACHED_PATTERNS)(_new_matcher), lru_cache(CACHED_HUGE_PATTERNS)(_new_matcher)


def _matches_nothing(text: bytes) -> bool:
    return False


# --- reading a pattern -----------------------------------------------------------------------------


def _split_at_stars(pattern: bytes) -> list[Piece]:
    """Parse a pattern into the pieces between its stars. A star at either end gives an empty piece."""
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
        else:  # a run of literal bytes, of which the first may be escaped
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
            members |= (2 << high) - (1 << low)  # the bits from `low` to `high`
            position += 3
        else:
            members |= 1 << byte
            position += 1
    return members ^ _ANY if negated else members, position


# --- short patterns: an automaton --------------------------------------------------------------------


def _automaton(prefix: bytes, pieces: list[Piece]) -> glob_loops.Automaton:
    """Build the automaton's masks: the positions that accept each byte, and those that a star follows."""
    accepting = [0] * 256
    stars = 0
    position = 0
    for number, piece in enumerate(pieces):
        if number:
            stars |= 1 << position
        for members in piece:
            position += 1
            for byte in _bytes_in(members):
                accepting[byte] |= 1 << position
    return glob_loops.Automaton(prefix, accepting, stars, position)


@lru_cache(2 * CACHED_PATTERNS)
def _bytes_in(members: ByteSet) -> bytes:
    return bytes(byte for byte in range(256) if members >> byte & 1)


# --- long patterns: Shift-And ------------------------------------------------------------------------


def _shift_and_matcher(pieces: list[Piece]) -> Callable[[bytes], bool]:
    """Return a predicate for texts that are at least as long as all pieces together.

    The first and the last piece must match at the ends of the text. The inner ones are searched in order.
    """
    first = pieces[0]
    last = pieces[-1]
    if len(pieces) == 1:
        return lambda text: len(text) == len(first) and _matches_prefix(first, text)
    inner = [_Finder(piece, at < PIECES_WITH_MASKS) for at, piece in enumerate(filter(None, pieces[1:-1]))]

    def full_match(text: bytes) -> bool:
        position = len(first)
        end = len(text) - len(last)
        if (first and not _matches_prefix(first, text)) or (last and not _matches_prefix(last, text[end:])):
            return False
        for finder in inner:
            position = finder.end_of_first_match(text, position, end)
            if not position:
                return False
        return position <= end

    return full_match


def _matches_prefix(piece: Piece, text: bytes) -> bool:
    """Whether the piece matches the start of the text."""
    return all(members >> byte & 1 for members, byte in zip(piece, text, strict=False))


class _Finder:
    """Finds a piece. Its longest run of literal bytes rules out most texts and positions at once."""

    __slots__ = ("_accepting", "_literal", "_offset", "_piece")

    def __init__(self, piece: Piece, may_keep_masks: bool) -> None:
        self._piece = piece
        self._literal = b""
        """The piece's longest run of positions that each match only one byte."""
        self._offset = 0
        """Where `_literal` begins in the piece."""
        keeps_masks = may_keep_masks and len(piece) <= MAX_KEPT_MASK_BITS
        self._accepting: dict[int, int] | None = {} if keeps_masks else None
        """Caches `_position_mask` by byte, or is None if each search computes its own."""
        position = 0
        for choices, group in groupby(piece, int.bit_count):
            run = list(group)
            if choices == 1 and len(run) > len(self._literal):
                self._literal = bytes([only.bit_length() - 1 for only in run])
                self._offset = position
            position += len(run)

    def end_of_first_match(self, text: bytes, start: int, end: int) -> int:
        """Return the end of the piece's first match in `text[start:end]`, or 0 if there is none.

        Bit N of `prefixes` is set if the first N + 1 bytes of the piece match up to the current position.
        Each byte of the text extends all prefixes at once and keeps those that still match.
        """
        piece = self._piece
        found = text.find(self._literal, start + self._offset, end)
        if found < 0:
            return 0
        if len(self._literal) == len(piece):
            return found + len(piece)
        accepting = {} if self._accepting is None else self._accepting
        whole = 1 << len(piece) - 1
        prefixes = 0
        for position in range(found - self._offset, end):
            byte = text[position]
            if byte not in accepting:
                accepting[byte] = _position_mask(byte, piece)
            prefixes = (prefixes << 1 | 1) & accepting[byte]
            if prefixes >= whole:
                return position + 1
        return 0


def _position_mask(byte: int, piece: Sequence[ByteSet]) -> int:
    """Return a bit mask of the positions in the piece that accept this byte."""
    return int("".join(["1" if members >> byte & 1 else "0" for members in reversed(piece)]), 2)
