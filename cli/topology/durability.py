"""How many replicas a shard in durable mode needs. No I/O.

Such a shard acknowledges a write only when `cluster-durable-replicas` replicas have it.
"""

from __future__ import annotations

from collections.abc import Mapping


def needed_replicas(state: Mapping[str, str]) -> int:
    """Return how many replicas must confirm each write. It is 0 outside durable mode."""
    text = state.get("durable_replicas", "")
    return int(text) if text.isdecimal() and len(text) <= 2 else 0


def durable_replicas(replicas: int) -> int:
    """The value of `cluster-durable-replicas` with which a shard survives the loss of any minority."""
    return max(replicas // 2, 1)
