"""Snowball's stemmers: those of PyStemmer, or else the same algorithms in pure Python.

Without either package, an index still loads, but its words have no stems.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module

from shoal.node.modules.search.packages import optional_package

COMPILED = "Stemmer"
PURE = "snowballstemmer"


def is_available() -> bool:
    return bool(optional_package(COMPILED) or optional_package(PURE))


def stemmer_for(language: str) -> Callable[[str], str] | None:
    """Return the function that stems a word, or None if there is none for this language."""
    stemmer = None
    if compiled := optional_package(COMPILED):
        if language in compiled.algorithms():
            stemmer = compiled.Stemmer(language, 0)  # without a cache, because the caller has one
    elif (pure := optional_package(PURE)) and language in pure.algorithms():
        stemmer = pure.stemmer(language)
    return None if stemmer is None else stemmer.stemWord


def release() -> str:
    """Return the version of the package that stems. It is empty without one.

    Both packages take its first two numbers from Snowball, and count their own fixes in the rest.
    """
    if compiled := optional_package(COMPILED):
        return str(compiled.version())
    return _pure_release()


@cache
def _pure_release() -> str:
    with suppress(ImportError):
        return str(import_module("importlib.metadata").version(PURE))  # slow to import, and rarely needed
    return ""
