"""Parses the arguments of FT.CREATE and FT.ALTER into a `Definition`."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from shoal.node.modules.search.aggregation.expressions import parse_expression
from shoal.node.modules.search.documents import json_path
from shoal.node.modules.search.extras import require_libraries, require_library
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.schema.definition import (
    COMMON_FLAGS,
    GEOSHAPE,
    INDEX_OPTIONS,
    LANGUAGES,
    NUMERIC,
    TAG,
    TEXT,
    TYPE_FLAGS,
    VECTOR,
    Definition,
    Field,
)
from shoal.node.modules.search.schema.vector_arguments import vector_options
from shoal.node.modules.search.words import OUT_OF_BOUNDS, Words, bad_arguments, shown, to_number
from shoal.node.modules.vector_graph import require_graphs
from shoal.plugin import CommandError

MAX_FIELDS = 1024
MAX_TEXT_FIELDS = 128

_MAX_IDLE_SECONDS = 1 << 40
_NAMED_FIELDS = (b"FILTER", b"LANGUAGE_FIELD", b"SCORE_FIELD", b"PAYLOAD_FIELD")


def parse_definition(arguments: Sequence[bytes], *, is_strict: bool = False) -> Definition:
    """Parse the words after FT.CREATE.

    `is_strict` refuses what would have no effect. An index from a Redis primary or snapshot may have that.
    """
    words = Words(arguments)
    name = words.take("the index")
    settings: dict[str, Any] = {}
    options = set()
    while not words.skip(b"SCHEMA"):
        if not words:
            raise CommandError("No schema found")
        word = words.take("an option")
        if word.upper() in INDEX_OPTIONS:
            options.add(word.upper())
        elif word.upper() == b"TEMPORARY":
            settings["idle_seconds"] = _idle_seconds(words.take("TEMPORARY"))
        elif word.upper() == b"INDEXALL":  # an index always knows all its documents
            words.choice("INDEXALL", (b"ENABLE", b"DISABLE"))
        elif word.upper() not in (b"ASYNC", b"NOSCOREIDX"):  # these change nothing in Redis either
            settings.update([_setting(word, words)])
    if is_strict and "language" in settings:
        require_library(settings["language"])
    if b"NOOFFSETS" in options:
        options.add(b"NOHL")
    if not words:
        raise CommandError("Fields arguments are missing")
    return with_fields(Definition(name, (), options=frozenset(options), **settings), words, is_strict)


def _idle_seconds(text: bytes) -> int | None:
    """Parse the seconds of TEMPORARY. Returns None for a negative time, with which the index stays."""
    seconds = to_number(text)
    if seconds is None or not seconds.is_integer():
        raise CommandError("Bad arguments for TEMPORARY: Could not convert argument to expected type")
    return None if seconds < 0 else min(int(seconds), _MAX_IDLE_SECONDS)


def with_fields(definition: Definition, words: Words, is_strict: bool) -> Definition:
    """Return the definition with the fields that the remaining words describe."""
    fields = dict(definition.by_name)
    while words:
        field = _field(words, definition.is_json)
        if is_strict:
            _require_supported(field, definition)
        if field.name in fields:
            raise CommandError(f"Duplicate field in schema - {shown(field.name)}", is_conflict=True)
        fields[field.name] = field
        if len(fields) > MAX_FIELDS:
            raise CommandError(f"Schema is limited to {MAX_FIELDS} fields")
    if sum(field.kind == TEXT for field in fields.values()) > MAX_TEXT_FIELDS:
        raise CommandError(f"Schema is limited to {MAX_TEXT_FIELDS} TEXT fields")
    return replace(definition, fields=tuple(fields.values()))


def _require_supported(field: Field, definition: Definition) -> None:
    """Raise an error if a field needs a library that is missing, or has an invalid JSON path."""
    require_libraries(field)
    if field.vector and field.vector.algorithm == b"HNSW":
        require_graphs()
    if definition.is_json and json_path(field.path) is None:
        raise CommandError(
            f"Invalid JSONPath '{shown(field.path)}' in attribute '{shown(field.name)}' "
            f"in index '{shown(definition.name)}'"
        )


def _setting(word: bytes, words: Words) -> tuple[str, object]:
    """Read one option. Returns the attribute of `Definition` that it sets, and the value."""
    keyword = word.upper()
    if keyword == b"ON":
        kind = words.take("ON")
        if kind.upper() not in (b"HASH", b"JSON"):
            raise CommandError(f"Invalid rule type: {shown(kind)}")
        return "is_json", kind.upper() == b"JSON"
    if keyword == b"PREFIX":
        return "prefixes", tuple(words.counted("PREFIX")) or (b"",)
    if keyword == b"STOPWORDS":
        return "own_stop_words", frozenset(map(lowered, words.counted("STOPWORDS")))
    if keyword == b"LANGUAGE":
        language = words.take("LANGUAGE").lower()
        if language not in LANGUAGES:
            raise CommandError("Invalid language")
        return "language", language
    if keyword == b"SCORE":
        score = to_number(words.take("SCORE"))
        if score is None or not 0 <= score <= 1:
            raise CommandError("Invalid score")
        return "score", score
    if keyword in _NAMED_FIELDS:
        text = words.take(keyword.decode())
        if keyword == b"FILTER":
            parse_expression(text)
        return keyword.decode().lower(), text
    raise CommandError(f"Unknown argument `{shown(word)}`")


def _field(words: Words, is_json: bool) -> Field:
    """Read one field of a schema: `path [AS name] type`, and the options and flags of that type."""
    name = path = words.take("a field")
    if words.skip(b"AS"):
        if not words:
            raise CommandError("AS requires an argument")
        name = words.take("AS")
    if not words:
        raise CommandError(f"Field `{shown(name)}` does not have a type")
    kind = words.take("a field").upper()
    if kind not in TYPE_FLAGS:
        raise CommandError(f"Invalid field type for field `{shown(name)}`")
    vector = vector_options(words) if kind == VECTOR else None
    flags = set()
    weight = 1.0
    separator = b"," if kind == TAG and not is_json else b""
    known = TYPE_FLAGS[kind] + (() if vector else COMMON_FLAGS)
    while True:
        if words.peek() in known:
            flags.add(words.take("a flag").upper())
        elif kind == TEXT and words.skip(b"WEIGHT"):
            weight = words.number("weight")
            if not math.isfinite(weight):
                raise bad_arguments("weight", OUT_OF_BOUNDS)
        elif kind == TEXT and words.skip(b"PHONETIC"):
            _read_matcher(words)
            flags.add(b"PHONETIC")
        elif kind == TAG and words.skip(b"SEPARATOR"):
            if not words:
                raise CommandError("SEPARATOR requires an argument")
            separator = words.take("SEPARATOR")
            if len(separator) != 1:
                raise CommandError(f"Tag separator must be a single character. Got `{shown(separator)}`")
        else:
            break
    if b"SORTABLE" in flags and (kind == NUMERIC or b"CASESENSITIVE" in flags):
        # A number or a case-sensitive tag is sorted without case folding, which is what UNF means.
        flags.add(b"UNF")
    if kind == GEOSHAPE:  # a snapshot always names one, and must give the same definition
        flags = flags - {b"SPHERICAL"} if b"FLAT" in flags else flags | {b"SPHERICAL"}
    # In a snapshot, a zero byte stands for no separator.
    return Field(name, path, kind, frozenset(flags), weight, separator.strip(b"\0"), vector)


def _read_matcher(words: Words) -> None:
    """Check the matcher after PHONETIC. It is not kept: as in Redis, all languages have the same rules."""
    if not words:
        raise CommandError("PHONETIC requires an argument")
    if words.take("PHONETIC") not in (b"dm:en", b"dm:fr", b"dm:pt", b"dm:es"):
        raise CommandError(
            "Matcher Format: <2 chars algorithm>:<2 chars language>. Support algorithms: double metaphone "
            "(dm). Supported languages: English (en), French (fr), Portuguese (pt) and Spanish (es)"
        )
