"""Parsing numbers."""

from __future__ import annotations

from shoal.node.dataset.algorithms.numbers import parse_float, parse_long_double


def test_a_hexadecimal_float_beyond_a_double_is_refused() -> None:
    assert parse_float(b"0x1p999") == parse_long_double(b"0x1p999") == 2.0**999
    assert parse_float(b"0xffffffffffffffffp999") is None
    assert parse_long_double(b"0xffffffffffffffffp999") is None
