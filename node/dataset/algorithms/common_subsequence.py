"""The longest common subsequence of two strings, computed with a bit-parallel algorithm.

The textbook table has a row per byte of the first string and a column per byte of the second. Along a row,
the length grows by 0 or 1 per column, so a row needs one bit per column. A few integer operations derive each
row from the previous one (Hyyrö, "Bit-parallel LCS-length computation revisited", 2004). These bits are
enough for backtracking.
"""

from __future__ import annotations

from typing import NamedTuple

_ONE_AMONG_ZEROS = b"0" * 255 + b"1" + b"0" * 255
"""Its slices are translation tables that turn one byte into the digit 1, and all others into 0."""


class Match(NamedTuple):
    """A run of `length` equal bytes, at position `first` in one string and `second` in the other."""

    first: int
    second: int
    length: int


def longest_common_subsequence(first: bytes, second: bytes) -> list[Match]:
    """The runs of one longest common subsequence, the last run first, as LCS IDX lists them."""
    rows = _flat_columns(first, second)
    matches: list[Match] = []
    i = len(first)
    j = len(second)
    run = 0
    # Backtrack from the ends of both strings.
    while i > 0 and j > 0:
        if first[i - 1] == second[j - 1]:
            i -= 1
            j -= 1
            run += 1
            continue
        if run:
            matches.append(Match(i, j, run))
            run = 0
        if rows[i - 1] >> (j - 1) & 1:  # as in Redis, a tie drops a byte of the second string
            j -= 1
        else:
            i -= 1
    if run:
        matches.append(Match(i, j, run))
    return matches


def _flat_columns(first: bytes, second: bytes) -> list[int]:
    """Return one row per byte of `first`: a bit mask of the columns where the length does not grow."""
    columns = (1 << len(second)) - 1
    backwards = second[::-1]  # so that column 0 becomes the lowest bit
    columns_of = [0] * 256  # for each byte, a mask of its positions in `second`
    for byte in {*first}.intersection(second):
        columns_of[byte] = int(backwards.translate(_ONE_AMONG_ZEROS[255 - byte : 511 - byte]), 2)
    flat = columns
    rows: list[int] = []
    for byte in first:
        if matching := flat & columns_of[byte]:
            flat = (flat + matching & columns) | (flat ^ matching)
        rows.append(flat)
    return rows
