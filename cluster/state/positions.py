"""A position in a shard's history, and the comparison of a copy with it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol


class StreamPosition(NamedTuple):
    """An offset in the replication stream with one ID. It stands for all writes up to there."""

    replid: str
    offset: int


class Segment(Protocol):
    """One replication ID in the ancestry of a copy (see node/replication/ancestry.py)."""

    @property
    def replid(self) -> str: ...

    @property
    def end(self) -> int:
        """The last offset that the copy is known to have under this ID."""

    @property
    def tail(self) -> int:
        """Not 0 if the copy has further writes, whose offsets a crash has lost."""


class Order(Enum):
    """Whether a copy has the writes up to a position."""

    COVERS = auto()
    BEHIND = auto()
    UNKNOWN = auto()


def compare(ancestry: Sequence[Segment], position: StreamPosition) -> Order:
    """Compare the copy that has this ancestry with a position.

    A copy that lacks the position's ID has either never followed that stream, or has forgotten an old ID.
    """
    for segment in reversed(ancestry):
        if position.replid == segment.replid:
            if segment.end >= position.offset:
                return Order.COVERS
            return Order.UNKNOWN if segment.tail else Order.BEHIND
    return Order.UNKNOWN
