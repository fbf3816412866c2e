"""Prints the tree of a query in the form of FT.EXPLAIN."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.modules.search.index.tokens import STEM_MARK, lowered
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.planner import expansions
from shoal.node.modules.search.words import to_number

_PATTERNS = {
    "PREFIX": b"PREFIX{%s*}",
    "SUFFIX": b"SUFFIX{*%s}",
    "INFIX": b"INFIX{*%s*}",
    "WILDCARD": b"WILDCARD{%s}",
    "FUZZY": b"FUZZY{%s}",
}


def explain(node: nodes.Node | None, language: bytes | None) -> list[bytes]:
    """Return the lines. With a language, words are shown with their stems."""
    if node is None:
        return [b"<empty>"]
    lines = _lines(node, language)
    attributes = [b"$weight: %g;" % node.weight] if node.weight != 1 else []
    if node.slop is not None:
        attributes.append(b"$slop: %d;" % node.slop)
    if node.in_order is not None:
        attributes.append(b"$inorder: %s;" % (b"true" if node.in_order else b"false"))
    if attributes:
        lines[-1] += b" => { %s }" % b" ".join(attributes)
    return lines


def _lines(node: nodes.Node, language: bytes | None) -> list[bytes]:
    match node:
        case nodes.And(children) | nodes.Or(children):
            head = b"INTERSECT {" if isinstance(node, nodes.And) else b"UNION {"
            return _block(head, (line for child in children for line in explain(child, language)))
        case nodes.Not(child):
            return _block(b"NOT{", explain(child, language))
        case nodes.Maybe(child):
            return _block(b"OPTIONAL{", explain(child, language))
        case nodes.Word(text, fields):
            if language is None or to_number(text) is not None:
                return [_scope(fields) + text]
            stems = [term.replace(STEM_MARK, b"+") + b"(expanded)" for term in expansions(text, language)[1:]]
            return _block(_scope(fields) + b"UNION {", (_scope(fields) + term for term in (text, *stems)))
        case nodes.Phrase(words, fields):
            return _block(_scope(fields) + b"EXACT {", (_scope(fields) + word for word in words))
        case nodes.Pattern(kind, text, fields):
            return [_scope(fields) + _PATTERNS[kind] % lowered(text)]
        case nodes.Tags(field, values):
            tags = (value if isinstance(value, bytes) else _lines(value, None)[0] for value in values)
            return _block(b"TAG:@%s {" % field, tags)
        case nodes.Range(field, low, high, excludes_low, excludes_high):
            above, below = (b"<" if excludes else b"<=" for excludes in (excludes_low, excludes_high))
            return [b"NUMERIC {%f %s @%s %s %f}" % (low, above, field, below, high)]
        case nodes.Circle(field, center, radius, unit):
            return [b"GEO %s:{%f,%f --> %f %s}" % (field, *center, radius, unit)]
        case nodes.Missing(field):
            return [b"ISMISSING{%s}" % field]
        case nodes.Similar():
            return _similar(node, language)
    return [b"<WILDCARD>"]


def _similar(node: nodes.Similar, language: bytes | None) -> list[bytes]:
    if node.count is None:
        text = b"Vectors that are within %g distance radius from" % node.radius
    else:
        text = b"K=%d nearest vectors to" % node.count
    text += b" `$%s` in vector index associated with field @%s" % (node.parameter, node.field)
    text += b"".join(b", %s = %s" % (name.upper(), value) for name, value in node.settings.items())
    if node.alias is not None:
        text += b", yields distance as `%s`" % node.alias
    if node.filter is None:
        return [b"VECTOR {%s}" % text]
    return [*_block(b"VECTOR {", explain(node.filter, language))[:-1], b"} => {%s}" % text]


def _block(head: bytes, lines: Iterable[bytes]) -> list[bytes]:
    return [head, *(b"  " + line for line in lines), b"}"]


def _scope(fields: nodes.Fields) -> bytes:
    return b"" if fields is None else b"@%s:" % b"|".join(fields)
