"""Names the work that a node does more slowly, because a compiled package has no wheel for its Python."""

from __future__ import annotations

from importlib.util import find_spec
from typing import NamedTuple


class Fallback(NamedTuple):
    """`package` is the name to import, and `extra` installs it."""

    package: str
    work: str
    extra: str


FALLBACKS = (
    Fallback("usearch", "queries on more than 1,000 vectors", "hnsw"),
    Fallback("Stemmer", "stemming", "stemming"),
    Fallback("doublemetaphone", "phonetic matching", "phonetic"),
)


def notice() -> str:
    """Return a line for the log, which is empty if all packages are installed. Nothing is imported."""
    used = [fallback for fallback in FALLBACKS if find_spec(fallback.package) is None]
    if not used:
        return ""
    work = ", ".join(fallback.work for fallback in used)
    extras = ",".join(fallback.extra for fallback in used)
    return f"Slower in this installation: {work}. For full speed, install 'shoal[{extras}]' with a compiler."
