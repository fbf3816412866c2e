"""The limits of idempotent producers. Their code, `stream_producer_loops.py`, is loaded on first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if TYPE_CHECKING:
    from shoal.node.dataset.types.stream_producer_loops import Producers

DEFAULT_DURATION = 100
"""How many seconds a message is remembered."""
DEFAULT_SIZE = 100
"""How many messages are remembered for each producer."""
DEFAULT_LIMITS = DEFAULT_DURATION, DEFAULT_SIZE
MAX_DURATION = 86_400
MAX_SIZE = 10_000


def new_producers(duration: int = DEFAULT_DURATION, max_size: int = DEFAULT_SIZE) -> Producers:
    if IS_COMPILED and not TYPE_CHECKING:
        from shoal.node.dataset.native.stream_producer_loops import Producers
    else:
        from shoal.node.dataset.types.stream_producer_loops import Producers
    return Producers(duration, max_size)
