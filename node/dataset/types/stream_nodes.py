"""Selects the build of `stream_node_loops.py`, which describes a stream's nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.dataset.types.stream_node_loops import (
    DELETED,
    ENTRY_OVERHEAD,
    OFFSET_BYTES,
    SAME_FIELDS,
    ZERO,
    Entry,
)
from shoal.node.implementation import IS_COMPILED

__all__ = ["DELETED", "ENTRY_OVERHEAD", "OFFSET_BYTES", "SAME_FIELDS", "ZERO", "Entry", "StreamNode"]

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.stream_node_loops import StreamNode
else:
    from shoal.node.dataset.types.stream_node_loops import StreamNode
