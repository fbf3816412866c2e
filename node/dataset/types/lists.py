"""Selects the implementation of lists. `pure_lists.py` documents the methods."""

from __future__ import annotations

from shoal.node.implementation import IS_COMPILED

__all__ = ["ListValue"]

if IS_COMPILED:
    from shoal.node.dataset.native.lists import ListValue
else:
    from shoal.node.dataset.types.pure_lists import ListValue
