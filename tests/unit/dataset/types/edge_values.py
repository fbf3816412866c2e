"""Elements at the limits of the integer and string encodings."""

from __future__ import annotations

INTEGERS = [sign * (1 << bits) + step for sign in (1, -1) for bits in range(7, 64, 8) for step in (-1, 0)]
"""The limits of each number of bytes."""
ODD_TEXTS = [b"", b"0", b"-0", b"01", b"\0", b"\xff", *(b"%d" % number for number in INTEGERS)]
