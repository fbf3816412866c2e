"""FT.SPELLCHECK. Each shard counts its documents with similar words. The merge adds the dictionaries.

`postings` has the indexed terms. It includes stems and phonetic codes, which `is_word` rejects. A dictionary
has its case-folded `terms` in order, and in `spellings` the words that were added for each.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from functools import partial
from typing import Any

from sortedcontainers import SortedList

from shoal.node.modules.search.cluster.queries import ask_shards
from shoal.node.modules.search.extras import require_library
from shoal.node.modules.search.index.loops import suggestion_loops as loops
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.index.tokens import is_word, lowered
from shoal.node.modules.search.matching import QueryRequest
from shoal.node.modules.search.options import Options, Readers
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.patterns import matching_terms
from shoal.node.modules.search.query.planner import Planner
from shoal.node.modules.search.query.scoring import Scorer
from shoal.node.modules.search.schema.catalog import named_entry
from shoal.node.modules.search.spelling.dictionaries import Dictionaries, Dictionary
from shoal.node.modules.search.visibility import Visibility
from shoal.node.modules.search.words import Words, shown, to_count
from shoal.plugin import Answers, Call, CommandError, Reply

MAX_DISTANCE = 4
MAX_LETTERS = 100

_IN_INDEX = "term exists in index"


class SpellingOptions(Options):
    distance = 1
    shows_counts = False

    def __init__(self, words: Words) -> None:
        """Parse the options of FT.SPELLCHECK. As in Redis, unknown words are skipped."""
        super().__init__(is_verbatim=True)
        self.dictionaries: dict[bytes, dict[bytes, None]] = {b"INCLUDE": {}, b"EXCLUDE": {}}
        """The names of the dictionaries for each use, as ordered sets."""
        while keyword := words.keyword():
            self.shows_counts |= keyword == b"FULLSCOREINFO"
            if reader := _READERS.get(keyword):
                reader(self, words)

    def read_distance(self, words: Words) -> None:
        """Read the greatest Levenshtein distance of a correction."""
        if not words:
            raise CommandError("DISTANCE arg is given but no DISTANCE comes after")
        self.distance = to_count(words.take("DISTANCE")) or 0
        if not 1 <= self.distance <= MAX_DISTANCE:
            raise CommandError(
                f"bad distance given, distance must be a natural number between 1 to {MAX_DISTANCE}"
            )

    def read_terms(self, words: Words) -> None:
        """Read `INCLUDE name` or `EXCLUDE name` after TERMS."""
        if len(words) < 2:
            raise CommandError("TERM arg is given but no TERM params comes after")
        if (names := self.dictionaries.get(words.keyword())) is None:
            raise CommandError("bad format, exlude/include operation was not given")
        names[words.take("TERMS")] = None


_READERS: Readers = {
    b"DISTANCE": SpellingOptions.read_distance,
    b"TERMS": SpellingOptions.read_terms,
    b"DIALECT": Options.read_dialect,
    b"PARAMS": Options.read_parameters,
    b"TIMEOUT": Options.read_timeout,
}


def ft_spellcheck(call: Call, name: bytes, query: bytes, *words: bytes) -> Reply:
    """Return corrections for each word of a query that no document has, from all shards."""
    named_entry(call, name)
    request = SpellCheck(call, name, query, SpellingOptions(Words(words)))
    # Each shard must find the same words in the query, whatever its default is.
    command = b"FT.SPELLCHECK", query, *words, b"DIALECT", b"%d" % request.dialect
    part = partial(request.part, call)
    merge = partial(request.merge, call)
    return ask_shards(call, request.entry, command, part, merge, request.options)


def _words_in(node: nodes.Node | None) -> Iterator[nodes.Word]:
    """Yield each word of a query, also those in phrases and tags. Patterns have none."""
    if isinstance(node, nodes.Word):
        yield node
    elif isinstance(node, nodes.Phrase):
        yield from (nodes.Word(word, node.fields) for word in node.words)
    elif isinstance(node, nodes.Tags):
        yield from (nodes.Word(lowered(tag), None) for tag in node.values if isinstance(tag, bytes))
    elif isinstance(node, nodes.And | nodes.Or):
        for child in node.children:
            yield from _words_in(child)
    elif isinstance(node, nodes.Not | nodes.Maybe):
        yield from _words_in(node.child)
    elif isinstance(node, nodes.Similar):
        yield from _words_in(node.filter)


class SpellCheck(QueryRequest):
    """One FT.SPELLCHECK. Each shard runs `part`, and the node that was asked runs `merge`."""

    def __init__(self, call: Call, name: bytes, query: bytes, options: SpellingOptions) -> None:
        super().__init__(call, name, query, options)
        require_library(self.definition.language)
        self.options = options
        self._words = [word for word in _words_in(self.root) if word.text]

    def _similar(self, word: bytes, terms: SortedList[bytes], present: Container[bytes]) -> list[bytes]:
        """Return the terms within DISTANCE edits of a word. `present` has the same terms, for lookups."""
        self.check()
        if loops.letter_count(word) > MAX_LETTERS:
            return []
        if self.options.distance == 1:
            edited = loops.one_edit_away(word, lambda lowest: next(terms.irange(lowest), b""), False)
            return [term for term in edited if term in present]
        found = []
        pattern = nodes.Pattern("FUZZY", word, None, self.options.distance)
        for batch in matching_terms(pattern, keeps_case=True, terms=terms):
            self.check()
            found += batch
        return found

    # --- on each shard -----------------------------------------------------------------------------

    def part(self, call: Call) -> list[Any]:
        """Return the number of documents, and for each word its candidates, or None if a document has it."""
        index = call.db.index_of(self.entry)
        index.uses[self.dialect] += 1
        visibility = Visibility(call, call.db, index, self.budget)
        limits = visibility if visibility.hides_some else None
        total = int(limits.accept(index.all_ids()).sum()) if limits else len(index.ids)
        return [total, [self._candidates(index, limits, word) for word in self._words]]

    def _candidates(
        self, index: SearchIndex, limits: Visibility | None, word: nodes.Word
    ) -> list[Any] | None:
        """Return each similar word, its number of documents, and how many have it in the wanted fields.

        Returns None if some document has the word itself. With `limits`, only visible documents count.
        """
        postings = index.text.postings

        def count(term: bytes, fields: nodes.Fields = None) -> int:
            """Count the visible documents that have a term in these fields. None stands for all fields."""
            if term not in postings.lists or (
                limits is None and fields is None and not index.expiries.counts
            ):
                return postings.count(term)
            self.check()
            planner = Planner(index, self.options, Scorer(index), self.progress)
            ids = planner.plan(nodes.Word(term, fields)).find()[0]
            return int(limits.accept(ids).sum()) if limits else len(ids)

        if count(word.text):
            return None
        return [
            [term, total, total if word.fields is None else count(term, word.fields)]
            for term in self._similar(word.text, postings.terms, postings.lists)
            if is_word(term) and (total := count(term))
        ]

    # --- on the node that was asked ----------------------------------------------------------------

    def merge(self, call: Call, parts: Answers) -> Reply:
        """Build the reply from the shards' candidates and the dictionaries.

        A word needs no correction if some shard has it, or an EXCLUDE dictionary does. The score of a
        correction is the share of the documents that have it, or with FULLSCOREINFO their number.
        """
        self.limit_time(call, self.timeout_ms * 1_000_000)
        included = self._dictionaries(call, b"INCLUDE")
        excluded = self._dictionaries(call, b"EXCLUDE")
        total = sum([part[0] for part in parts])
        shows_counts = self.options.shows_counts
        divisor = 1 if shows_counts else max(total, 1)
        results = list[tuple[bytes, Reply]]()
        for word, *found in zip(self._words, *[part[1] for part in parts], strict=True):
            self.budget.spend(len(excluded))
            term = loops.folded(word.text)
            if None in found:
                known = CommandError(_IN_INDEX) if call.protocol == 3 else _IN_INDEX.encode()
                results += [(word.text, known)] * shows_counts
            elif not any(term in each.spellings for each in excluded):
                rows: list[Reply] = [
                    {text: count / divisor} if call.protocol == 3 else [count / divisor, text]
                    for text, count in self._corrections(term, found, included)
                ]
                results.append((word.text, rows))
        if call.protocol == 3:
            return {**({b"total_docs": total} if shows_counts else {}), b"results": dict(results)}
        return [*[total] * shows_counts, *([b"TERM", *result] for result in results)]

    def _dictionaries(self, call: Call, use: bytes) -> list[Dictionary]:
        """Return the dictionaries that the query names for INCLUDE or EXCLUDE."""
        try:
            return [call.module_data(Dictionaries).by_name[name] for name in self.options.dictionaries[use]]
        except KeyError as error:
            raise CommandError(f"Dict does not exist: {shown(error.args[0])}") from None

    def _corrections(
        self, word: bytes, found: Sequence[list[Any]], included: list[Dictionary]
    ) -> list[tuple[bytes, int]]:
        """Return a word's corrections with their numbers of documents, the most frequent first.

        They are the shards' candidates that occur in the wanted fields, and the similar words of the
        `included` dictionaries, which count 0.
        """
        counts = Counter[bytes]()
        wanted = set[bytes]()
        for candidates in found:
            for term, count, in_fields in candidates:
                counts[term] += count
                if in_fields:
                    wanted.add(term)
        for dictionary in included:
            for term in self._similar(word, dictionary.terms, dictionary.spellings):
                if term not in counts:  # one spelling of a word is enough
                    counts[term] = 0
                    wanted.add(min(dictionary.spellings[term]))
        return [(text, counts[text]) for text in sorted(sorted(wanted), key=counts.__getitem__, reverse=True)]
