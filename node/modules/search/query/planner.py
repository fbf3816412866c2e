"""Turns the tree of a query into steps on one index. A field that the index lacks matches nothing.

A `Step` (`steps.py`) can `find` the ids of all its matches, or `test` given ids, and has an `estimate`: at
most how many match. `Predicate` takes an estimate, candidates, a test and a score. `Verified` filters another
step. `add` combines the scores of alternatives, and with None only the first that matches counts. A long
query is run in several attempts, with pauses for other clients, and `progress.py` keeps their results under a
`subject`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import compress
from typing import Any

import numpy as np

from shoal.node.modules.search.extras import require_libraries, require_library
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.index.matrix import Neighbors, Vector
from shoal.node.modules.search.index.parts import Ids, Mask
from shoal.node.modules.search.index.places import METERS
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.index.text import FIELD_BITS, TextField
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.index.vectors import to_vector
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.query import combining, nodes, steps
from shoal.node.modules.search.query.expansion import Expander
from shoal.node.modules.search.query.patterns import matching_terms
from shoal.node.modules.search.query.progress import Progress
from shoal.node.modules.search.query.proximity import Proximity
from shoal.node.modules.search.query.scoring import DisMax, Scorer, Scores
from shoal.node.modules.search.query.steps import NOTHING, Add, Step
from shoal.node.modules.search.schema.definition import GEOSHAPE, VectorOptions
from shoal.node.modules.search.words import shown, to_count, to_number, unsupported
from shoal.plugin import CommandError

_MAX_TERMS_AT_ONCE = 10_000
_OF_ONE_FIELD = nodes.Tags, nodes.Range, nodes.Circle, nodes.Region, nodes.Similar
_NEEDS_INDEXEMPTY = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"


def query_vector(node: nodes.Similar, options: VectorOptions) -> Vector:
    """Check a vector search against its field, and return its vector."""
    for name, text in node.settings.items():
        _check_setting(node, options.algorithm, name, text)
    if node.radius < 0:
        reason = f"negative radius ({node.radius:g}) given in a range query"
    elif len(node.blob) != options.blob_bytes:
        size = len(node.blob)
        expected = options.blob_bytes
        reason = f"query vector blob size ({size}) does not match index's expected size ({expected})."
    elif (vector := to_vector(options, node.blob)) is None:
        reason = "query vector has an element that is not a finite number"
    else:
        return vector
    raise CommandError(f"Error parsing vector similarity query: {reason}")


def _check_setting(node: nodes.Similar, algorithm: bytes, name: bytes, text: bytes) -> None:
    """Raise an error if a setting of a vector search is wrong, or does not suit the search or the field.

    Only EF_RUNTIME has an effect. The others choose among strategies that give the same result.
    """
    is_range = node.count is None
    is_hybrid = name in (b"hybrid_policy", b"batch_size")
    if is_hybrid and node.filter is None:
        reason = "hybrid query attributes were sent for a non-hybrid query"
    elif name == b"epsilon" and algorithm == b"HNSW" and not is_range:
        reason = "range query attributes were sent for a non-range query"
    elif name in nodes.SVS_SETTINGS and algorithm == b"HNSW":
        is_valid = (
            text.lower() in (b"on", b"off", b"auto") if name == b"use_search_history" else to_count(text)
        )
        reason = "" if is_valid else "Invalid value was given"
    elif not is_hybrid and (algorithm != b"HNSW" or name != (b"epsilon" if is_range else b"ef_runtime")):
        reason = "Invalid option"
    elif name == b"hybrid_policy":
        reason = "" if text.lower() in (b"batches", b"adhoc_bf") else "invalid hybrid policy was given"
    else:
        value = to_number(text) if is_range else to_count(text)
        reason = "" if value is not None and value > 0 else "Invalid value was given"
    if reason:
        raise CommandError(f"Error parsing vector similarity parameters: {reason}")


class Planner:
    """Makes a `Step` for each node of a query. `_PLANS` names the method for each type of node."""

    def __init__(self, index: SearchIndex, options: Options, scorer: Scorer, progress: Progress) -> None:
        self._index = index
        self._options = options
        self._scorer = scorer
        self._progress = progress
        self._check = progress.check
        self._expander = Expander(index, options)
        self.distances: dict[bytes, Neighbors] = {}
        """What each VECTOR_RANGE with an alias has found."""

    def plan(self, node: nodes.Node) -> Step:
        """Return the step for a node, with its weight, and without the documents whose field has expired."""
        step: Step = _PLANS[type(node)](self, node)
        if self._index.expiries.counts and isinstance(node, _OF_ONE_FIELD):
            step = self._unless_expired(node.field, step)
        return step if node.weight == 1 else steps.Weighted(step, node.weight)

    def terms(self, node: nodes.Word | nodes.Pattern) -> list[bytes]:
        """Return the terms that a word or a pattern stands for, with synonyms."""
        return self._terms_of(node, self._expander.fields(node.fields))

    # --- expired fields ----------------------------------------------------------------------------

    def _ended(self, name: bytes, ids: Ids) -> Mask:
        return self._index.expiries.ended(name, ids, self._progress.now_ms)

    def _unless_expired(self, name: bytes, step: Step) -> Step:
        """Restrict a step to the documents in which this field has not expired."""
        if name not in self._index.expiries.counts:
            return step
        return steps.Verified(step, lambda ids: ~self._ended(name, ids))

    def _in_live(self, fields: Sequence[TextField], plan: Callable[[Sequence[TextField]], Step]) -> Step:
        """Return `plan(fields)`, corrected for fields that have expired.

        A match that has lost some of the fields must also match in the others alone.
        """
        counts = self._index.expiries.counts
        if not counts or not any(each.field.name in counts for each in fields):
            return plan(fields)

        def without(ended: Mask) -> Step:
            return NOTHING if ended.all() else plan(list(compress(fields, ~ended)))

        tests = [partial(self._ended, each.field.name) for each in fields]
        return steps.with_exceptions(plan(fields), tests, without, self._check)

    # --- operators ---------------------------------------------------------------------------------

    def _everything(self, node: nodes.Everything) -> Step:
        return steps.All(self._index, self._scorer.everything)

    def _children(self, node: nodes.And | nodes.Or) -> list[Step]:
        """Plan each child, and check the timeout between them."""
        children = []
        for child in node.children:
            self._check()
            children.append(self.plan(child))
        return children

    def _and(self, node: nodes.And) -> Step:
        """Plan an intersection. With SLOP or INORDER, the positions of its words are checked too."""
        children = self._children(node)
        step = self._with_pauses(node, children, steps.Intersection(children, self._check))
        slop = self._options.slop if node.slop is None else node.slop
        in_order = self._options.in_order if node.in_order is None else node.in_order
        return self._close_together(node, step, slop, in_order) if slop >= 0 or in_order else step

    def _or(self, node: nodes.Or) -> Step:
        children = self._children(node)
        return self._with_pauses(node, children, self._any_of(children))

    def _with_pauses(self, node: nodes.And | nodes.Or, children: list[Step], whole: Step) -> Step:
        """Return `whole`, or if it is long and the query may pause, a step that pauses between its children.

        A child is planned again if the index has changed by the time that it runs, or has fields that expire.
        """
        index = self._index
        scorer = type(self._scorer)
        progress = self._progress
        add = scorer.add if isinstance(node, nodes.Or) else None
        entries = whole.estimate if add else whole.estimate * len(children)
        if entries <= combining.MAX_ENTRIES_AT_ONCE or not progress.has_attempts:
            return whole

        def plan(child: nodes.Node, step: Step) -> Step:
            if (index.writes, len(index.ids)) == state and not index.expiries.counts:
                return step
            return Planner(index, self._options, scorer(index), progress).plan(child)

        # A removal does not count as a write, so the number of documents is compared too.
        state = (index.writes, len(index.ids))
        synonyms = index.synonyms.fingerprint
        pairs = list(zip(node.children, children, strict=True))
        if add is None:
            pairs.sort(key=lambda pair: pair[1].estimate)
        operands = [partial(plan, *pair) for pair in pairs]
        # Noted results hold only for one scorer, and until FT.SYNUPDATE changes what a word matches.
        return combining.Combination(whole, operands, add, index, progress, (id(node), id(scorer), synonyms))

    def _any_of(self, children: list[Step]) -> Step:
        """Return the union of some steps. Terms of the same postings and fields become one step."""
        children = [child for child in children if child.estimate]
        add = self._scorer.add
        if len(children) < 2:
            return children[0] if children else NOTHING
        term_steps = [child for child in children if isinstance(child, steps.Terms) and child.add is add]
        kinds = {(each.postings, each.field_bits) for each in term_steps}
        if len(term_steps) < len(children) or len(kinds) > 1:
            return steps.Union(children, add, self._check)
        terms = [term for each in term_steps for term in each.terms]
        return self._any_term(term_steps[0].postings, terms, term_steps[0].field_bits, self._scorer, add)

    def _not(self, node: nodes.Not) -> Step:
        """Plan a negation: all documents that the child does not match, with a score of 0."""
        child = self.plan(node.child)
        return steps.Predicate(
            len(self._index.ids), self._index.all_ids, lambda ids: ~child.test(ids)[0], 0.0
        )

    def _maybe(self, node: nodes.Maybe) -> Step:
        """Plan `~child`: all documents, with the child's score for those that it matches."""
        child = self.plan(node.child)

        def scores(ids: Ids) -> Scores:
            mask, found = child.test(ids)
            return steps.matching_only(found, mask)

        return steps.All(self._index, scores)

    # --- text --------------------------------------------------------------------------------------

    def _terms_of(self, node: nodes.Word | nodes.Pattern, fields: Sequence[TextField]) -> list[bytes]:
        """Return the terms that match a pattern, or else a word with its expansions and synonyms."""
        if isinstance(node, nodes.Pattern):
            return self._matching(node, self._index.text.postings)
        synonyms = [word for group in self._expander.groups(node) for word in self._members(group)]
        return self._expander.terms(node, fields) + synonyms

    def _members(self, group: bytes) -> list[bytes]:
        self._check()
        return self._expander.members(group)

    def _matching(self, node: nodes.Pattern, postings: Postings, keeps_case: bool = False) -> list[bytes]:
        """Return the terms that match a pattern, up to `search-max-prefix-expansions`. This may pause."""
        min_affix, max_terms = self._progress.pattern_limits()
        search = partial(matching_terms, node, keeps_case, min_affix=min_affix)
        return self._progress.terms(id(node), postings, search)[:max_terms]

    def _pattern(self, node: nodes.Pattern) -> Step:
        """Plan a pattern. As in Redis, a document gets the score of only one of the terms."""
        fields = self._expander.fields(node.fields)
        return self._in_fields(self._terms_of(node, fields), fields, None)

    def _word(self, node: nodes.Word) -> Step:
        """Plan a word: any of itself, its sound, its stems and its groups of synonyms."""
        fields = self._expander.fields(node.fields)
        step = self._in_fields(self._expander.terms(node, fields), fields, self._scorer.add)
        groups = self._expander.groups(node)
        return self._any_of([step, *(self.group(group, fields) for group in groups)]) if groups else step

    def group(self, group: bytes, fields: Sequence[TextField]) -> Step:
        """Plan a group of synonyms, which is scored as one term.

        Its frequency in a document is the sum of those of its words, in any field. A second step decides the
        match if only some fields count, or if some may have expired.
        """
        text = self._index.text
        in_fields = None
        if not self._scorer.counts_terms or len(fields) != len(text.fields) or self._index.expiries.counts:
            in_fields = self._any_member(group, lambda words: self._in_fields(words, fields, None))
            if not self._scorer.counts_terms:
                return in_fields
        # DISMAX's score for a term is its plain frequency.
        frequencies = self._any_member(
            group, lambda words: self._any_term(text.postings, words, 0, DisMax(self._index), np.add)
        )
        return steps.Group(frequencies, in_fields, self._scorer)

    def _any_member(self, group: bytes, plan: Callable[[list[bytes]], Step]) -> Step:
        """Return `plan` for those words of a synonym group that the index has.

        A word that was added with SKIPINITIALSCAN counts only in the documents that were written after that.
        """
        index = self._index
        words = self._members(group)
        if not words or not (late := index.late_synonyms.get(group)):
            return plan(words)
        by_serial: dict[int, list[bytes]] = {}
        for word in words:
            by_serial.setdefault(late.get(word, 0), []).append(word)

        def written_after(serial: int) -> Step:
            self._check()
            return steps.Verified(plan(by_serial[serial]), lambda ids: index.serials[ids] > serial)

        return steps.Union(list(map(written_after, by_serial)), np.add, self._check)

    def _in_fields(self, terms: list[bytes], fields: Sequence[TextField], add: Add) -> Step:
        """Return the step for any of these terms in any of these fields, as far as those have not expired."""
        require_library(self._index.definition.language)  # without it, the index has other terms
        if not fields:
            return NOTHING
        if terms == [b""] and not any(field.keeps_empty for field in fields):
            raise CommandError(_NEEDS_INDEXEMPTY)
        if not self._index.expiries.counts:
            return self._in_stored_fields(terms, add, fields)
        return self._in_live(fields, partial(self._in_stored_fields, terms, add))

    def _in_stored_fields(self, terms: list[bytes], add: Add, fields: Sequence[TextField]) -> Step:
        """Like `_in_fields`, but ignores that fields may have expired.

        An entry has only `FIELD_BITS` bits for its fields. If an index has more fields, they share the bits,
        so the matches are verified against the words of the documents.
        """
        text = self._index.text
        if len(fields) == len(text.fields):
            return self._any_term(text.postings, terms, 0, self._scorer, add)
        step = self._any_term(text.postings, terms, sum({field.bit for field in fields}), self._scorer, add)
        if len(text.fields) <= FIELD_BITS:
            return step
        proximity = Proximity(text, fields, [set(terms)], math.inf, False, self._check)
        return self._verified(step, (frozenset(terms), *fields), proximity.test)

    def _any_term(
        self, postings: Postings, terms: list[bytes], field_bits: int, scorer: Scorer, add: Add
    ) -> Step:
        """Return the step for any of these terms. Unless `field_bits` is 0, an entry needs one of those bits.

        Very many terms or entries are split into a union of halves, between which the timeout is checked.
        """
        if len(terms) > _MAX_TERMS_AT_ONCE:
            terms = list(filter(postings.lists.__contains__, terms))
        if len(terms) <= _MAX_TERMS_AT_ONCE:
            step = steps.Terms(postings, terms, field_bits, scorer, add)
            terms = step.terms
            if step.estimate <= steps.MAX_UNMERGED or len(terms) == 1:
                return step if terms else NOTHING
        self._check()
        halves = terms[: len(terms) // 2], terms[len(terms) // 2 :]
        plan = partial(self._any_term, postings, field_bits=field_bits, scorer=scorer, add=add)
        return steps.Union(list(map(plan, halves)), add, self._check)

    def _phrase(self, node: nodes.Phrase) -> Step:
        """Plan a phrase: the intersection of its words, and then a check that they are adjacent."""
        fields = self._expander.fields(node.fields)
        words = [self._in_fields([word], fields, self._scorer.add) for word in node.words]
        if len(words) < 2:
            return words[0] if words else NOTHING
        self._require_offsets()
        return self._in_live(fields, partial(self._adjacent, node, steps.Intersection(words, self._check)))

    def _adjacent(self, node: nodes.Phrase, step: Step, fields: Sequence[TextField]) -> Step:
        """Restrict a step to the documents that have the phrase's words side by side in one of the fields."""
        phrase = word_loops.joined(node.words)
        columns = [field.words for field in fields]

        def have_phrase(ids: list[int]) -> list[bool]:
            found = [word_loops.have_phrase(column, ids, phrase) for column in columns]
            return found[0] if len(found) == 1 else list(map(any, zip(*found, strict=True)))

        return self._verified(step, (id(node), *fields), have_phrase)

    def _close_together(self, node: nodes.And, step: Step, slop: int, in_order: bool) -> Step:
        """Restrict an intersection to the documents in which its words satisfy SLOP and INORDER.

        Only words have a position. An alternative of several words, a *compound*, offers its words only in
        the documents that match it as a whole. So the check is planned once for each set of compounds that
        fail.
        """
        widest = math.inf if slop < 0 else slop
        compounds = list(_compound_alternatives(node))

        def plan(failed: frozenset[int], fields: Sequence[TextField]) -> Step:
            """Add the check of positions in these fields, without the words of the `failed` compounds."""
            if len(places := self._places(node, failed)) < 2:
                return step
            self._require_offsets()
            proximity = Proximity(self._index.text, fields, places, widest, in_order, self._check)
            subject = id(node), self._index.synonyms.fingerprint, failed, *fields
            return self._verified(step, subject, proximity.test)

        def without(has_failed: Iterable[bool]) -> Step:
            """Return the step for documents in which just these compounds fail."""
            failed = frozenset(map(id, compress(compounds, has_failed)))
            return self._in_live(self._expander.fields(None), partial(plan, failed))

        def fails(compound: nodes.Node, ids: Ids) -> Mask:
            """Return for each document whether it does not match the compound."""
            return (
                ~Planner(self._index, self._options, Scorer(self._index), self._progress)
                .plan(compound)
                .test(ids)[0]
            )

        return steps.with_exceptions(
            without(()), [partial(fails, each) for each in compounds], without, self._check
        )

    def _places(self, node: nodes.Node, failed: frozenset[int]) -> list[set[bytes]]:
        """Return the terms that may stand at each of the node's positions. `failed` has ids of nodes."""
        if id(node) in failed:
            return [set()]
        if isinstance(node, nodes.Word | nodes.Pattern):
            return [set(self._terms_of(node, self._expander.fields(node.fields)))]
        if isinstance(node, nodes.Phrase):
            return [{word} for word in node.words]
        if isinstance(node, nodes.And | nodes.Or):
            places = [self._places(child, failed) for child in node.children]
            flat = [terms for each in places for terms in each]
            # A union has one position for all its terms, and none if some alternative has no words.
            return flat if isinstance(node, nodes.And) else [set().union(*flat)] if all(places) else []
        return []

    def _verified(
        self, step: Step, subject: Hashable, test: Callable[[list[int]], list[bool] | Mask]
    ) -> Step:
        """Restrict a step to the documents that pass a slow test, which runs in batches that may pause.

        `subject` identifies the test, so that a later attempt at the query finds its results.
        """

        def verify(ids: Ids) -> Mask:
            return (
                self._progress.for_documents(subject, self._index, ids, lambda some: test(some.tolist())) > 0
            )

        return steps.Verified(step, verify)

    def _require_offsets(self) -> None:
        if b"NOOFFSETS" in self._index.definition.options:
            raise unsupported(b"A search by position in an index with NOOFFSETS")

    # --- other fields ------------------------------------------------------------------------------

    def tags(self, node: nodes.Tags) -> Step:
        """Plan `@field:{a | b*}`: any of the tags, or of those that match the patterns."""
        index = self._index.tags.get(node.field)
        if index is None:
            return NOTHING
        terms = []
        patterns = []
        scorer = self._scorer
        for value in node.values:
            if isinstance(value, nodes.Pattern):
                found = self._matching(value, index.postings, index.keeps_case)
                patterns.append(self._any_term(index.postings, found, 0, scorer, None))
            elif value or b"INDEXEMPTY" in index.field.flags:
                terms.append(value if index.keeps_case else lowered(value))
            else:
                raise CommandError(_NEEDS_INDEXEMPTY)
        terms = list(dict.fromkeys(terms)) if len(terms) > 1 else terms
        step = self._any_term(index.postings, terms, 0, scorer, scorer.add)
        return self._any_of([step, *patterns]) if patterns else step

    def _range(self, node: nodes.Range) -> Step:
        """Plan a numeric range. An exclusive bound becomes the next float inside it."""
        index = self._index.numbers.get(node.field)
        low = math.nextafter(node.low, math.inf) if node.excludes_low else node.low
        high = math.nextafter(node.high, -math.inf) if node.excludes_high else node.high
        # `nextafter` cannot move beyond infinity, so `[(inf inf]` needs this test.
        if node.low == node.high and (node.excludes_low or node.excludes_high):
            return NOTHING
        # A field with NOINDEX has numbers in the index only for SORTBY.
        if index is None or low > high or b"NOINDEX" in index.field.flags:
            return NOTHING
        return steps.Between(index, low, high, self._scorer.plain)

    def _circle(self, node: nodes.Circle) -> Step:
        """Plan a radius query: the points in the circle's bounding box, tested by their exact distance."""
        index = self._index.places.get(node.field)
        if index is None:
            return NOTHING
        meters = node.radius * METERS[node.unit]
        spans = list(index.spans_around(node.center, meters))
        return steps.Predicate(
            sum(map(index.pairs.count, spans)),
            lambda: index.ids_in(spans),
            lambda ids: index.are_within(ids, node.center, meters),
            self._scorer.plain,
        )

    def _region(self, node: nodes.Region) -> Step:
        """Plan a GEOSHAPE query: the shapes whose bounds overlap the query's, tested by their exact relation.

        DISJOINT finds all documents with a shape that does not intersect it.
        """
        index = self._index.shapes.get(node.field)
        score = self._scorer.plain
        if index is None:
            if (field := self._index.definition.by_name.get(node.field)) and field.kind == GEOSHAPE:
                require_libraries(field)
            return NOTHING
        shape = index.query_shape(node.shape)
        is_disjoint = node.relation == b"DISJOINT"
        strip = index.strip_around(shape)
        near = steps.Predicate(strip.count, strip.ids, partial(index.are_near, shape), score)
        relate = partial(index.relate, b"INTERSECTS" if is_disjoint else node.relation, shape, self._check)
        step = self._verified(near, id(node), relate)
        if not is_disjoint:
            return step
        return steps.Predicate(
            len(self._index.ids),
            self._index.all_ids,
            lambda ids: index.have_shapes(ids) & ~step.test(ids)[0],
            score,
        )

    def _missing(self, node: nodes.Missing) -> Step:
        """Plan `ismissing`. A field that has expired is missing too."""
        index = self._index.missing.get(node.field)
        if index is None:
            if node.field not in self._index.definition.by_name:
                raise CommandError(f"Field not found: {shown(node.field)}")
            raise CommandError(
                f"'ismissing' requires field '{shown(node.field)}' to be defined with 'INDEXMISSING'"
            )
        if expiring := self._index.expiries.counts.get(node.field):
            return steps.Predicate(
                index.count + expiring,
                self._index.all_ids,
                lambda ids: index.is_missing[ids] | self._ended(node.field, ids),
                0.0,
            )
        return steps.Predicate(index.count, lambda: index.is_missing.nonzero()[0], index.is_missing.take, 0.0)

    def _vector_range(self, node: nodes.Similar) -> Step:
        """Run VECTOR_RANGE right away, keep its distances, and return a step with its matches."""
        index = self._index.vectors.get(node.field)
        if index is None:
            return NOTHING
        found = index.within(query_vector(node, index.options), node.radius, self._check)
        if node.alias is not None:
            self.distances[node.alias] = found
        return steps.Given(found[0], 0.0)


def _compound_alternatives(node: nodes.Node) -> Iterator[nodes.Node]:
    """Yield the outermost alternatives that need several words."""
    for child in node.children if isinstance(node, nodes.And | nodes.Or) else ():
        if isinstance(node, nodes.Or) and isinstance(child, nodes.And | nodes.Phrase):
            yield child
        else:
            yield from _compound_alternatives(child)


_PLANS: dict[type[nodes.Node], Callable[[Planner, Any], Step]] = {
    nodes.Everything: Planner._everything,
    nodes.And: Planner._and,
    nodes.Or: Planner._or,
    nodes.Not: Planner._not,
    nodes.Maybe: Planner._maybe,
    nodes.Word: Planner._word,
    nodes.Pattern: Planner._pattern,
    nodes.Phrase: Planner._phrase,
    nodes.Tags: Planner.tags,
    nodes.Range: Planner._range,
    nodes.Circle: Planner._circle,
    nodes.Region: Planner._region,
    nodes.Missing: Planner._missing,
    nodes.Similar: Planner._vector_range,
}
