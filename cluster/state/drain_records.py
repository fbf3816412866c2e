"""The record that a shard has given away all its keys, as nodes.conf and the cluster bus carry it."""

from __future__ import annotations

import re
from functools import cached_property
from typing import NamedTuple

from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.handoff_state import format_ranges, parse_ranges
from shoal.cluster.state.markers import parse_id, parse_number

MODULE_ID = int.from_bytes(b"ShoalDrn")
"""The records travel as a MODULE message, which other servers and earlier releases ignore."""

ANCESTRY_SYNTAX = re.compile(r"[0-9A-Za-z:,-]*")
_SLOTS_PREFIX = "slots:"
"""Marks slots in the place of an ancestry. Shoal 0.6 reads them as an unknown ancestry."""


class Drain(NamedTuple):
    """The primary of `shard_id` has given up its last slot and had no keys left, at this config epoch."""

    shard_id: str
    config_epoch: int
    ancestry: str
    """Tells which writes that primary had. Only the server reads it (see `Dataset.ancestry`)."""
    slots: int = ALL_SLOTS
    """The slots whose keys are known to have moved. A target's record has only its own, and no ancestry."""

    def __str__(self) -> str:
        extent = self.ancestry if self.slots == ALL_SLOTS else _SLOTS_PREFIX + format_ranges(self.slots)
        return f"{self.shard_id}/{self.config_epoch}/{extent}"


class Drains(frozenset[Drain]):
    @cached_property
    def shard_ids(self) -> frozenset[str]:
        return frozenset(drain.shard_id for drain in self)

    def __str__(self) -> str:
        return "+".join(map(str, sorted(self)))

    def encode(self) -> bytes:
        return str(self).encode()


NO_DRAINS = Drains()


def parse_drains(text: str) -> Drains:
    """Parse `shard/epoch/ancestry[+shard/epoch/ancestry...]`. Raises ValueError."""
    return Drains(map(_parse_drain, text.split("+")))


def _parse_drain(text: str) -> Drain:
    shard_id, epoch, extent = text.split("/")
    if extent.startswith(_SLOTS_PREFIX):
        slots = parse_ranges(extent.removeprefix(_SLOTS_PREFIX))
        return Drain(parse_id(shard_id), parse_number(epoch), "", slots)
    if not ANCESTRY_SYNTAX.fullmatch(extent):
        raise ValueError(f"{extent[:50]!r} is not a valid ancestry")
    return Drain(parse_id(shard_id), parse_number(epoch), extent)
