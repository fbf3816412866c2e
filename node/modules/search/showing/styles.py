"""The arguments of HIGHLIGHT and SUMMARIZE."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

from shoal.node.modules.search.words import Words

Tags: TypeAlias = tuple[bytes, bytes]

_MAX_COUNT = 2**32 - 1


class Summary(NamedTuple):
    fragments: int = 3
    length: int = 20
    """The words of a fragment, roughly."""
    separator: bytes = b"... "


Style: TypeAlias = tuple[Tags | None, Summary | None]


class Styles:
    """The tags and summaries that a query asks for, by the name of a field.

    None stands for a clause without FIELDS.
    """

    def __init__(self) -> None:
        self._tags: dict[bytes | None, Tags] = {}
        self._summaries: dict[bytes | None, Summary] = {}
        self.named: dict[bytes, int] = {}
        """The place of each field that FIELDS names. They come first in the reply."""

    def of(self, name: bytes) -> Style:
        """Return a field's style: from a clause that names it, or else from one without FIELDS."""
        tags = self._tags
        summaries = self._summaries
        return tags.get(name) or tags.get(None), summaries.get(name) or summaries.get(None)

    def read(self, clause: str, words: Words) -> None:
        """Read the arguments of a HIGHLIGHT or SUMMARIZE clause."""
        names = words.counted("FIELDS") if words.skip(b"FIELDS") else ()
        targets: Sequence[bytes | None] = names or [None]
        if clause == "HIGHLIGHT":
            self._tags |= dict.fromkeys(targets, _read_tags(words))
        else:
            self._summaries |= dict.fromkeys(targets, _read_summary(words))
        for name in names:
            self.named.setdefault(name, len(self.named))


def _read_tags(words: Words) -> Tags:
    tags = b"<b>", b"</b>"
    while words.skip(b"TAGS"):
        tags = words.take("TAGS"), words.take("TAGS")
    return tags


def _read_summary(words: Words) -> Summary:
    """Read FRAGS, LEN and SEPARATOR, in any order."""
    summary = Summary()
    while True:
        if words.skip(b"FRAGS"):
            summary = summary._replace(fragments=words.count("FRAGS", 0, _MAX_COUNT))
        elif words.skip(b"LEN"):
            summary = summary._replace(length=words.count("LEN", 0, _MAX_COUNT))
        elif words.skip(b"SEPARATOR"):
            summary = summary._replace(separator=words.take("SEPARATOR"))
        else:
            return summary
