"""The account for memory that snapshots, full syncs, AOF rewrites and migrations hold.

The problem: these jobs copy a key just before it changes, and keep the copy until their receiver takes it.
Eviction is such a change. If the copy counted against `maxmemory`, evicting a key would free nothing, and
a stalled receiver would make the node evict until it is empty.

The rule: a copy is not data. Each job reports what it holds, and eviction leaves that out.
"""

from __future__ import annotations

from sys import getsizeof
from typing import Protocol
from weakref import WeakSet

PART_BYTES = getsizeof(b"") + 16
"""What a byte string in a list takes besides its content."""


class CopyHolder(Protocol):
    @property
    def held_bytes(self) -> int:
        """The memory of the copies that wait here."""


class Copies:
    """The holders of one keyspace. One counts for as long as it exists, because its buffers do."""

    def __init__(self) -> None:
        self._holders: WeakSet[CopyHolder] = WeakSet()

    def add(self, holder: CopyHolder) -> None:
        self._holders.add(holder)

    @property
    def held_bytes(self) -> int:
        return sum(holder.held_bytes for holder in self._holders)
