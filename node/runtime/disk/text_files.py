"""Configuration and ACL files as people save them: with or without a byte-order mark, with any line ends."""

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
"""In this order: the mark of UTF-32 begins with that of UTF-16."""
_replace_lone_returns = re.compile(r"\r(?!\n)").sub


class NotText(OSError):  # noqa: N818
    """A file that was read but holds no text; `strerror` says so and what to do."""

    def __init__(self, problem: str) -> None:
        super().__init__(errno.EILSEQ, f"{problem}; save it as plain text in UTF-8")


def read_text(path: str | Path) -> str:
    """The text of a file; OSError if it cannot be had."""
    return text_of(Path(path).read_bytes())


def text_of(data: bytes) -> str:
    """What a text file says, without its byte-order mark. Lines end in a newline, perhaps behind a return.

    What is not Unicode comes through byte by byte (surrogateescape), as Redis takes it. Raises NotText.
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
