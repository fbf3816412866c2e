"""VSIM and VLINKS."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from shoal.node.modules.vector_sets.arguments import (
    MAX_EFFORT,
    bounded,
    check_fits_projection,
    dimension_mismatch,
    parse_vector,
    wrong_arity,
)
from shoal.node.modules.vector_sets.filters import Filter
from shoal.node.modules.vector_sets.records import project
from shoal.node.modules.vector_sets.vector_set import VectorSet
from shoal.plugin import Call, CommandError, Reply, require_float

DEFAULT_COUNT, DEFAULT_EFFORT, FILTERED_PER_RESULT = 10, 100, 100

_FLAGS = (b"WITHSCORES", b"WITHATTRIBS", b"TRUTH", b"NOTHREAD")

Matches = list[tuple[int, float]]
"""Rows with their distances, nearest first."""


@dataclass
class _Options:
    flags: set[bytes] = field(default_factory=set)
    count: int = DEFAULT_COUNT
    epsilon: float = 2
    effort: int = DEFAULT_EFFORT
    filter: Filter | None = None
    filter_effort: int = 0


def similar(call: Call, key: bytes, *args: bytes) -> Reply:
    vectors = call.db.read_as(key, VectorSet)
    if vectors is None:
        return []
    query, rest = _parse_query(vectors, args)
    options = _parse_options(rest)
    matches = [match for match in _search(vectors, query, options) if match[1] / 2 <= options.epsilon]
    columns: list[list[Reply]] = []
    if b"WITHSCORES" in options.flags:
        columns.append([1 - distance / 2 for _, distance in matches])
    if b"WITHATTRIBS" in options.flags:
        columns.append([vectors.attributes[row] or None for row, _ in matches])
    names = [vectors.names[row] for row, _ in matches]
    if call.protocol == 2 or not columns:
        return [item for items in zip(names, *columns, strict=True) for item in items]
    values = columns[0] if len(columns) == 1 else zip(*columns, strict=True)
    return dict(zip(names, values, strict=True))


def _parse_query(vectors: VectorSet, args: Sequence[bytes]) -> tuple[bytes, Sequence[bytes]]:
    if args[0].upper() == b"ELE":
        if args[1] not in vectors.rows:
            raise CommandError("ERR element not found in set")
        return vectors.layout.encode(vectors.layout.decode(vectors.records[vectors.rows[args[1]]])), args[2:]
    vector, rest = parse_vector(args)
    if len(vector) != vectors.layout.dimensions:
        if vectors.projection is None:
            raise dimension_mismatch(len(vector), vectors.layout.dimensions)
        check_fits_projection(vector, vectors.projection)
        vector = project(vectors.projection, vector)
    elif vectors.projection is not None and len(vector) == vectors.projection.shape[1]:
        vector = project(vectors.projection, vector)
    return vectors.layout.encode(vector), rest


def _parse_options(args: Sequence[bytes]) -> _Options:
    options, words = _Options(), iter(args)
    for text in words:
        word = text.upper()
        if word in _FLAGS:
            options.flags.add(word)
            continue
        value = next(words, None)
        if word == b"COUNT" and value is not None:
            options.count = bounded(value, "ERR invalid COUNT")
        elif word == b"EF" and value is not None:
            options.effort = bounded(value, "ERR invalid EF", highest=MAX_EFFORT)
        elif word == b"FILTER-EF" and value is not None:
            options.filter_effort = bounded(value, "ERR invalid FILTER-EF")
        elif word == b"FILTER" and value is not None:
            options.filter = Filter(value)
        elif word == b"EPSILON" and value is not None:
            options.epsilon = require_float(value, "ERR invalid EPSILON")
            if options.epsilon <= 0:
                raise CommandError("ERR invalid EPSILON")
        else:
            raise CommandError("ERR syntax error in VSIM command")
    return options


def _search(vectors: VectorSet, query: bytes, options: _Options) -> Matches:
    """A filter tests ever more of the nearest elements. By default, it may test all of a small set."""
    effort = None if b"TRUTH" in options.flags else options.effort
    if options.filter is None:
        return list(zip(*vectors.nearest(query, options.count, effort), strict=True))
    wanted = most = len(vectors)
    if effort is not None and (options.filter_effort or vectors.is_approximate(1)):
        most = max(options.filter_effort or options.count * FILTERED_PER_RESULT, options.count)
        wanted = min(max(effort, 2 * options.count), most)
    passes: dict[int, bool] = {}
    while True:
        matches: Matches = []
        for row, distance in zip(*vectors.nearest(query, wanted, effort), strict=True):
            if row not in passes:
                passes[row] = options.filter.accepts(vectors.attributes[row])
            if passes[row]:
                matches.append((row, distance))
            if len(matches) == options.count:
                return matches
        if wanted >= min(most, len(vectors)):
            return matches
        wanted = min(4 * wanted, most)


def links(call: Call, key: bytes, name: bytes, *options: bytes) -> Reply:
    """Reply with one layer, which has the element's nearest neighbors."""
    if [option.upper() for option in options] not in ([], [b"WITHSCORES"]):
        raise wrong_arity("vlinks")
    vectors = call.db.read_as(key, VectorSet)
    if vectors is None or name not in vectors.rows:
        return None
    own, count = vectors.rows[name], vectors.links
    nearest = zip(*vectors.nearest(vectors.records[own], count + 1, DEFAULT_EFFORT), strict=True)
    scores = [(vectors.names[row], 1 - distance / 2) for row, distance in nearest if row != own][:count]
    layer: dict[bytes, Reply] = dict(scores)
    return [layer if options else [*layer]]
