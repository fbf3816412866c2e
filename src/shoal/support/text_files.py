"""Decodes text files as editors save them: with byte-order marks and any line endings."""

from __future__ import annotations

import codecs
import errno
import re
from pathlib import Path

_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
"""The order matters: the UTF-32 mark starts with the UTF-16 mark."""
_replace_lone_returns = re.compile(r"\r(?!\n)").sub


class NotText(OSError):  # noqa: N818
    """The file is not text. `strerror` gives the cause and a remedy."""

    def __init__(self, problem: str) -> None:
        super().__init__(errno.EILSEQ, f"{problem}; save it as plain text in UTF-8")


def read_text(path: str | Path) -> str:
    """Read and decode a file. Raises OSError."""
    return text_of(Path(path).read_bytes())


def text_of(data: bytes) -> str:
    """Decode a file and drop its byte-order mark. Lines then end in LF or CRLF. Raises NotText.

    Bytes that are not UTF-8 are preserved (surrogateescape), as in Redis.
    """
    for mark, encoding in _MARKS.items():
        if data.startswith(mark):
            try:
                text = data.decode(encoding)
            except UnicodeDecodeError:
                raise NotText(
                    f"the file begins as {encoding.upper()} and goes on as something else"
                ) from None
            break
    else:
        text = data.removeprefix(codecs.BOM_UTF8).decode("utf-8", "surrogateescape")
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise NotText(f"the file has a null byte in line {line}, as text in UTF-16 and damaged files do")
    return _replace_lone_returns("\n", text)
