"""Parses a query. The dialects differ in how their operators bind.

    Query              Dialect 1            Dialect 2 and later
    a b | c d          (a b) | (c d)        (a b) | (c d)
    (a) (b) | (c)      a (b | c)            (a b) | c
    -a b               -(a b)               (-a) b
    @f:a b | c         @f:((a b) | c)       ((@f:a) b) | c
    @f:a 1 b* c        @f:(a 1 b* c)        (@f:(a 1 b*)) c

So in dialect 2, a number, a parameter or a pattern *clings* to the operand of `@f:`, `-` or `~` before it.

A method returns None for a part that has only stop words. Such a part is left out.
"""

from __future__ import annotations

import math
import re
from collections.abc import Container, Mapping, Sequence
from functools import lru_cache
from itertools import islice

from shoal.node.modules.search.index import chinese
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.index.places import METERS, is_on_earth
from shoal.node.modules.search.index.tokens import lowered, split_words, unescaped
from shoal.node.modules.search.query.filters import plain_filter
from shoal.node.modules.search.query.nodes import (
    RELATIONS,
    SVS_SETTINGS,
    And,
    Circle,
    Everything,
    Fields,
    Maybe,
    Missing,
    Node,
    Not,
    Or,
    Pattern,
    Phrase,
    Query,
    Range,
    Region,
    Similar,
    Tags,
    Word,
    changed,
)
from shoal.node.modules.search.query.scanner import (
    AT,
    COMPARISONS,
    DOLLAR,
    END,
    MAX_QUERY_BYTES,
    MAX_TOKENS,
    Scanner,
    not_a_number,
)
from shoal.node.modules.search.words import shown, to_count, to_number
from shoal.plugin import CommandError

MAX_DEPTH = 128

_ONLY_WORDS = re.compile(rb"[\w\x80-\xff ]*")
_MAX_CACHED_BYTES = 256
_MAX_CACHED_PARAMETERS = 16
_MAX_CACHED_PARAMETER_BYTES = 64
_CLOSERS = frozenset((END, b")", b"|"))
_VECTOR_SETTINGS = (b"ef_runtime", b"epsilon", b"hybrid_policy", b"batch_size", *SVS_SETTINGS)


def parse_query(
    text: bytes, dialect: int, parameters: Mapping[bytes, bytes], stop_words: frozenset[bytes]
) -> Query:
    """Parse a query, by the cheapest way that suits it.

    A short query without parameters is either plain words, which need no parser, or is cached by its text. A
    short one with parameters is cached without its vector, which is put in afterwards. Several requests may
    share the result, so only a KNN node may be changed.
    """
    if len(text) <= _MAX_CACHED_BYTES:
        if DOLLAR not in text:
            if AT in text or not _ONLY_WORDS.fullmatch(text):
                return _usual_query(text, dialect, stop_words)
            # As from a search box, so it seldom repeats.
            words = [Word(word, None) for word in map(lowered, text.split()) if word not in stop_words]
            return Query(_combined(And, words), [])
        if dialect > 1 and len(parameters) <= _MAX_CACHED_PARAMETERS:
            short = word_loops.short_pairs(parameters, _MAX_CACHED_PARAMETER_BYTES)
            query = _without_vector(text, dialect, short, stop_words)
            if query is not None and not query.similar:
                return query
            if (
                query is not None
                and 0 < len(blob := parameters.get(query.similar[0].parameter, b"")) <= MAX_QUERY_BYTES
            ):
                return query.with_blob(blob)
    return _Parser(text, dialect, parameters, stop_words).query()


@lru_cache(256)
def _usual_query(text: bytes, dialect: int, stop_words: frozenset[bytes]) -> Query:
    """Parse a short query that has no parameters. The result is cached."""
    root = plain_filter(text, {})
    return Query(root, []) if root else _Parser(text, dialect, {}, stop_words).query()


@lru_cache(256)
def _without_vector(
    text: bytes, dialect: int, parameters: tuple[tuple[bytes, bytes], ...], stop_words: frozenset[bytes]
) -> Query | None:
    """Parse a query with its short parameters, but with an empty blob in its vector search.

    The result is cached, because an application sends the same query with many vectors. If the filter of KNN
    is a plain one, the KNN clause is cached by itself, so that it also serves other filters.

    Returns None if the query is wrong, needs further parameters, or cannot take its vector later.
    """
    head, arrow, tail = text.partition(b"=>[")
    if root := plain_filter(head, dict(parameters), is_operand=bool(arrow)):
        if not arrow:
            return Query(root, [])
        used = tuple([each for each in parameters if b"$" + each[0] in tail])
        if unfiltered := _without_vector(b"*=>[" + tail, dialect, used, stop_words):
            node = changed(unfiltered.similar[0], filter=root)
            return Query(node, [node])
    try:
        query = _VectorlessParser(text, dialect, dict(parameters), stop_words).query()
    except CommandError:
        return None
    return query if not query.similar or query.can_take_blob() else None


def circle(field: bytes, longitude: float, latitude: float, radius: float, unit: bytes) -> Circle:
    """Check the arguments of a radius query, and return its node."""
    if unit.lower() not in METERS:
        raise CommandError("Invalid GeoFilter unit")
    if not is_on_earth(longitude, latitude):
        raise CommandError("Invalid GeoFilter lat/lon")
    if radius <= 0:
        raise CommandError("Invalid GeoFilter radius")
    return Circle(field, (longitude, latitude), radius, unit.lower())


class _Parser(Scanner):
    """A recursive-descent parser. The methods whose names end in `_1` are for dialect 1.

    Their argument `fields` has the TEXT fields that an enclosing `@field:` names, or None for all.
    """

    def __init__(
        self, text: bytes, dialect: int, parameters: Mapping[bytes, bytes], stop_words: Container[bytes]
    ) -> None:
        super().__init__(text, dialect, parameters)
        self._stop_words = stop_words
        self._similar: list[Similar] = []
        self._depth = 0

    def query(self) -> Query:
        """Parse the whole query, with any KNN clause at its end."""
        root: Node | None = None
        if self._skip_star():
            root = self._nearest(None) if self._is_at_nearest() else Everything()
        elif self.token is not END and self.dialect == 1:
            root = self._sequence_1(None, ())
        elif self.token is not END:
            root = self._unit(None)
            root = self._nearest(root) if self._is_at_nearest() else self._union(root, None)
        if self.token is not END:
            raise self.error()
        return Query(root, self._similar)

    def _skip_star(self) -> bool:
        """Move past a `*` if one is next, and return whether it was.

        A star is the whole query or the whole filter of KNN. Dialect 2 allows parentheses around it.
        """
        opened = 0
        while self.dialect > 1 and self.ahead(opened) == b"(":
            opened += 1
        if self.ahead(opened) != b"*":
            return False
        for symbol in (*[b"("] * opened, b"*", *[b")"] * opened):
            self.expect(symbol)
        return True

    # --- operators ---------------------------------------------------------------------------------

    def _union(self, first: Node | None, fields: Fields) -> Node | None:
        """Parse the rest of an expression of dialect 2, whose first unit has been read.

        It is a union of alternatives, each of which is an intersection of units.
        """
        alternatives = []
        units = [first]
        while True:
            while self.token not in _CLOSERS:
                units.append(self._unit(fields))
            alternatives.append(_combined(And, units))
            if not self.skip(b"|"):
                return _combined(Or, alternatives)
            units = [self._unit(fields)]

    def _sequence_1(self, fields: Fields, enders: tuple[bytes, ...]) -> Node | None:
        """Parse an intersection of unions, up to a closer or a token that begins with one of the `enders`."""
        units = [self._union_1(fields)]
        while self.token not in _CLOSERS and self.token[:1] not in enders:
            units.append(self._union_1(fields))
        return _combined(And, units)

    def _union_1(self, fields: Fields) -> Node | None:
        """Parse units with `|` between them."""
        alternatives = [self._unit(fields)]
        while self.skip(b"|"):
            alternatives.append(self._unit(fields))
        return _combined(Or, alternatives)

    def _operand(self, fields: Fields, *, of_field: bool = False) -> Node | None:
        """Parse what a prefix covers in dialect 2. Attributes after its first unit end a field's reach."""
        units = [self._unit(fields)]
        if not (of_field and self.ahead(-1) == b"}"):
            while self.is_at_clinging():
                units.append(self._unit(fields))
        return _combined(And, units)

    def _unit(self, fields: Fields) -> Node | None:
        """Parse an operand with its prefixes and attributes."""
        self._depth += 1
        if self._depth > MAX_DEPTH:
            reason = self.error() if self.dialect == 1 else "Parser stack overflow"
            raise CommandError(f"The query is nested deeper than {MAX_DEPTH} levels. {reason}.")
        token = self.token
        if token[0] == AT:
            node = self._field_query(fields)
        elif self.skip(b"("):
            if self.dialect == 1:
                node = self._sequence_1(fields, ())
            else:
                node = self._union(self._unit(fields), fields)
            self.expect(b")")
        elif token == b"-" or token == b"~":
            self.take()
            # In dialect 1, the prefix covers all that follows, up to a closer or one of these.
            enders = (b"-", b"~", b'"') if token == b"-" else (b"~",)
            child = self._sequence_1(fields, enders) if self.dialect == 1 else self._operand(fields)
            node = child and (Not(child) if token == b"-" else Maybe(child))
        else:
            node = self._text(fields)
        while self.token == b"=>" and self.ahead(1) == b"{":
            self._attributes(node)
        self._depth -= 1
        return node

    # --- text --------------------------------------------------------------------------------------

    def _text(self, fields: Fields) -> Node | None:
        """Parse a word, a fuzzy word, a phrase, a pattern or `ismissing`. Dialect 1 takes a run of words."""
        if self.is_at_word():
            if self.dialect == 1:
                words = []
                while self.is_at_word():
                    words.append(self._word(fields))
                return _combined(And, words)
            if self.ahead(1) == b"(" and self.token.lower() == b"ismissing":
                return self._missing()
            return self._word(fields)
        if self.token == b"%":
            return self._fuzzy(fields)
        if (text := self.quoted()) is not None:
            words_in_order = [word for word in self._split(text) if word not in self._stop_words]
            return Phrase(words_in_order if text else [b""], fields)
        if pattern := self.pattern(fields):
            return pattern
        raise self.error()

    def _split(self, phrase: bytes) -> list[bytes]:
        return split_words(phrase)

    def _word(self, fields: Fields) -> Node | None:
        """Parse a word. Returns None for a stop word, unless that comes from a parameter."""
        is_parameter = self.token[0] == DOLLAR
        text = lowered(self.word())
        return None if text in self._stop_words and not is_parameter else Word(text, fields)

    def _fuzzy(self, fields: Fields) -> Pattern:
        """Parse `%word%`. The number of percent signs on each side, up to three, is the edit distance."""
        distance = 0
        while distance < 3 and self.skip(b"%"):
            distance += 1
        text = self.word()
        for _ in range(distance):
            self.expect(b"%")
        return Pattern("FUZZY", text, fields, distance)

    def _missing(self) -> Missing:
        """Parse `ismissing(@field)`."""
        self.take()
        self.expect(b"(")
        field = self.field()
        self.expect(b")")
        return Missing(field)

    # --- fields ------------------------------------------------------------------------------------

    def _field_query(self, outer: Fields) -> Node | None:
        """Parse what begins with `@field`: a comparison, tags in braces, a bracket, or a text query.

        `outer` has the fields of an enclosing text query. Only dialect 1 allows that, and then searches the
        fields that both name.
        """
        if outer is not None and self.dialect > 1:
            raise self.error()
        names = [self.field()]
        if self.token in COMPARISONS:
            return self._comparison(names[0])
        while self.skip(b"|"):
            names.append(self.word())
        self.expect(b":")
        if len(names) == 1 and self.skip(b"{"):
            return self._tags(names[0])
        if len(names) == 1 and self.skip(b"["):
            node = self._bracket(names[0])
            self.expect(b"]")
            return node
        fields = tuple(name for name in names if outer is None or name in outer)
        scoped = self._union_1(fields) if self.dialect == 1 else self._operand(fields, of_field=True)
        if scoped is not None and scoped.scope is None:
            scoped.scope = fields
        return scoped

    def _tags(self, field: bytes) -> Tags:
        """Parse the alternatives after `{`. Dialect 1 also takes a missing or repeated closing brace."""
        start = self._position
        values = [self._tag()]
        while self.skip(b"|"):
            values.append(self._tag())
        node = Tags(field, values, self.taken_since(start))
        if self.dialect > 1 or self.token is not END:
            self.expect(b"}")
        while self.dialect == 1 and self.skip(b"}"):
            pass
        return node

    def _tag(self) -> bytes | Pattern:
        """Parse one tag: words, which are joined by spaces, a quoted string, or a pattern."""
        if self.is_at_word():
            words = [self.word()]
            while self.token != b"}" and self.is_at_word():
                words.append(self.word())
            return b" ".join(words)
        if self.dialect > 1 and (quoted := self.quoted()) is not None:
            return unescaped(quoted)
        if pattern := self.pattern(None):
            return pattern
        raise self.error()

    def _comparison(self, field: bytes) -> Node:
        """Parse the operator and the number of a comparison such as `@price>=5`."""
        operator = self.take()
        number = self.number()
        if operator[:1] == b"<":
            return Range(field, -math.inf, number, excludes_high=operator == b"<")
        if operator[:1] == b">":
            return Range(field, number, math.inf, excludes_low=operator == b">")
        return Range(field, number, number) if operator == b"==" else Not(Range(field, number, number))

    def _bracket(self, field: bytes) -> Node:
        """Parse what stands between `@field:[` and `]`.

        That is a relation to a shape, VECTOR_RANGE, one number, a range of two numbers, or the longitude,
        latitude, radius and unit of a circle.
        """
        keyword = self.token.upper()
        if keyword in RELATIONS and self.dialect > 1:
            self.take()
            return Region(field, keyword, self.parameter()[1])
        if keyword == b"VECTOR_RANGE" and self.dialect > 1:
            self.take()
            radius = self.number()
            self._similar.append(Similar(field, *self._vector(), radius=radius))
            return self._similar[-1]
        if self.dialect > 1 and keyword[:1].isalpha() and to_number(keyword) is None:
            raise self._unknown_operation()
        if self.dialect > 1 and self.ahead(1) == b"]":
            return Range(field, number := self.number(), number)
        is_circle = self._is_at_circle()
        excludes_low = self._skip_exclusion()
        low = self.number("" if is_circle else "Bad lower range")
        if self.token == b"]" and self.dialect > 1 and not excludes_low:
            return Range(field, low, low)
        excludes_high = self._skip_exclusion()
        high = self.number("" if is_circle else "Bad upper range")
        if self.token == b"]":
            return Range(field, low, high, excludes_low, excludes_high)
        return circle(field, low, high, self.number(), self.word())

    def _is_at_circle(self) -> bool:
        """Return whether the next four tokens can be those of a circle. This only chooses the error."""
        return {b"]", b"(", b"-"}.isdisjoint(self._tokens[self._position : self._position + 4])

    def _skip_exclusion(self) -> bool:
        """Move past the `(` that makes a bound exclusive, and return whether there is one."""
        excludes = self.skip(b"(")
        # As in Redis, dialect 1 accepts a repeated one, as in `[((1 2]`.
        while excludes and self.dialect == 1 and self.skip(b"("):
            pass
        return excludes

    def _unknown_operation(self) -> CommandError:
        """Return the syntax error for an unknown keyword after `[`.

        Redis tells from the arguments what the word should have been.
        """
        if self.ahead(2)[0] == DOLLAR:
            return self.error("Syntax error: expecting vector similarity range command")
        self.take()
        if self.token[0] == DOLLAR:
            return self.error("Syntax error: Expecting a geoshape predicate")
        if to_number(self.token) is not None:
            self.take()
        return self.error()

    # --- vectors and attributes --------------------------------------------------------------------

    def _vector(self) -> tuple[bytes, bytes]:
        """Read the parameter that has a query vector, and return its name and its value."""
        return self.parameter()

    def _is_at_nearest(self) -> bool:
        return self.token == b"=>" and self.dialect > 1

    def _nearest(self, among: Node | None) -> Similar:
        """Parse `=>[KNN k @field $vector ...]` and its attributes. `among` is the filter before the arrow."""
        self.expect(b"=>")
        self.expect(b"[")
        if self.token.upper() != b"KNN":
            raise self.error("Syntax error: Expecting Vector Similarity command")
        self.take()
        if self.token[0] != DOLLAR and to_count(self.token) is None:
            raise self.error()
        token = self.token
        text = self.word()
        field = self.field()
        parameter = self._vector()
        if (count := to_count(text)) is None:
            raise not_a_number(token, text)
        node = Similar(field, *parameter, count=count, filter=among)
        while not self.skip(b"]"):
            name = self.word()
            value = self.word()
            if name.lower() == b"as":
                node.alias = value
            else:
                _tune(node, name, value)
        if self.token == b"=>":
            self._attributes(node)
        node.alias = node.alias or b"__%s_score" % node.field
        self._similar.append(node)
        return node

    def _attributes(self, node: Node | None) -> None:
        """Parse `=>{$name: value; ...}` into the node. Without a node, they are only checked."""
        self.expect(b"=>")
        self.expect(b"{")
        while self.token[0] == DOLLAR:
            name = self.take()[1:]
            self.expect(b":")
            _set_attribute(node or Node(), name, self.word())
            if not self.skip(b";"):
                break
        self.expect(b"}")


class _VectorlessParser(_Parser):
    """Leaves the vector of a query empty, so that the tree can be cached."""

    def _vector(self) -> tuple[bytes, bytes]:
        return self.parameter_name(), b""


class ChineseParser(_Parser):
    """Cuts Chinese text, which has no spaces, into its words. A document needs them all."""

    def __init__(
        self,
        text: bytes,
        dialect: int,
        parameters: Mapping[bytes, bytes],
        stop_words: Container[bytes],
        synonyms: Container[bytes],
    ) -> None:
        super().__init__(text, dialect, parameters, stop_words)
        self._synonyms = synonyms
        self._piece_count = 0

    def _split(self, phrase: bytes) -> list[bytes]:
        """Return the words of a text. Its pieces count toward the query's `MAX_TOKENS`."""
        pieces = list(islice(chinese.pieces(phrase), MAX_TOKENS + 1))
        words = split_words(chinese.BREAK.join(pieces))
        self._piece_count += max(len(pieces), len(words))
        if self._piece_count > MAX_TOKENS:
            raise CommandError(f"The query has more than {MAX_TOKENS} tokens")
        return words

    def _word(self, fields: Fields) -> Node | None:
        """Parse a word, and return the intersection of its Chinese words.

        If the whole word has synonyms, it remains as an alternative.
        """
        is_parameter = self.token[0] == DOLLAR
        whole = super()._word(fields)
        if not isinstance(whole, Word) or not chinese.occurs_in(whole.text):
            return whole
        if (parts := self._split(whole.text)) == [whole.text]:
            return whole
        words = [Word(part, fields) for part in parts if part not in self._stop_words]
        if whole.text in self._synonyms or (is_parameter and not words):  # a parameter is never left out
            return _combined(Or, [whole, _combined(And, words)])
        return _combined(And, words)


def _combined(kind: type[And] | type[Or], nodes: Sequence[Node | None]) -> Node | None:
    """Return the intersection or union of the nodes that are not None. A single one stands for itself."""
    if len(nodes) == 1:
        return nodes[0]
    children: list[Node] = [node for node in nodes if node is not None]
    return kind(children) if len(children) > 1 else children[0] if children else None


def _tune(node: Similar, name: bytes, text: bytes) -> None:
    """Store a setting of a vector search. In KNN, SEARCH_WINDOW_SIZE is another name for EF_RUNTIME."""
    key = name.lower()
    if key == b"search_window_size" and node.count is not None:
        key = b"ef_runtime"
    node.settings[key] = text
    node.spellings[key] = name


def _set_attribute(node: Node, name: bytes, text: bytes) -> None:
    """Check one attribute of `=>{...}`, and set it on the node."""
    key = name.lower()
    number = to_number(text)
    switch = {b"true": True, b"1": True, b"false": False, b"0": False}.get(text.lower())
    if key == b"weight" and number is not None and 0 <= number < 1e30:
        node.weight = number
    elif key == b"slop" and number is not None and number.is_integer() and number >= -1:
        node.slop = int(number)
    elif key == b"inorder" and switch is not None:
        node.in_order = switch
    elif key == b"phonetic" and switch is not None:
        node.is_phonetic = switch
    elif key in (b"weight", b"slop", b"inorder", b"phonetic"):
        raise CommandError(f"Invalid value ({shown(text)}) for `{shown(name)}`")
    elif key == b"yield_distance_as" and isinstance(node, Similar):
        node.alias = text
    elif key in _VECTOR_SETTINGS and isinstance(node, Similar):
        _tune(node, name, text)
    else:
        raise CommandError(f"Invalid attribute {shown(name)}")
