"""The scorers. Each computes the scores of many documents at once.

IDF is a term's inverse document frequency. `tally` is a compiled shortcut for a few documents. It
reads the terms' posting lists directly: an entry has the document's id above `shift`, and counts only if it
has one of the `field_bits`, unless that is 0.
"""

from __future__ import annotations

import math
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.search.index.loops import match_loops
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers
from shoal.node.modules.search.index.search_index import SearchIndex

Scores: TypeAlias = Numbers | float
"""One for each id, or one for all."""

_K1 = 1.2
"""BM25's k1, which sets how soon a term's frequency saturates."""


class Scorer:
    """The base of all scorers, and itself DOCSCORE, which ignores the query.

    Queries that need no scores use it too.
    """

    counts_terms = False
    """Whether the score depends on the terms that match."""
    plain = 0.0
    """The score of a match that is not a term, such as a range."""
    add: np.ufunc = np.add
    """Combines the scores of alternatives."""

    def __init__(self, index: SearchIndex) -> None:
        self.index = index

    def idf(self, documents: int) -> float:
        """Return the IDF of a term that occurs in this many documents. For synonyms, that may be 0."""
        return 1.0

    def term(self, ids: Ids, frequencies: Any, idfs: Scores) -> Scores:
        """Return one term's share of each document's score, from its frequency there and its IDF."""
        return 0.0

    def can_tally(self) -> bool:
        """Whether `tally` gives the sums of what `term` returns."""
        return not self.counts_terms

    def tally(self, ids: Ids, lists: list[Any], shift: int, field_bits: int) -> tuple[Mask, Scores]:
        """Return which of the documents are in any of the lists of entries, and their scores."""
        return match_loops.Tally(ids, None, 0.0, 0.0).add(lists, shift, field_bits, 0, 0.0)

    def everything(self, ids: Ids) -> Scores:
        """Return the scores for the query `*`, which counts as one term that each document has once."""
        return self.term(ids, 1, 1.0)

    def final(self, ids: Ids, scores: Scores) -> Scores:
        """Turn the sums of the terms' scores into the scores that a reply shows."""
        return self.document_scores(ids)

    def document_scores(self, ids: Ids) -> Scores:
        return self.index.definition.score if self.index.scores is None else self.index.scores.values[ids]


class Bm25(Scorer):
    """BM25STD: Okapi BM25 with k1 = 1.2 and b = 0.75. In the formulas, 0.25 is 1 - b."""

    counts_terms = True

    def idf(self, documents: int) -> float:
        """Return the IDF of BM25 for a term that this many documents have."""
        return match_loops.idf(documents, len(self.index.ids))

    def term(self, ids: Ids, frequencies: Any, idfs: Scores) -> Scores:
        """Return each document's `idf * tf * (k1 + 1) / (tf + k1 * (1 - b + b * length / average))`."""
        text = self.index.text
        length_penalty: Scores = _K1 * 0.75
        if text.total_length:
            length_penalty = text.lengths[ids] * (length_penalty * len(self.index.ids) / text.total_length)
        scores: Scores = frequencies * (idfs * (_K1 + 1)) / (length_penalty + (frequencies + _K1 * 0.25))
        return scores

    def can_tally(self) -> bool:
        return self.index.text.total_length > 0

    def tally(self, ids: Ids, lists: list[Any], shift: int, field_bits: int) -> tuple[Mask, Scores]:
        text = self.index.text
        total = len(self.index.ids)
        tally = match_loops.Tally(ids, text.lengths, _K1 * 0.75 * total / text.total_length, _K1 * 0.25)
        return tally.add(lists, shift, field_bits, total, _K1 + 1)

    def final(self, ids: Ids, scores: Scores) -> Scores:
        """Multiply the scores by those of the documents, which are usually all 1."""
        factors = self.document_scores(ids)
        return scores if type(factors) is float and factors == 1 else scores * factors


class Bm25Tanh(Bm25):
    """BM25STD.TANH: maps the score of BM25STD to the range from 0 to 1."""

    def final(self, ids: Ids, scores: Scores) -> Scores:
        return np.tanh(super().final(ids, scores) / 4)


class TfIdf(Scorer):
    """TFIDF: frequency times IDF, divided in the end by the document's highest frequency."""

    counts_terms = True
    plain = 1.0

    def idf(self, documents: int) -> float:
        """Return the IDF as Redis computes it for TFIDF: a logarithm that is rounded down."""
        return float(math.floor(math.log2(1 + len(self.index.ids) / max(documents, 1))))

    def term(self, ids: Ids, frequencies: Any, idfs: Scores) -> Scores:
        scores: Scores = frequencies * idfs * 1.0
        return scores

    def final(self, ids: Ids, scores: Scores) -> Scores:
        """Multiply the scores by those of the documents, and normalize them by `divisors`."""
        divisors = np.maximum(self.divisors()[ids], 1.0) if self.index.text.fields else 1.0
        return scores * self.document_scores(ids) / divisors

    def divisors(self) -> Any:
        return self.index.text.top_frequencies


class TfIdfByLength(TfIdf):
    """TFIDF.DOCNORM: divides by the document's length instead."""

    def divisors(self) -> Any:
        return self.index.text.lengths


class FirstBm25(TfIdf):
    """What Redis calls BM25. It ignores the length of the document."""

    def __init__(self, index: SearchIndex) -> None:
        super().__init__(index)
        self._saturation = float(np.float32(_K1)) * (
            0.5 + 0.5 * index.text.total_length / max(len(index.ids), 1)
        )
        self.plain = 1 / (1 + self._saturation)

    def term(self, ids: Ids, frequencies: Any, idfs: Scores) -> Scores:
        scores: Scores = idfs * frequencies / (frequencies + self._saturation)
        return scores

    def final(self, ids: Ids, scores: Scores) -> Scores:
        return scores * self.document_scores(ids)


class DisMax(TfIdf):
    """DISMAX: the plain frequencies of the terms. Of alternatives, only the best counts."""

    add = np.maximum

    def idf(self, documents: int) -> float:
        return 1.0

    def final(self, ids: Ids, scores: Scores) -> Scores:
        return scores


class Hamming(Scorer):
    """Selects HAMMING, which compares payloads. The index lacks those, so `rows/payloads.py` does that."""


SCORERS: dict[bytes, type[Scorer]] = {
    b"BM25STD": Bm25,
    b"BM25STD.TANH": Bm25Tanh,
    b"BM25": FirstBm25,
    b"TFIDF": TfIdf,
    b"TFIDF.DOCNORM": TfIdfByLength,
    b"DISMAX": DisMax,
    b"HAMMING": Hamming,
    b"DOCSCORE": Scorer,
}
