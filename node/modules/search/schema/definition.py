"""What FT.CREATE says about an index. A definition is plain data and never changes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from shoal.node.modules.search.words import digest, exact

TEXT = b"TEXT"
TAG = b"TAG"
NUMERIC = b"NUMERIC"
GEO = b"GEO"
VECTOR = b"VECTOR"
GEOSHAPE = b"GEOSHAPE"

# The order of these three is that of their numbers in a snapshot.
LANGUAGES = tuple(
    b"english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian italian "
    b"indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish "
    b"armenian serbian yiddish".split()
)
ELEMENT_BYTES = {b"FLOAT32": 4, b"FLOAT64": 8, b"BFLOAT16": 2, b"FLOAT16": 2, b"INT8": 1, b"UINT8": 1}
METRICS = (b"L2", b"IP", b"COSINE")

INDEX_OPTIONS = (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS", b"SKIPINITIALSCAN")
TYPE_FLAGS = {
    TEXT: (b"NOSTEM", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING"),
    TAG: (b"CASESENSITIVE", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING"),
    NUMERIC: (b"INDEXMISSING",),
    GEO: (b"INDEXMISSING",),
    VECTOR: (b"INDEXMISSING",),
    GEOSHAPE: (b"FLAT", b"SPHERICAL", b"INDEXMISSING"),
}
COMMON_FLAGS = (b"SORTABLE", b"UNF", b"NOINDEX")
DEFAULT_STOP_WORDS = frozenset(
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there these "
    b"they this to was will with".split()
)


@dataclass(frozen=True)
class VectorOptions:
    """The parameters of a VECTOR field. `element` is its TYPE, and `algorithm` is FLAT or HNSW."""

    algorithm: bytes
    element: bytes
    dimensions: int
    metric: bytes
    links: int = 16
    """M, for HNSW."""
    ef_construction: int = 200
    ef_runtime: int = 10

    @cached_property
    def blob_bytes(self) -> int:
        return self.dimensions * ELEMENT_BYTES[self.element]

    def arguments(self) -> list[bytes]:
        """Return the words after VECTOR in FT.CREATE that give these options."""
        words = [b"TYPE", self.element, b"DIM", b"%d" % self.dimensions, b"DISTANCE_METRIC", self.metric]
        if self.algorithm == b"HNSW":
            words += [b"M", b"%d" % self.links, b"EF_CONSTRUCTION", b"%d" % self.ef_construction]
            words += [b"EF_RUNTIME", b"%d" % self.ef_runtime]
        return [self.algorithm, b"%d" % len(words), *words]


@dataclass(frozen=True)
class Field:
    """One field of a schema. `kind` is its type, such as TEXT, and `flags` has words such as SORTABLE."""

    name: bytes
    """What queries call it."""
    path: bytes
    """The field of a hash, or a JSON path."""
    kind: bytes
    flags: frozenset[bytes] = frozenset()
    weight: float = 1.0
    separator: bytes = b""
    vector: VectorOptions | None = None

    def arguments(self) -> Iterator[bytes]:
        """Yield the words in SCHEMA that give an equal field."""
        yield from (self.path, b"AS", self.name, self.kind)
        if self.vector:
            yield from self.vector.arguments()
        if self.kind == TEXT:
            yield from (b"WEIGHT", exact(self.weight))
        if self.separator:
            yield from (b"SEPARATOR", self.separator)
        if b"PHONETIC" in self.flags:
            yield from (b"PHONETIC", b"dm:en")
        yield from (flag for flag in TYPE_FLAGS[self.kind] + COMMON_FLAGS if flag in self.flags)


@dataclass(frozen=True)
class Definition:
    name: bytes
    fields: tuple[Field, ...]
    is_json: bool = False
    prefixes: tuple[bytes, ...] = (b"",)
    options: frozenset[bytes] = frozenset()
    """Those of `INDEX_OPTIONS` that the index has."""
    filter: bytes | None = None
    language: bytes = b"english"
    language_field: bytes | None = None
    score: float = 1.0
    score_field: bytes | None = None
    payload_field: bytes | None = None
    own_stop_words: frozenset[bytes] | None = None
    """From STOPWORDS, or None for the default ones."""
    idle_seconds: int | None = None
    """From TEMPORARY."""

    @cached_property
    def by_name(self) -> dict[bytes, Field]:
        return {field.name: field for field in self.fields}

    @cached_property
    def hidden_fields(self) -> list[bytes]:
        """The fields of a hash that FT.SEARCH does not show: the payload, and what FT.ADD has put there."""
        added = [
            each for each in (self.score_field, self.language_field) if each in (b"__score", b"__language")
        ]
        return [] if self.is_json else [each for each in (self.payload_field, *added) if each is not None]

    @cached_property
    def stop_words(self) -> frozenset[bytes]:
        return DEFAULT_STOP_WORDS if self.own_stop_words is None else self.own_stop_words

    @cached_property
    def has_phonetics(self) -> bool:
        return any(b"PHONETIC" in field.flags for field in self.fields)

    @cached_property
    def fingerprint(self) -> bytes:
        """A hash that tells nodes whether their definitions are equal.

        It leaves out TEMPORARY. All nodes of a cluster must compute it alike.
        """
        return digest(replace(self, idle_seconds=None).arguments())

    def arguments(self) -> list[bytes]:
        """Return the words after FT.CREATE that give an equal definition."""
        words = [self.name, b"ON", b"JSON" if self.is_json else b"HASH"]
        words += [b"PREFIX", b"%d" % len(self.prefixes), *self.prefixes, *sorted(self.options)]
        words += [b"LANGUAGE", self.language, b"SCORE", exact(self.score)]
        for keyword, word in (
            (b"FILTER", self.filter),
            (b"LANGUAGE_FIELD", self.language_field),
            (b"SCORE_FIELD", self.score_field),
            (b"PAYLOAD_FIELD", self.payload_field),
        ):
            if word is not None:
                words += [keyword, word]
        if self.idle_seconds is not None:
            words += [b"TEMPORARY", b"%d" % self.idle_seconds]
        if self.own_stop_words is not None:
            words += [b"STOPWORDS", b"%d" % len(self.own_stop_words), *sorted(self.own_stop_words)]
        return [*words, b"SCHEMA", *(word for field in self.fields for word in field.arguments())]
