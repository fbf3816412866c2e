"""Finds the terms that a prefix, suffix, infix, wildcard or fuzzy pattern stands for."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.tokens import STEM_MARK
from shoal.node.modules.search.query.nodes import Pattern
from shoal.plugin import CommandError

MIN_AFFIX_LENGTH = 2
MAX_PATTERN_LENGTH = 1024

_BATCH = 1024
_WILDCARD_PIECE = re.compile(r"\\.|.", re.DOTALL)


def matching_terms(
    pattern: Pattern, text: bytes, postings: Postings, check: Callable[[], None]
) -> list[bytes]:
    """`text` is the pattern's, in the case that the index has. Without a fixed start, all terms are read."""
    if pattern.kind in ("FUZZY", "WILDCARD") and len(text) > MAX_PATTERN_LENGTH:
        raise CommandError(f"The pattern is longer than {MAX_PATTERN_LENGTH} bytes")
    if pattern.kind == "FUZZY":
        terms = list(_similar_terms(_decoded(text), pattern.distance, postings, check))
    elif pattern.kind == "WILDCARD":
        start, matches = re.split(rb"[*?\\]", text, maxsplit=1)[0], _wildcard(_decoded(text)).fullmatch
        batches = _batches(postings.starting_with(start), check)
        terms = [term for batch in batches for term in batch if matches(_decoded(term))]
    elif len(text) < MIN_AFFIX_LENGTH:
        terms = []
    elif pattern.kind == "PREFIX":
        terms = [term for batch in _batches(postings.starting_with(text), check) for term in batch]
    elif pattern.kind == "SUFFIX":
        terms = [term for batch in _batches(postings.lists, check) for term in batch if term.endswith(text)]
    else:
        terms = [term for batch in _batches(postings.lists, check) for term in batch if term.find(text) >= 0]
    return [term for term in terms if not term.startswith(STEM_MARK)] if postings.shift else terms


def _decoded(text: bytes) -> str:
    return text.decode(errors="surrogateescape")


def _batches(terms: Iterable[bytes], check: Callable[[], None]) -> Iterator[list[bytes]]:
    remaining = iter(terms)
    while batch := list(islice(remaining, _BATCH)):
        check()
        yield batch


def _wildcard(pattern: str) -> re.Pattern[str]:
    """Each run between two stars takes its first place and keeps it, so a match never backtracks far."""
    runs = [""]
    for piece in _WILDCARD_PIECE.findall(pattern):
        if piece == "*":
            runs.append("")
        else:
            runs[-1] += "." if piece == "?" else re.escape(piece[-1])
    middle = "".join(f"(?>.*?{run})" for run in runs[1:-1] if run)
    return re.compile(runs[0] + middle + (f".*{runs[-1]}" if len(runs) > 1 else ""), re.DOTALL)


def _similar_terms(word: str, limit: int, postings: Postings, check: Callable[[], None]) -> Iterator[bytes]:
    """Yield the terms within a Levenshtein distance.

    The sorted terms are walked like a trie. `rows[n]` has the distances from the first n letters of the term
    to each start of the word. The next term reuses the rows of the letters that it shares. Once a row has no
    distance within the limit, all terms with that start are skipped.
    """
    terms, position = postings.terms, 0
    rows, previous = [list(range(len(word) + 1))], ""
    while position < len(terms):
        check()
        term = terms[position]
        letters, shared = _decoded(term), 0
        while shared < min(len(rows) - 1, len(letters)) and letters[shared] == previous[shared]:
            shared += 1
        del rows[shared + 1 :]
        previous, position = letters, position + 1
        for letter in letters[shared:]:
            rows.append(_next_row(rows[-1], letter, word))
            if min(rows[-1]) > limit:
                start = letters[: len(rows) - 1].encode(errors="surrogateescape")
                position = max(position, terms.bisect_left(start + b"\xff"))
                break
        else:
            if term and rows[-1][-1] <= limit:
                yield term


def _next_row(above: list[int], letter: str, word: str) -> list[int]:
    row = [above[0] + 1]
    for column, wanted in enumerate(word):
        row.append(min(row[-1] + 1, above[column + 1] + 1, above[column] + (wanted != letter)))
    return row
