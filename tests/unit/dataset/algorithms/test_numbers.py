"""Parsing numbers."""

from __future__ import annotations

from shoal.node.dataset.algorithms.numbers import parse_float, parse_long_double, parse_plain_decimal


def test_a_hexadecimal_float_beyond_a_double_is_refused() -> None:
    assert parse_float(b"0x1p999") == parse_long_double(b"0x1p999") == 2.0**999
    assert parse_float(b"0xffffffffffffffffp999") is None
    assert parse_long_double(b"0xffffffffffffffffp999") is None


def test_a_plain_decimal_has_one_sign_one_point_and_some_digit() -> None:
    for text in (b"0", b"-0", b"5.", b"-.5", b"007.10", b"9" * 31):
        assert repr(parse_plain_decimal(text)) == repr(float(text))
    for text in (b"", b"-", b".", b"-.", b"--1", b"1-", b"1.2.3", b"1e3", b" 1", b"1\0", b"1_0", b"9" * 32):
        assert parse_plain_decimal(text) is None
