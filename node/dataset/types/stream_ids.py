"""Stream ids: 64 bits of milliseconds and a 64-bit sequence number, stored as one integer.

This makes ids easy to compare, increment and hash. Clients see them as `ms-seq`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING

from shoal.node.dataset.algorithms.numbers import parse_c_unsigned
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import CommandError

SEQUENCE_BITS = 64
SEQUENCE_MAX = (1 << SEQUENCE_BITS) - 1
MAX_ID = (1 << 2 * SEQUENCE_BITS) - 1
ID_BYTES = 16

INVALID_ID = "ERR Invalid stream ID specified as stream command argument"

NUMERALS = tuple(b"%d" % number for number in range(1024))
"""Preformatted sequence numbers, enough for nearly all generated ids."""

_MAX_ID_LENGTH = 127
_MAX_DIGITS = 20
"""Any number with fewer digits fits in 64 bits."""
_NEGATIVE = re.compile(rb"-[1-9][0-9]*\Z")


def make_id(milliseconds: int, sequence: int) -> int:
    """The id of these two numbers, each taken modulo 2^64."""
    return (milliseconds & SEQUENCE_MAX) << SEQUENCE_BITS | sequence & SEQUENCE_MAX


def format_id(entry_id: int) -> bytes:
    """`ms-seq`."""
    return b"%d-%d" % (entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX)


if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import integers

    format_id = integers.format_id


def next_id(last_id: int, now_ms: int) -> tuple[int, bytes]:
    """Generate the id for `*`, from the current time but after `last_id`. Returns it with its text."""
    first = now_ms << SEQUENCE_BITS
    prefix = id_prefix(now_ms)
    following = last_id + 1
    sequence = following - first
    if sequence <= 0:
        return first, prefix + b"0"
    if sequence < len(NUMERALS):
        return following, prefix + NUMERALS[sequence]
    if last_id == MAX_ID:
        raise CommandError(
            "ERR The stream has exhausted the last possible ID, unable to add more items", is_conflict=True
        )
    return following, format_id(following)


@lru_cache(maxsize=1)  # the time is constant during an iteration of the event loop
def id_prefix(milliseconds: int) -> bytes:
    return b"%d-" % milliseconds


def parse_id(text: bytes, missing_sequence: int = 0) -> int:
    """An id as clients write it: `ms`, `ms-seq`, or `-` and `+` for the least and the greatest."""
    if text == b"-":
        return 0
    if text == b"+":
        return MAX_ID
    return parse_strict_id(text, missing_sequence)


def parse_strict_id(text: bytes, missing_sequence: int = 0) -> int:
    """`ms` or `ms-seq`; CommandError for anything else."""
    if len(text) > _MAX_ID_LENGTH:
        raise CommandError(INVALID_ID)
    milliseconds, dash, sequence = text.partition(b"\0")[0].partition(b"-")  # a zero byte ends it, as in C
    return make_id(_number(milliseconds), _number(sequence) if dash else missing_sequence)


def parse_range_start(text: bytes) -> int:
    """Parse the start of a range. A leading `(` makes it exclusive."""
    if len(text) < 2 or text[:1] != b"(":
        return parse_id(text)
    start = parse_strict_id(text[1:])
    if start == MAX_ID:
        raise CommandError("ERR invalid start ID for the interval")
    return start + 1


def parse_range_end(text: bytes) -> int:
    """Parse the end of a range. A leading `(` makes it exclusive."""
    if len(text) < 2 or text[:1] != b"(":
        return parse_id(text, SEQUENCE_MAX)
    end = parse_strict_id(text[1:], SEQUENCE_MAX)
    if end == 0:
        raise CommandError("ERR invalid end ID for the interval")
    return end - 1


def _number(text: bytes) -> int:
    """Parse an unsigned 64-bit number as leniently as C's strtoull, which Redis falls back on."""
    if text.isdigit() and len(text) < _MAX_DIGITS:
        return int(text)
    number = parse_c_unsigned(text)
    if number is None or _NEGATIVE.match(text):
        raise CommandError(INVALID_ID)
    return number
