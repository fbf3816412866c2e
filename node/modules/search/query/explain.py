"""Prints the tree of a query in the form of FT.EXPLAIN."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.modules.search.index.tokens import SOUND_MARK, STEM_MARK, lowered
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.expansion import Expander

_MARKS = bytes.maketrans(STEM_MARK + SOUND_MARK, b"+<")
_PATTERNS = {
    "PREFIX": b"PREFIX{%s*}",
    "SUFFIX": b"SUFFIX{*%s}",
    "INFIX": b"INFIX{*%s*}",
    "WILDCARD": b"WILDCARD{%s}",
    "FUZZY": b"FUZZY{%s}",
}


def explain(node: nodes.Node | None, expander: Expander) -> list[bytes]:
    """Return the lines."""
    if node is None:
        return [b"<empty>"]
    lines = _lines(node, expander)
    attributes = [b"$weight: %g;" % node.weight] if node.weight != 1 else []
    if node.slop is not None:
        attributes.append(b"$slop: %d;" % node.slop)
    if node.in_order is not None:
        attributes.append(b"$inorder: %s;" % (b"true" if node.in_order else b"false"))
    if attributes:
        lines[-1] += b" => { %s }" % b" ".join(attributes)
    return lines


def _lines(node: nodes.Node, expander: Expander) -> list[bytes]:
    match node:
        case nodes.And(children) | nodes.Or(children):
            head = b"INTERSECT {" if isinstance(node, nodes.And) else b"UNION {"
            return _block(head, (line for child in children for line in explain(child, expander)))
        case nodes.Not(child):
            return _block(b"NOT{", explain(child, expander))
        case nodes.Maybe(child):
            return _block(b"OPTIONAL{", explain(child, expander))
        case nodes.Word(text, fields):
            terms = [b"~" + group for group in expander.groups(node)]
            terms += [term.translate(_MARKS) for term in expander.terms(node, expander.fields(fields))[1:]]
            lines = [_scope(fields) + term for term in (text, *(term + b"(expanded)" for term in terms))]
            return _block(_scope(fields) + b"UNION {", lines) if terms else lines
        case nodes.Phrase(words, fields):
            return _block(_scope(fields) + b"EXACT {", (_scope(fields) + word for word in words))
        case nodes.Pattern(kind, text, fields):
            return [_scope(fields) + _PATTERNS[kind] % lowered(text)]
        case nodes.Tags(field, values):
            tags = (value if isinstance(value, bytes) else _lines(value, expander)[0] for value in values)
            return _block(b"TAG:@%s {" % field, tags)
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
            return _similar(node, expander)
    return [b"<WILDCARD>"]


def _similar(node: nodes.Similar, expander: Expander) -> list[bytes]:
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
    return [*_block(b"VECTOR {", explain(node.filter, expander))[:-1], b"} => {%s}" % text]


def _block(head: bytes, lines: Iterable[bytes]) -> list[bytes]:
    return [head, *(b"  " + line for line in lines), b"}"]


def _scope(fields: nodes.Fields) -> bytes:
    return b"" if fields is None else b"@%s:" % b"|".join(fields)
