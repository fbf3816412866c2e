"""Finds the words and tags of a query that each document has, for the function `matched_terms`."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from shoal.node.modules.search.aggregation.batches import ROWS_PER_UNIT, column_size
from shoal.node.modules.search.aggregation.values import Array, Value
from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.tokens import STEM_MARK, lowered
from shoal.node.modules.search.matching import QueryRequest
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.expansion import expansions
from shoal.node.modules.search.query.patterns import matching_terms
from shoal.plugin import CommandError

MAX_QUERY_TERMS = 1000

_Term = tuple[Postings, bytes, int]
"""With the bits of the fields in which it counts, or 0 for a tag."""


class MatchedTerms:
    def __init__(self, query: QueryRequest, options: Options) -> None:
        self._index, self._budget, self._options = query.db.index_of(query.entry), query.budget, options
        self._min_affix = query.progress.min_affix
        self._terms = list(islice(self._terms_of(query.root), MAX_QUERY_TERMS + 1))
        if len(self._terms) > MAX_QUERY_TERMS:
            raise CommandError(f"The query has more than {MAX_QUERY_TERMS} terms for matched_terms")

    def column(self, ids: Ids) -> list[Value]:
        """As in Redis, a stem begins with a plus."""
        rows: list[tuple[bytes, ...]] = [()] * len(ids)
        for postings, term, bits in self._terms:
            if term in postings.lists:
                name = b"+" + term.removeprefix(STEM_MARK) if bits and term.startswith(STEM_MARK) else term
                for position in (having := _positions(postings, term, bits, ids)):
                    rows[position] += (name,)
                self._budget.spend(1 + len(having) + len(ids) // ROWS_PER_UNIT)
        arrays = {row: Array(row, column_size(list(row))) for row in set(rows) if row}
        self._budget.hold(8 * len(rows) + column_size(list(arrays.values())))
        return list(map(arrays.get, rows))

    def _terms_of(self, node: nodes.Node | None) -> Iterator[_Term]:
        if isinstance(node, nodes.And | nodes.Or):
            for child in node.children:
                yield from self._terms_of(child)
        elif isinstance(node, nodes.Maybe | nodes.Similar):
            yield from self._terms_of(node.child if isinstance(node, nodes.Maybe) else node.filter)
        elif isinstance(node, nodes.Word | nodes.Phrase | nodes.Pattern):
            yield from self._words_of(node)
        elif isinstance(node, nodes.Tags) and (tags := self._index.tags.get(node.field)) is not None:
            for value in node.values:
                yield from self._spelled_out(value, tags.postings, 0, tags.keeps_case)

    def _words_of(self, node: nodes.Word | nodes.Phrase | nodes.Pattern) -> Iterator[_Term]:
        text, options = self._index.text, self._options
        names = set(text.fields).intersection(*(each for each in (node.fields, options.in_fields) if each))
        fields = [text.fields[name] for name in names]
        values: list[bytes] | list[nodes.Pattern]
        if not isinstance(node, nodes.Word):
            values = node.words if isinstance(node, nodes.Phrase) else [node]
        elif node.text and not options.is_verbatim and any(field.is_stemmed for field in fields):
            values = expansions(node.text, options.language or self._index.definition.language)
        else:
            values = [node.text]
        for value in values if fields else ():
            yield from self._spelled_out(value, text.postings, sum({field.bit for field in fields}), False)

    def _spelled_out(
        self, value: bytes | nodes.Pattern, postings: Postings, bits: int, keeps_case: bool
    ) -> Iterator[_Term]:
        if isinstance(value, bytes):
            yield postings, value if keeps_case else lowered(value), bits
            return
        for terms in matching_terms(value, keeps_case, postings.terms, self._min_affix):
            self._budget.check()
            yield from ((postings, term, bits) for term in terms)


def _positions(postings: Postings, term: bytes, bits: int, ids: Ids) -> list[int]:
    entries = postings.entries_at(term, ids)
    has_term = entries >> postings.shift == ids
    positions: list[int] = (has_term & (entries & bits != 0) if bits else has_term).nonzero()[0].tolist()
    return positions
