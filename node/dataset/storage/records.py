"""Keys on their way to or from a snapshot."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from shoal.node.dataset.types.values import Value

SHORT_BYTES = 1024
"""A short string has fewer bytes."""

FRAMING_BYTES = 3
"""The least that RDB data needs for a key's type and its two lengths."""

MAX_BATCH_KEYS = 512
MAX_BATCH_BYTES = 32 * 1024
"""A snapshot writes a batch once it reaches one of these limits."""


class AccessInfo(NamedTuple):
    """The eviction data that a snapshot stores with a key. At most one field is set."""

    idle_seconds: int | None = None
    frequency: int | None = None


NO_ACCESS_INFO = AccessInfo()

Record: TypeAlias = tuple[bytes, Value, int | None, AccessInfo]
"""A key, its value, its expiry and its last access."""


class StringBatch:
    """Keys with short string values. This version takes none that have an expiry or a last access."""

    __slots__ = ("pairs", "size")

    def __init__(self) -> None:
        self.pairs: list[tuple[bytes, bytes]] = []
        """Only the pure implementation has this attribute."""
        self.size = 0
        """The bytes in all keys and values, plus `FRAMING_BYTES` for each key."""

    def __len__(self) -> int:
        return len(self.pairs)

    def records(self) -> list[Record]:
        return [(key, value, None, NO_ACCESS_INFO) for key, value in self.pairs]
