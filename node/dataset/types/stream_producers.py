"""The limits of idempotent producers. Their code, `stream_producer_loops.py`, is loaded on first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if TYPE_CHECKING:
    from shoal.node.dataset.types.stream_producer_loops import Producers

DEFAULT_DURATION, DEFAULT_SIZE = DEFAULT_LIMITS = 100, 100
MAX_DURATION, MAX_SIZE = 86_400, 10_000


def new_producers(duration: int = DEFAULT_DURATION, max_size: int = DEFAULT_SIZE) -> Producers:
    if IS_COMPILED and not TYPE_CHECKING:
        from shoal.node.dataset.native.stream_producer_loops import Producers
    else:
        from shoal.node.dataset.types.stream_producer_loops import Producers
    return Producers(duration, max_size)
