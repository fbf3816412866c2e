"""Decoding text files with various encodings and line endings."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest

from shoal.support.text_files import NotText, read_text, text_of

TEXT = "requirepass Büro\nport 1\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-32"),
        TEXT.encode().replace(b"\n", b"\r"),
    ],
    ids=["plain", "marked", "utf-16", "big-endian", "utf-32", "returns only"],
)
def test_every_encoding_yields_the_same_text(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "file").write_bytes(data)
    assert read_text(tmp_path / "file") == TEXT


def test_crlf_line_endings_are_preserved() -> None:
    assert text_of(b"a\r\nb\rc\n") == "a\r\nb\nc\n"


def test_invalid_utf8_is_preserved() -> None:
    assert text_of("Büro".encode("latin-1")).encode("utf-8", "surrogateescape") == b"B\xfcro"


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (TEXT.encode("utf-16-le"), "a null byte in line 1, as text in UTF-16"),
        (b"port 1\n" + bytes(9), "a null byte in line 2"),
        (codecs.BOM_UTF16_LE + b"a", "begins as UTF-16 and goes on as something else"),
    ],
)
def test_binary_data_is_rejected_with_a_cause_and_a_remedy(data: bytes, problem: str) -> None:
    with pytest.raises(NotText) as error:
        text_of(data)
    assert problem in str(error.value.strerror)
    assert str(error.value.strerror).endswith("; save it as plain text in UTF-8")
