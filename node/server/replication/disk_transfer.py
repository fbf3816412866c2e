"""A full sync from an RDB file: with `repl-diskless-sync no`, or for replicas that need the size first.

The file is written by a regular BGSAVE, and counts as a save. Replicas that arrive during the save share it.
Each then receives the file at its own pace, so a slow one delays no other.
"""

from __future__ import annotations

from shoal.node.replication.history import History
from shoal.node.server.state.effects import (
    ReadSnapshot,
)
from shoal.node.server.writes.replica import Replica

PART_BYTES = 128 * 1024
"""The size of one read from the file."""


class DiskTransfer:
    """One RDB file and its replicas. The runtime's `DiskSyncIo` writes and reads the file."""

    def __init__(self, transfer_id: int, history: History) -> None:
        self.id = transfer_id
        self.replid = history.replid
        self.offset = history.offset
        self.replicas: list[Replica] = []
        self._size = 0
        self._sent: dict[Replica, int] = {}
        """How many bytes of the file each replica has been sent."""
        self._reading: set[Replica] = set()
        """The replicas with a read in progress."""

    def accepts(self, replica: Replica) -> bool:
        """Whether a replica can join: the writes since the snapshot are retained, or it needs none."""
        if replica.wants_snapshot_only:
            return bool(self.replicas)
        return any(other.next_offset is not None for other in self.replicas)

    def begin_sending(self, size: int) -> None:
        """Announce the size of the complete file."""
        self._size = size
        for replica in self.replicas:
            self._sent[replica] = 0
            replica.send_snapshot_part(b"$%d\r\n" % size)

    @property
    def can_advance(self) -> bool:
        return any(map(self._wants_part, self.replicas))

    def next_reads(self) -> list[ReadSnapshot]:
        """Request the next part for each replica that has room for it."""
        ready = list(filter(self._wants_part, self.replicas))
        self._reading.update(ready)
        return [
            ReadSnapshot(self.id, replica.session.id, self._sent[replica], PART_BYTES) for replica in ready
        ]

    def send(self, replica: Replica, part: bytes) -> bool:
        """Send the result of a read. Returns True if it was the last part."""
        self._reading.remove(replica)
        self._sent[replica] += len(part)
        replica.send_snapshot_part(part)
        return self._sent[replica] == self._size

    def _wants_part(self, replica: Replica) -> bool:
        return replica not in self._reading and replica.has_room
