"""Finds the words and tags of a query that each document has, for the function `matched_terms`.

`postings` has an entry for each document with a term: its id above `shift`, and a bit for each field below.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from shoal.node.modules.search.aggregation.batches import ROWS_PER_UNIT, column_size
from shoal.node.modules.search.aggregation.values import Array, Value
from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.matching import QueryRequest
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.expansion import Expander, term_name
from shoal.node.modules.search.query.patterns import matching_terms
from shoal.plugin import CommandError

MAX_QUERY_TERMS = 1000


class _Term(NamedTuple):
    """A word, tag or group of synonyms of the query, with the name under which `matched_terms` lists it."""

    name: bytes
    postings: Postings
    spellings: list[bytes]
    """A group of synonyms has several."""
    field_bits: int
    """0 for a tag."""


class MatchedTerms:
    def __init__(self, query: QueryRequest, options: Options) -> None:
        self._index = query.db.index_of(query.entry)
        self._budget = query.budget
        self._expander = Expander(self._index, options)
        self._progress = query.progress
        self._terms = list[_Term]()
        count = 0
        for term in self._terms_of(query.root):
            self._terms.append(term)
            if (count := count + max(len(term.spellings), 1)) > MAX_QUERY_TERMS:
                raise CommandError(f"The query has more than {MAX_QUERY_TERMS} terms for matched_terms")

    def column(self, ids: Ids) -> list[Value]:
        """Return the names of the terms that each document has, or None. Equal lists share one array."""
        rows: list[tuple[bytes, ...]] = [()] * len(ids)
        for name, postings, spellings, bits in self._terms:
            having: set[int] = set()
            for term in filter(postings.lists.__contains__, spellings):
                having.update(found := _positions(postings, term, bits, ids))
                self._budget.spend(1 + len(found) + len(ids) // ROWS_PER_UNIT)
            for position in having:
                rows[position] += (name,)
        arrays = {row: Array(row, column_size(list(row))) for row in set(rows) if row}
        self._budget.hold(8 * len(rows) + column_size(list(arrays.values())))
        return list(map(arrays.get, rows))

    def _terms_of(self, node: nodes.Node | None) -> Iterator[_Term]:
        """Yield the terms of a query, in its order. Those under a negation do not count."""
        if isinstance(node, nodes.And | nodes.Or):
            for child in node.children:
                yield from self._terms_of(child)
        elif isinstance(node, nodes.Maybe | nodes.Similar):
            yield from self._terms_of(node.child if isinstance(node, nodes.Maybe) else node.filter)
        elif isinstance(node, nodes.Word | nodes.Phrase | nodes.Pattern):
            yield from self._words_of(node)
        elif isinstance(node, nodes.Tags) and (tags := self._index.tags.get(node.field)) is not None:
            for value in node.values:
                for tag in self._spelled_out(value, tags.postings, tags.keeps_case):
                    yield _Term(tag, tags.postings, [tag], 0)

    def _words_of(self, node: nodes.Word | nodes.Phrase | nodes.Pattern) -> list[_Term]:
        """Return the terms of a text node: its words with their expansions, and its groups of synonyms."""
        expander = self._expander
        postings = self._index.text.postings
        fields = expander.fields(node.fields)
        if not (bits := sum({field.bit for field in fields})):
            return []
        if isinstance(node, nodes.Pattern):
            words = self._spelled_out(node, postings, False)
        else:
            words = node.words if isinstance(node, nodes.Phrase) else expander.terms(node, fields)
        terms = [_Term(term_name(word), postings, [word], bits) for word in words]
        groups = expander.groups(node) if isinstance(node, nodes.Word) else ()
        terms[1:1] = [_Term(b"~" + group, postings, expander.members(group), bits) for group in groups]
        self._budget.check()
        return terms

    def _spelled_out(self, value: bytes | nodes.Pattern, postings: Postings, keeps_case: bool) -> list[bytes]:
        """Return the terms that a tag or a pattern stands for. The search ends beyond `MAX_QUERY_TERMS`."""
        if isinstance(value, bytes):
            return [value if keeps_case else lowered(value)]
        found: list[bytes] = []
        min_affix, max_terms = self._progress.pattern_limits()
        for terms in matching_terms(value, keeps_case, postings.terms, min_affix):
            self._budget.check()
            found += terms
            if len(found) > MAX_QUERY_TERMS:
                break
        return found[:max_terms]


def _positions(postings: Postings, term: bytes, bits: int, ids: Ids) -> list[int]:
    """Return the positions in `ids` of the documents that have a term, in a field of `bits` unless 0."""
    entries = postings.entries_at(term, ids)
    has_term = entries >> postings.shift == ids
    positions: list[int] = (has_term & (entries & bits != 0) if bits else has_term).nonzero()[0].tolist()
    return positions
