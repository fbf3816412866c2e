"""Selects the implementation of stream appends. `pure_stream_append.py` documents the methods."""

from __future__ import annotations

from shoal.node.dataset.types.pure_stream_append import NodeLimits, Pairs
from shoal.node.implementation import IS_COMPILED

__all__ = ["NodeFiller", "NodeLimits", "Pairs"]

if IS_COMPILED:
    from shoal.node.dataset.native.stream_append import NodeFiller
else:
    from shoal.node.dataset.types.pure_stream_append import NodeFiller
