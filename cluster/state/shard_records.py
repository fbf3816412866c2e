"""The shard record, a leader's progress in writing it, and their text forms.

docs/internals/succession.md has the design and its safety argument.
"""

from __future__ import annotations

from dataclasses import field
from enum import Enum, auto
from typing import NamedTuple

from shoal.cluster.state.markers import parse_id, parse_number
from shoal.cluster.state.positions import StreamPosition
from shoal.support.lazy_dataclasses import dataclass

MODULE_ID = int.from_bytes(b"ShoalShd")
CONFIRMATION = 2
"""The kind of the reply to a leader's question, beside the two kinds of exchange.py."""


class ShardRecord(NamedTuple):
    """What a shard's leader has told the other nodes about its writes."""

    shard: str
    epoch: int
    """The leader's config epoch when it wrote this version."""
    serial: int
    """One more than that of the version which the leader knew before."""
    leader: str
    position: StreamPosition
    is_closed: bool
    """Whether no write beyond the position is acknowledged before a majority has a later version."""
    is_saved: bool
    """Whether the leader has stopped cleanly with the position in its files, and taken no write since."""
    is_volatile: bool = False
    """Whether the leader had no data files when it closed the record or stopped."""

    def is_newer_than(self, other: ShardRecord | None) -> bool:
        """Order two versions. A leader on old files can repeat a number, and then an open version wins."""
        return other is None or self._rank > other._rank

    def may_be_replaced_by(self, node_id: str, config_epoch: int) -> bool:
        """Whether this node's next version would be the newer one."""
        return self.epoch < config_epoch or (self.epoch, self.leader) == (config_epoch, node_id)

    @property
    def _rank(self) -> tuple[int, int, bool, ShardRecord]:
        return self.epoch, self.serial, not self.is_closed, self

    def __str__(self) -> str:
        facts = int(self.is_closed), int(self.is_saved), int(self.is_volatile)
        return "/".join(map(str, (self.shard, self.epoch, self.serial, self.leader, *self.position, *facts)))


class Stage(Enum):
    """How far a primary has come with the record since its start or its promotion."""

    NEW = auto()
    """It has no position yet. After a crash it takes one only when it serves."""
    CLOSED = auto()
    """It has not been asked to write."""
    OPENING = auto()
    """Writes wait until a majority of the voters has the open record."""
    OPEN = auto()


@dataclass(slots=True)
class Tenure:
    """One process's time as the primary of a shard. Only health/leader.py changes it."""

    stage: Stage = Stage.NEW
    position: StreamPosition | None = None
    """The position for the record. While that is open, it may be of any age."""
    start_offset: int | None = None
    """The dataset's offset when the tenure took its first position."""
    requested_ms: int = 0
    """When the stage last became OPENING."""
    published_ms: int = 0
    confirmed_by: set[str] = field(default_factory=set)
    """The IDs of the voters that have saved our latest version."""
    has_ended: bool = False
    """Whether the node has finished its files for a clean stop, and only sends its last packets."""


Records = tuple[ShardRecord, ...]
ElectionEpochs = tuple[tuple[str, int], ...]
"""Pairs of a shard ID and the greatest epoch in which one of its nodes has requested votes."""


def format_records(records: Records) -> str:
    return "+".join(map(str, records))


def parse_records(text: str) -> Records:
    """Parse the result of `format_records`. Raises ValueError.

    A nodes.conf of 0.7 may have records with the serial number 0, which no leader has written. They are
    dropped: without a record, a restarted replica waits for its primary all the same.
    """
    records = map(_parse_record, text.split("+")) if text else ()
    return tuple(record for record in records if record.serial)


def _parse_record(text: str) -> ShardRecord:
    shard, epoch, serial, leader, replid, offset, is_closed, is_saved, is_volatile = text.split("/")
    return ShardRecord(
        parse_id(shard),
        parse_number(epoch),
        parse_number(serial),
        parse_id(leader),
        StreamPosition(replid and parse_id(replid), parse_number(offset)),
        is_closed=bool(parse_number(is_closed)),
        is_saved=bool(parse_number(is_saved)),
        is_volatile=bool(parse_number(is_volatile)),
    )
