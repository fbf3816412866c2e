"""Selects the compiled loops or their Python source."""

from typing import TYPE_CHECKING

from shoal.plugin import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.modules.search.native import (
        index_loops,
        marking_loops,
        match_loops,
        row_loops,
        suggestion_loops,
        word_loops,
    )
else:
    from shoal.node.modules.search import (
        index_loops,
        marking_loops,
        match_loops,
        row_loops,
        suggestion_loops,
        word_loops,
    )

FEW = 1024 if IS_COMPILED else 4
"""Up to this many documents, `match_loops` is quicker than numpy."""

__all__ = [
    "FEW",
    "index_loops",
    "marking_loops",
    "match_loops",
    "row_loops",
    "suggestion_loops",
    "word_loops",
]
