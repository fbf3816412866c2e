"""The libraries that only some indexes need. Without one, an index still loads, and the rest of it works."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Any

from shoal.node.modules.search.schema.definition import Definition, Field
from shoal.plugin import CommandError

CHINESE = b"chinese"

_NEEDS = {
    CHINESE: ("rjieba", "chinese"),
    b"FLAT": ("shapely", "geoshape"),
    b"SPHERICAL": ("spherely", "geoshape"),
    b"PHONETIC": ("doublemetaphone", "phonetic"),
}
"""For a field's flag or a language: the library, and the extra that installs it."""


@cache
def library(flag: bytes) -> Any:
    """Import the library for a field's flag or a language. Returns None if it is not installed.

    The result is kept until a restart, so that all documents are indexed alike.
    """
    try:
        return import_module(_NEEDS[flag][0])
    except ImportError:
        return None


def has_libraries(field: Field) -> bool:
    return all(map(library, _NEEDS.keys() & field.flags))


def missing_extras(definition: Definition) -> set[str]:
    """Return the extras that an index needs, and that are not installed."""
    features = {definition.language, *(flag for field in definition.fields for flag in field.flags)}
    return {extra for flag, (_, extra) in _NEEDS.items() if flag in features and library(flag) is None}


def require_libraries(field: Field) -> None:
    for flag in field.flags:
        require_library(flag)


def require_library(feature: bytes) -> None:
    """Raise an error that names the extra to install, if this flag or language lacks its library."""
    if feature in _NEEDS and library(feature) is None:
        name, extra = _NEEDS[feature]
        raise CommandError(
            f"{extra.upper()} needs {name}: install the extra 'shoal[{extra}]', and restart the node"
        )
