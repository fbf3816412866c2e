"""What a node remembers of clean stops, and its text form in nodes.conf. See health/clean_stops.py."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from shoal.cluster.state.markers import parse_id, parse_number
from shoal.support.lazy_dataclasses import dataclass

Offsets = tuple[tuple[str, int], ...]
"""Pairs of a node ID and a replication offset."""
_KEYS_UNKNOWN = 2


class CleanStop(NamedTuple):
    """The dataset that a node's files held when it stopped."""

    offset: int
    has_keys: bool | None
    """None if an unfinished script may have created the first key, or deleted the last."""

    def __str__(self) -> str:
        has_keys = _KEYS_UNKNOWN if self.has_keys is None else int(self.has_keys)
        return f"{self.offset}/{has_keys}"


class Restart(Enum):
    """How a primary has started."""

    CLEAN = auto()
    """With the dataset of a clean stop, so no replica has more."""
    UNCLEAN = auto()
    """With files that may lack writes."""


@dataclass(slots=True)
class Startup:
    """How far this node has come since its start."""

    restart: Restart | None = None
    """How this primary has started, until it first serves."""
    has_reported_files: bool = False
    """Whether the server has said which kind of data files it uses."""
    has_synced: bool = False
    """Whether this node has been in sync with any primary."""
    stream_seen_ms: int | None = None
    """When it last followed the stream of any primary."""
    sync_offset: int | None = None
    """The offset of its latest sync, until nodes.conf has a greater one."""
    was_voter: bool = False
    """Whether it was a voter after the last change of the topology."""


def parse_clean_stop(text: str) -> CleanStop:
    """Parse the text of a `CleanStop`. Raises ValueError."""
    offset, has_keys = map(parse_number, text.split("/"))
    return CleanStop(offset, None if has_keys == _KEYS_UNKNOWN else bool(has_keys))


def format_offsets(offsets: Offsets) -> str:
    return "+".join(f"{node_id}/{offset}" for node_id, offset in offsets)


def parse_offsets(text: str) -> Offsets:
    """Parse the result of `format_offsets`. Raises ValueError."""
    pairs = [entry.split("/") for entry in text.split("+")]
    return tuple((parse_id(node_id), parse_number(offset)) for node_id, offset in pairs)
