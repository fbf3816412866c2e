"""The account for memory that snapshots, full syncs, AOF rewrites and migrations hold.

The problem: these jobs copy a key just before it changes, and keep the copy until their receiver takes it.
Eviction is such a change. If the copy counted against `maxmemory`, evicting a key would free nothing, and
a stalled receiver would make the node evict until it is empty.

The rule: a copy is not data. Each job reports what it holds, and eviction leaves that out.
`server/state/copy_limit.py` limits it.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum, auto
from sys import getsizeof
from typing import Protocol
from weakref import WeakKeyDictionary

PART_BYTES = getsizeof(b"") + 16
"""What a byte string in a list takes besides its content."""


class CopyJob(Enum):
    SAVE = auto()
    AOF_REWRITE = auto()
    FULL_SYNC = auto()
    MIGRATION = auto()


class CopyHolder(Protocol):
    @property
    def held_bytes(self) -> int:
        """The memory of the copies that wait here."""


class Copies:
    """The holders of copies in one keyspace.

    A holder counts until it is garbage collected, because its buffers last that long.
    """

    def __init__(self) -> None:
        self._holders: WeakKeyDictionary[CopyHolder, CopyJob] = WeakKeyDictionary()
        self.failures: Counter[CopyJob] = Counter()
        """How often each kind of job was given up for its copies since it last succeeded."""

    def add(self, holder: CopyHolder, job: CopyJob) -> None:
        self._holders[holder] = job

    @property
    def held_bytes(self) -> int:
        return sum(holder.held_bytes for holder in self._holders) if self._holders else 0

    def held_by(self, job: CopyJob) -> int:
        if not self._holders:  # iterating over weak references is slow even then
            return 0
        return sum(holder.held_bytes for holder, its_job in self._holders.items() if its_job is job)
