"""Identifies a dataset by its replication ID and offset."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from shoal.node.replication.backlog import Backlog
from shoal.node.replication.stream import PING
from shoal.node.replication.timeline import Timeline

REPLID_SIZE = 40
NO_REPLID = "0" * REPLID_SIZE
NO_SECOND_OFFSET = -1
MAX_IDLE_BYTES = 64 * 1024
"""More PINGs are not searched for a write. By default, these are twelve hours of them."""


class ResumePoint(NamedTuple):
    """A place from which a replica can continue, as a snapshot records it."""

    replid: str
    offset: int
    database: int
    """The database that the stream has selected there."""


class History:
    """The replication IDs, the offset and the backlog.

    Why there are two IDs: a promoted replica's replication stream equals its old primary's up to the
    promotion, and differs after it. If it kept the ID, the old primary could ask to continue at an offset
    that means different bytes here, and the two would silently diverge. If it only took a new ID, all other
    replicas would need a full sync, although they hold the same data.

    The rule: a promotion keeps the old ID as the second ID, valid up to the offset after the last applied
    byte. A replica at or before that offset may continue. A replica beyond it under the old ID has writes
    that this node lacks, and may not.

    Source: Redis's replication documentation, "Replication ID explained".
    """

    __slots__ = (
        "ancestry_fields",
        "backlog",
        "has_diverged",
        "initial_replid",
        "offset",
        "on_backlog",
        "replid",
        "second_offset",
        "second_replid",
        "timeline",
    )

    def __init__(self, replid: str, on_backlog: Callable[[], None] = lambda: None) -> None:
        self.replid = replid
        self.initial_replid = replid
        """The ID with which the dataset began, on whichever node. Empty if that is unknown."""
        self.timeline = Timeline()
        """When the dataset was last written, and which periods it may have missed (see timeline.py)."""
        self.ancestry_fields: Callable[[], dict[bytes, bytes]] = dict
        """Returns the auxiliary fields with the dataset's earlier IDs (see ancestry.py)."""
        self.on_backlog = on_backlog
        """Called when the backlog is created or freed."""
        self.offset = 0
        """The number of replication stream bytes that the dataset reflects."""
        self.second_replid = NO_REPLID
        self.second_offset = NO_SECOND_OFFSET
        """The first offset that is no longer shared with `second_replid`'s stream."""
        self.backlog: Backlog | None = None
        self.has_diverged = False
        """Whether a write of the primary has failed here. The dataset may have a part of its transaction, so
        no partial resync may start from this position, with any node and in either direction."""

    def feed(self, data: bytes) -> None:
        """Advance by the next bytes of the replication stream."""
        self.offset += len(data)
        if self.backlog is not None:
            self.backlog.append(data)

    def keep_backlog(self, size: int) -> None:
        """Create the backlog unless it exists."""
        if self.backlog is None:
            self.backlog = Backlog(size, self.offset)
            self.on_backlog()

    def continues(self, replid: str, offset: int) -> bool:
        """Whether a partial resync from `offset` under `replid` is possible."""
        shared = replid == self.replid or (replid == self.second_replid and offset <= self.second_offset)
        return shared and self.backlog is not None and self.backlog.holds(offset)

    def is_idle_since_fork(self) -> bool:
        """Whether only PINGs have followed the second ID, so that its last offset identifies the data too."""
        size = self.offset + 1 - self.second_offset
        if self.second_replid == NO_REPLID or self.has_diverged or size > MAX_IDLE_BYTES:
            return False
        if self.backlog is None or not self.backlog.holds(self.second_offset):
            return False
        return not self.backlog.read_from(self.second_offset, size).replace(PING, b"")

    def unshift(self) -> None:
        """Go back to the second ID and its last offset. No key may have changed since."""
        assert self.backlog is not None
        fork = self.second_offset - 1
        if fork != self.offset:
            self.backlog = Backlog(self.backlog.size, fork)
        self.replid = self.second_replid
        self.offset = fork
        self.second_replid = NO_REPLID
        self.second_offset = NO_SECOND_OFFSET

    def restart(self, replid: str, min_offset: int = 0) -> None:
        """Start a history that no replica shares, under a new ID and without a backlog.

        This is needed after writes that have not advanced the offset, because the old position no longer
        identifies the data. The offset is raised to at least `min_offset`.
        """
        self.replid = replid
        self.offset = max(self.offset, min_offset)
        self.second_replid = NO_REPLID
        self.second_offset = NO_SECOND_OFFSET
        self.has_diverged = False
        self.backlog = None
        self.on_backlog()

    def shift(self, replid: str) -> None:
        """Continue under a new ID, and keep the current one as the second if the dataset matches it."""
        self.second_replid = NO_REPLID if self.has_diverged else self.replid
        self.second_offset = NO_SECOND_OFFSET if self.has_diverged else self.offset + 1
        self.has_diverged = False
        self.replid = replid

    def adopt(self, replid: str, offset: int) -> None:
        """Take over the position of a snapshot that replaced the dataset."""
        self.restart(replid)
        self.offset = offset
