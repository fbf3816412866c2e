"""The tree of a parsed query. Parameters are already replaced by their values."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import Literal, TypeAlias, TypeVar

Fields: TypeAlias = tuple[bytes, ...] | None
"""The TEXT fields to search, or None for all."""


class Node:
    """A part of a query. Attributes such as `=>{$weight: 2}` override these defaults."""

    weight = 1.0
    slop: int | None = None
    in_order: bool | None = None
    is_phonetic: bool | None = None
    scope: Fields = None
    """The fields that the query names right before this node. For FT.EXPLAIN."""


class Everything(Node):
    """The query `*`."""


@dataclass
class Word(Node):
    text: bytes
    fields: Fields


@dataclass
class Phrase(Node):
    words: list[bytes]
    fields: Fields


@dataclass
class Pattern(Node):
    """Stands for several words or tags."""

    kind: Literal["PREFIX", "SUFFIX", "INFIX", "WILDCARD", "FUZZY"]
    text: bytes
    fields: Fields = None
    distance: int = 0
    """The Levenshtein distance of FUZZY."""


@dataclass
class Tags(Node):
    field: bytes
    values: list[bytes | Pattern]
    tokens: list[bytes]
    """What stands between the braces. For FT.EXPLAIN."""


@dataclass
class Range(Node):
    field: bytes
    low: float
    high: float
    excludes_low: bool = False
    excludes_high: bool = False


@dataclass
class Circle(Node):
    """A radius query on a GEO field."""

    field: bytes
    center: tuple[float, float]
    radius: float
    unit: bytes


RELATIONS = (b"CONTAINS", b"WITHIN", b"DISJOINT", b"INTERSECTS")
"""In the order of their numbers in FT.EXPLAIN."""


@dataclass
class Region(Node):
    """A query on a GEOSHAPE field. `shape` is in well-known text."""

    field: bytes
    relation: bytes
    shape: bytes


@dataclass
class Missing(Node):
    field: bytes


@dataclass
class And(Node):
    children: list[Node]


@dataclass
class Or(Node):
    children: list[Node]


@dataclass
class Not(Node):
    child: Node


@dataclass
class Maybe(Node):
    """Matches everything, and raises the score of what its child matches."""

    child: Node


SVS_SETTINGS = (b"search_window_size", b"use_search_history", b"search_buffer_capacity")
"""HNSW serves SVS-VAMANA, so it takes these too. In KNN, the first means EF_RUNTIME."""


@dataclass
class Similar(Node):
    """KNN, which is always the root, or VECTOR_RANGE."""

    field: bytes
    parameter: bytes
    blob: bytes
    count: int | None = None
    """K, or None for a range."""
    radius: float = 0.0
    filter: Node | None = None
    alias: bytes | None = None
    """The name under which a reply has the distance."""
    settings: dict[bytes, bytes] = dataclasses.field(default_factory=dict)
    spellings: dict[bytes, bytes] = dataclasses.field(default_factory=dict)
    """The name of each setting as the query has it. For FT.EXPLAIN."""


N = TypeVar("N", bound=Node)


def changed(node: N, **changes: object) -> N:
    """Return a copy of a node with some fields changed.

    This is quicker than `dataclasses.replace`, which would also lose attributes such as the weight.
    """
    copy = object.__new__(type(node))
    copy.__dict__ = {**node.__dict__, **changes}  # after `|`, the attributes would be slower to read
    return copy


@dataclass(slots=True)
class Query:
    root: Node | None
    """None if the query is empty, or has only stop words."""
    similar: list[Similar]
    """All its vector searches."""

    def can_take_blob(self) -> bool:
        """Whether it has one vector search, which is the root or an operand of an intersection there."""
        places = self.root.children if isinstance(self.root, And) else [self.root]
        return len(self.similar) == 1 and self.similar[0] in places

    def with_blob(self, blob: bytes) -> Query:
        """Return a copy whose only vector search has this vector. Requires `can_take_blob`."""
        root = self.root
        node = changed(self.similar[0], blob=blob)
        if not isinstance(root, And):
            return Query(node, [node])
        children = root.children.copy()
        children[children.index(self.similar[0])] = node
        return Query(changed(root, children=children), [node])
