"""Finds the terms that a prefix, suffix, infix, wildcard or fuzzy pattern stands for."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import compress, islice, repeat

from sortedcontainers import SortedList

from shoal.node.modules.search.index.loops import suggestion_loops
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.query.nodes import Pattern
from shoal.plugin import CommandError

MAX_PATTERN_LENGTH = 1024

_BATCH = 1024
_SIGMA = "\u03c3".encode()
_FINAL_SIGMA = "\u03c2".encode()
_WILDCARD_PIECE = re.compile(r"\\.|.", re.DOTALL)


def matching_terms(
    pattern: Pattern, keeps_case: bool, terms: SortedList[bytes], min_affix: int = 1
) -> Iterator[list[bytes]]:
    """Yield the terms that match a pattern in batches, between which `terms` may change.

    Without a fixed start, all terms are read. A prefix, suffix or infix that is shorter than `min_affix`
    matches nothing. As in Redis, a stem with its mark is a term too.
    """
    kind = pattern.kind
    text = pattern.text if keeps_case else lowered(pattern.text)
    if kind in ("FUZZY", "WILDCARD") and len(text) > MAX_PATTERN_LENGTH:
        raise CommandError(f"The pattern is longer than {MAX_PATTERN_LENGTH} bytes")
    if kind == "FUZZY":
        return _similar_terms(_decoded(text), pattern.distance, terms)
    if kind != "WILDCARD" and len(text) < min_affix:
        return iter(())
    # What each matching term must begin with.
    start = re.split(rb"[*?\\]", text, maxsplit=1)[0] if kind == "WILDCARD" else text * (kind == "PREFIX")
    # A sigma has its own form at the end of a word, and a pattern does not tell where the word ends.
    has_sigma = not keeps_case and not text.isascii() and _SIGMA in _with_one_sigma(text)
    if has_sigma:
        text = _with_one_sigma(text)
        start = _with_one_sigma(start).partition(_SIGMA)[0]
    elif kind == "PREFIX":
        return _batches(terms, start)
    select = _selector(kind, text)
    return (
        list(compress(batch, select(list(map(_with_one_sigma, batch)) if has_sigma else batch)))
        for batch in _batches(terms, start)
    )


def _selector(kind: str, text: bytes) -> Callable[[list[bytes]], Iterable[object]]:
    """Return a function that tells for each term whether it matches."""
    if kind == "WILDCARD":
        matches = _wildcard(_decoded(text)).fullmatch
        return lambda terms: map(matches, map(_decoded, terms))
    if kind == "INFIX":
        return lambda terms: [term.find(text) >= 0 for term in terms]
    return lambda terms: map(bytes.startswith if kind == "PREFIX" else bytes.endswith, terms, repeat(text))


def _with_one_sigma(text: bytes) -> bytes:
    return text.replace(_FINAL_SIGMA, _SIGMA)


def _decoded(text: bytes) -> str:
    return text.decode(errors="surrogateescape")


def _batches(terms: SortedList[bytes], start: bytes) -> Iterator[list[bytes]]:
    """Yield the terms that begin with `start`, in batches."""
    lowest = start
    stem = start.rstrip(b"\xff")
    # The least string above all that begin with `start`.
    beyond = stem[:-1] + bytes([stem[-1] + 1]) if stem else None
    while batch := list(islice(terms.irange(lowest, beyond, (True, False)), _BATCH)):
        yield batch
        if len(batch) < _BATCH:
            return
        lowest = batch[-1] + b"\0"


def _wildcard(pattern: str) -> re.Pattern[str]:
    """Compile a pattern with `*` and `?` to a regular expression.

    Each run between two stars is an atomic group. It takes its first place and keeps it, so a match never
    backtracks far.
    """
    runs = [""]
    for piece in _WILDCARD_PIECE.findall(pattern):
        if piece == "*":
            runs.append("")
        else:
            runs[-1] += "." if piece == "?" else re.escape(piece[-1])
    middle = "".join(f"(?>.*?{run})" for run in runs[1:-1] if run)
    return re.compile(runs[0] + middle + (f".*{runs[-1]}" if len(runs) > 1 else ""), re.DOTALL)


def _similar_terms(word: str, limit: int, terms: SortedList[bytes]) -> Iterator[list[bytes]]:
    """Yield the terms within a Levenshtein distance, in batches.

    The search skips ahead between batches, so small ones let it read fewer terms.
    """
    lowest = b""
    while batch := list(islice(terms.irange(lowest), _BATCH // 8 + 1)):
        found, lowest = suggestion_loops.within_distance(word, limit, batch)
        yield found
