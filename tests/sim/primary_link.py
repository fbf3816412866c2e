"""A model of `node/server/replication/primary_link.py`: a full sync, then the replication stream.

A full sync takes time. Until it completes, the replica keeps its old data, even that of another shard.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.events import OpenSlotsCopied, SlotChangedByPrimary
from tests.sim.data import Stream, Version, Write

if TYPE_CHECKING:
    from tests.sim.process import Process


class FullSync:
    """A primary's snapshot in transit."""

    def __init__(self, source: Process, completes_at: int) -> None:
        self.source = source
        self.incarnation = source.incarnation
        self.keys: dict[int, dict[bytes, Version]] = source.data.snapshot()
        self.open_slots = _open_slots(source)
        self.stream: Stream = source.data.stream
        self.offset = source.data.offset
        self.lineage = source.data.lineage
        self.completes_at = completes_at


class PrimaryLink:
    """Lasts from `FollowPrimary` until the node is promoted or changes its primary."""

    def __init__(self, process: Process, node: str, host: str, rng: Random) -> None:
        self.node = node
        self.host = host
        self.is_connected = False
        self.last_seen_ms: int | None = None
        """When the link was last up, or None if it never was."""
        self._process = process
        self._rng = rng
        self._full_sync: FullSync | None = None

    @property
    def source(self) -> Process | None:
        """The process this one replicates from."""
        return self._process.world.process_at(self.host)

    @property
    def is_in_sync(self) -> bool:
        """Whether the link is up and the primary is still reachable."""
        return self.is_connected and self.source is not None and self._can_replicate_from(self.source)

    def poll(self) -> None:
        """Apply what has arrived since the last call."""
        source = self.source
        if source is None or not self._can_replicate_from(source):
            self.is_connected = False
            self._full_sync = None
            return
        if not self.is_connected:
            self._synchronize(source)
        if self.is_connected and self._process.primary_link is self:
            self._catch_up(source)

    def _can_replicate_from(self, source: Process) -> bool:
        """Whether the source runs, can be reached and has data to give."""
        if source.machine is None or source.paused or source is self._process:
            return False
        if source.machine.view.awaiting_failover or not self._process.world.network.is_open(
            source, self._process
        ):
            return False
        return source.primary_link is None or source.primary_link.is_connected

    def _synchronize(self, source: Process) -> None:
        """PSYNC: a partial resync if the histories match, otherwise a full sync."""
        data = self._process.data
        if self._full_sync is None:
            if source.data.can_resync(data):
                data.stream = source.data.stream
                self.is_connected = True
                return
            source.data.count_from_one()
            longest = self._process.world.options.full_sync_ms
            self._full_sync = FullSync(source, self._process.now_ms + self._rng.randint(1, longest))
        elif (
            self._full_sync.incarnation != source.incarnation
            or self._full_sync.stream is not source.data.stream
        ):
            self._full_sync = None
        elif self._process.now_ms >= self._full_sync.completes_at:
            sync, self._full_sync = self._full_sync, None
            data.slots, data.stream, data.offset = sync.keys, sync.stream, sync.offset
            data.lineages.append(sync.lineage)
            self.is_connected = True
            self._process.step(sync.open_slots)

    def _catch_up(self, source: Process) -> None:
        data = self._process.data
        if source.data.stream is not data.stream:
            self.is_connected = False  # a promoted source makes its replicas reconnect
            return
        self.last_seen_ms = self._process.now_ms
        for entry in data.stream.between(data.offset, source.data.offset):
            if isinstance(entry, Write):
                data.apply(entry)
            else:
                self._process.step(SlotChangedByPrimary(entry))
            data.offset += 1
            if self._process.primary_link is not self:
                return


def _open_slots(source: Process) -> OpenSlotsCopied:
    """The open slots that a snapshot of `source` carries."""
    assert source.machine is not None
    view = source.machine.view
    return OpenSlotsCopied(
        tuple((slot, node.id) for slot, node in view.migrating.items()),
        tuple((slot, node.id) for slot, node in view.importing.items()),
    )
