"""Prints the tree of a query in the form of FT.EXPLAIN."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain, groupby

from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.expansion import Expander, term_name
from shoal.node.modules.search.query.scanner import DOLLAR, QUOTES
from shoal.node.modules.search.words import to_number

_PATTERNS = {
    "PREFIX": b"PREFIX{%s*}",
    "SUFFIX": b"SUFFIX{*%s}",
    "INFIX": b"INFIX{*%s*}",
    "WILDCARD": b"WILDCARD{%s}",
    "FUZZY": b"FUZZY{%s}",
}


class Explainer:
    """Prints the nodes of a query, with the terms to which its words expand in one index."""

    def __init__(self, index: SearchIndex, options: Options, dialect: int, check: Callable[[], None]) -> None:
        self._text_fields = index.text.fields
        self._expander = Expander(index, options)
        self._dialect = dialect
        self._check = check

    def lines(self, node: nodes.Node | None, scope: nodes.Fields = None) -> list[bytes]:
        """Return the lines for a node and its attributes. `scope` has the fields that an ancestor names."""
        if node is None:
            return [b"<empty>"]
        self._check()
        lines = self._bare_lines(node, scope if node.scope is None else node.scope)
        if attributes := _attributes(node):
            is_term = len(lines) == 1 and isinstance(node, nodes.Word | nodes.Phrase)
            lines[-1] += (b" => {%s}" if is_term else b" => { %s }") % attributes
        return lines

    def _bare_lines(self, node: nodes.Node, scope: nodes.Fields) -> list[bytes]:
        """Return the lines for a node and its children, without its own attributes."""
        prefix = self._prefix(scope)
        match node:
            case nodes.And() | nodes.Or():
                head = b"INTERSECT {" if isinstance(node, nodes.And) else b"UNION {"
                return _block(
                    prefix + head, (line for each in _operands(node) for line in self.lines(each, scope))
                )
            case nodes.Not(child):
                return _block(prefix + b"NOT{", self.lines(child, scope))
            case nodes.Maybe(child):
                return _block(prefix + b"OPTIONAL{", self.lines(child, scope))
            case nodes.Word():
                return self._word(node, prefix)
            case nodes.Phrase([word]) if self._dialect == 1 or not word:
                return [prefix + (word or b'""')]
            case nodes.Phrase(words):
                return _block(prefix + b"EXACT {", (prefix + word for word in words))
            case nodes.Pattern(kind, text):
                return [prefix + _PATTERNS[kind] % (text if kind == "WILDCARD" else lowered(text))]
            case nodes.Tags(field, values, tokens):
                typed = [list(run) for is_bar, run in groupby(tokens, b"|".__eq__) if not is_bar]
                return _block(b"TAG:@%s {" % field, chain.from_iterable(map(_tag, values, typed)))
            case nodes.Range(field, low, high, excludes_low, excludes_high):
                above, below = (b"<" if excludes else b"<=" for excludes in (excludes_low, excludes_high))
                return [b"NUMERIC {%f %s @%s %s %f}" % (low, above, field, below, high)]
            case nodes.Circle(field, center, radius, unit):
                return [b"GEO %s:{%f,%f --> %f %s}" % (field, *center, radius, unit)]
            case nodes.Region(_, relation, shape):
                return [b"GEOSHAPE{%d %s}" % (nodes.RELATIONS.index(relation) + 1, shape)]
            case nodes.Missing(field):
                return [b"ISMISSING{%s}" % field]
            case nodes.Similar():
                return self._similar(node)
        return [b"<WILDCARD>"]

    def _prefix(self, scope: nodes.Fields) -> bytes:
        """Return the `@a|b:` that precedes a node which is limited to some TEXT fields."""
        if scope is None:
            return b""
        return b"@%s:" % (b"|".join(filter(set(scope).__contains__, self._text_fields)) or b"NULL")

    def _word(self, node: nodes.Word, prefix: bytes) -> list[bytes]:
        """Return the line for a word, or a union of it and its synonym groups, sound and stems."""
        expander = self._expander
        terms = [b"~" + group for group in expander.groups(node)]
        if self._dialect == 1 or to_number(node.text) is None:
            terms += [term_name(term) for term in expander.terms(node, expander.fields(node.fields))[1:]]
        lines = [prefix + (node.text or b'""'), *(prefix + term + b"(expanded)" for term in terms)]
        return _block(prefix + b"UNION {", lines) if terms else lines

    def _similar(self, node: nodes.Similar) -> list[bytes]:
        """Return the lines for a KNN or VECTOR_RANGE clause, around those of its filter."""
        if node.count is None:
            text = b"Vectors that are within %g distance radius from" % node.radius
        else:
            text = b"K=%d nearest vectors to" % node.count
        text += b" `$%s` in vector index associated with field @%s" % (node.parameter, node.field)
        text += b"".join(
            b", %s = %s" % (node.spellings.get(name, name), value) for name, value in node.settings.items()
        )
        if node.alias is not None:
            text += b", yields distance as `%s`" % node.alias
        if node.filter is None:
            return [b"VECTOR {%s}" % text]
        return [*_block(b"VECTOR {", self.lines(node.filter))[:-1], b"} => {%s}" % text]


def _attributes(node: nodes.Node) -> bytes:
    """Print a node's `$weight`, `$slop` and `$inorder`, unless they are the defaults."""
    attributes = [b"$weight: %g;" % node.weight] if node.weight != 1 else []
    if node.slop is not None:
        attributes.append(b"$slop: %d;" % node.slop)
    if node.slop is not None or node.in_order:
        attributes.append(b"$inorder: %s;" % (b"true" if node.in_order else b"false"))
    return b" ".join(attributes)


def _operands(node: nodes.And | nodes.Or) -> list[nodes.Node]:
    """Return the children to print, with those of a first child of the same kind in its place.

    Redis shows `(a b) c` as `a b c`, but keeps `a (b c)`.
    """
    first, *others = node.children
    if isinstance(first, type(node)) and first.scope is None and not _attributes(first):
        return _operands(first) + others
    return node.children


def _tag(value: bytes | nodes.Pattern, tokens: list[bytes]) -> list[bytes]:
    """Return the lines for one alternative in braces. As in Redis, a tag is shown with its escapes."""
    if isinstance(value, nodes.Pattern):
        return [_PATTERNS[value.kind] % value.text]
    if len(tokens) > 1:
        return _block(b"INTERSECT {", map(lowered, tokens))
    (token,) = tokens
    return [(value if token[0] == DOLLAR else token[1:-1] if token[0] in QUOTES else token) or b'""']


def _block(head: bytes, lines: Iterable[bytes]) -> list[bytes]:
    return [head, *(b"  " + line for line in lines), b"}"]
