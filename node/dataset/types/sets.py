"""Selects the implementation of sets. `pure_sets.py` documents their methods."""

from __future__ import annotations

from shoal.node.implementation import IS_COMPILED

__all__ = ["SET_CLASSES", "SetValue"]

SET_CLASSES: tuple[type[SetValue], ...]
"""Every class that a set can have."""

if IS_COMPILED:
    from shoal.node.dataset.native.table_values import SetValue

    SET_CLASSES = (SetValue,)
else:
    from shoal.node.dataset.types.pure_sets import SetValue, WideSet

    SET_CLASSES = (SetValue, WideSet)
