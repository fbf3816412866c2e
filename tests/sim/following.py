"""A replica's connection to its primary: a first copy that takes time, then the stream, in order.

It behaves as `node/server/replication/primary_link.py` does. Until a copy is whole the replica keeps the data
it had before, be they another shard's.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.events import OpenSlotsCopied, SlotChangedByPrimary
from tests.sim.data import Stream, Version, Write

if TYPE_CHECKING:
    from tests.sim.process import Process


class Copy:
    """All keys of a primary at one moment, on their way."""

    def __init__(self, source: Process, whole_at: int) -> None:
        self.source = source
        self.life = source.life
        self.keys: dict[int, dict[bytes, Version]] = source.data.picture()
        self.open_slots = _open_slots(source)
        self.stream: Stream = source.data.stream
        self.offset = source.data.offset
        self.lineage = source.data.lineage
        self.whole_at = whole_at


class PrimaryLink:
    """From `FollowPrimary` on, until this node follows another or nobody."""

    def __init__(self, process: Process, node: str, host: str, rng: Random) -> None:
        self.node = node
        self.host = host
        self.is_connected = False
        """Whether the stream flows."""
        self.last_seen_ms: int | None = None
        """When the stream last flowed; None if it never did."""
        self._process = process
        self._rng = rng
        self._copy: Copy | None = None

    @property
    def source(self) -> Process | None:
        """The process this one replicates from."""
        return self._process.world.process_at(self.host)

    @property
    def is_in_sync(self) -> bool:
        """Whether the replication stream flows at this moment."""
        return self.is_connected and self.source is not None and self._is_fed_by(self.source)

    def go_on(self) -> None:
        """Take in what has come since the last call."""
        source = self.source
        if source is None or not self._is_fed_by(source):
            self.is_connected = False
            self._copy = None
            return
        if not self.is_connected:
            self._synchronize(source)
        if self.is_connected and self._process.following is self:
            self._catch_up(source)

    def _is_fed_by(self, source: Process) -> bool:
        """Whether the source runs, can be reached and has data to give."""
        if source.machine is None or source.paused or source is self._process:
            return False
        if source.machine.view.awaiting_failover or not self._process.world.network.is_open(
            source, self._process
        ):
            return False
        return source.following is None or source.following.is_connected

    def _synchronize(self, source: Process) -> None:
        """PSYNC: go on from here if the source has the same past, else copy everything."""
        data = self._process.data
        if self._copy is None:
            if source.data.can_feed(data):
                data.stream = source.data.stream
                self.is_connected = True
                return
            source.data.count_from_one()
            longest = self._process.world.options.copy_ms
            self._copy = Copy(source, self._process.now_ms + self._rng.randint(1, longest))
        elif self._copy.life != source.life or self._copy.stream is not source.data.stream:
            self._copy = None
        elif self._process.now_ms >= self._copy.whole_at:
            copy, self._copy = self._copy, None
            data.slots, data.stream, data.offset = copy.keys, copy.stream, copy.offset
            data.lineages.append(copy.lineage)
            self.is_connected = True
            self._process.step(copy.open_slots)

    def _catch_up(self, source: Process) -> None:
        data = self._process.data
        if source.data.stream is not data.stream:
            self.is_connected = False  # a source that was promoted has its replicas ask again
            return
        self.last_seen_ms = self._process.now_ms
        for entry in data.stream.between(data.offset, source.data.offset):
            if isinstance(entry, Write):
                data.apply(entry)
            else:
                self._process.step(SlotChangedByPrimary(entry))
            data.offset += 1
            if self._process.following is not self:
                return


def _open_slots(source: Process) -> OpenSlotsCopied:
    """What a copy says of its primary's open slots."""
    assert source.machine is not None
    view = source.machine.view
    return OpenSlotsCopied(
        tuple((slot, node.id) for slot, node in view.migrating.items()),
        tuple((slot, node.id) for slot, node in view.importing.items()),
    )
