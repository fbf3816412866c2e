"""Selects the implementation of sorted sets. `pure_sorted_sets.py` documents the methods."""

from __future__ import annotations

from shoal.node.dataset.types.pure_sorted_sets import LexEnd, LexRange, ScoreRange
from shoal.node.implementation import IS_COMPILED

__all__ = ["LexEnd", "LexRange", "ScoreRange", "SortedSet"]

if IS_COMPILED:
    from shoal.node.dataset.native.sorted_sets import SortedSet
else:
    from shoal.node.dataset.types.pure_sorted_sets import SortedSet
