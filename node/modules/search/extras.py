"""The libraries that only some indexes need. Without one, an index still loads, and the rest of it works."""

from __future__ import annotations

import sys
from typing import Any

from shoal.node.modules.search import stemmers
from shoal.node.modules.search.packages import optional_package
from shoal.node.modules.search.schema.definition import TEXT, Definition, Field
from shoal.plugin import CommandError

CHINESE = b"chinese"

_STEMMING = "stemming"
_NEEDS = {
    CHINESE: ("rjieba", "chinese"),
    b"FLAT": ("shapely", "geoshape"),
    b"SPHERICAL": ("spherely", "geoshape"),
}
"""For a field's flag or a language: the library, and the extra that installs it."""


def library(flag: bytes) -> Any:
    """Import the library for a field's flag or a language. Returns None if it is not installed."""
    return optional_package(_NEEDS[flag][0])


def has_libraries(field: Field) -> bool:
    return all(map(library, _NEEDS.keys() & field.flags))


def missing_extras(definition: Definition) -> set[str]:
    """Return the extras that an index needs, and that are not installed."""
    features = {definition.language, *(flag for field in definition.fields for flag in field.flags)}
    missing = {extra for flag, (_, extra) in _NEEDS.items() if flag in features and library(flag) is None}
    if any(map(_lacks_stemmer, definition.fields)):
        missing.add(_STEMMING)
    return missing


def _lacks_stemmer(field: Field) -> bool:
    return field.kind == TEXT and b"NOSTEM" not in field.flags and not stemmers.is_available()


def require_libraries(field: Field) -> None:
    for flag in field.flags:
        require_library(flag)
    if _lacks_stemmer(field):
        raise _missing("PyStemmer or snowballstemmer", _STEMMING)


def require_library(feature: bytes) -> None:
    """Raise an error that names the extra to install, if this flag or language lacks its library."""
    if feature in _NEEDS and library(feature) is None:
        raise _missing(*_NEEDS[feature])


def _missing(name: str, extra: str) -> CommandError:
    remedy = f"install the extra 'shoal[{extra}]', and restart the node"
    if name == "spherely" and sys.version_info >= (3, 15):  # the extra leaves it out
        remedy = "it has no wheel for this Python, so declare the field as FLAT, or use Python 3.14"
    return CommandError(f"{extra.upper()} needs {name}: {remedy}")
