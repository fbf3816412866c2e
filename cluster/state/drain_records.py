"""The record that a shard has given away all its keys, as nodes.conf and the cluster bus carry it."""

from __future__ import annotations

import re
from functools import cached_property
from itertools import takewhile
from typing import NamedTuple

from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.markers import parse_id, parse_number

MODULE_ID = int.from_bytes(b"ShoalDrn")
"""The records travel as a MODULE message, which other servers ignore."""

ANCESTRY_SYNTAX = re.compile(r"[0-9A-Za-z:,-]*")


class Drain(NamedTuple):
    """The primary of `shard_id` has given up its last slot and had no keys left, at this config epoch."""

    shard_id: str
    """In a handoff receipt, the migration's name instead (see `receipt_of`)."""
    config_epoch: int
    ancestry: str
    """Tells which writes that primary had. Only the server reads it (see `Dataset.ancestry`)."""

    def __str__(self) -> str:
        return f"{self.shard_id}/{self.config_epoch}/{self.ancestry}"


def receipt_of(handoff: Handoff) -> Drain:
    """Return a *handoff receipt*: the record that a target has finished its migration without the source.

    It has the migration's name in the place of a shard ID, so no release takes it for the drain of a shard.
    """
    return Drain(handoff.name, handoff.epoch, "")


class Drains(tuple[Drain, ...]):
    """Records, with the last to arrive first. Their epochs tell no age, because a source takes none."""

    @cached_property
    def shard_ids(self) -> frozenset[str]:
        """The drained shards, and the migrations that have a receipt."""
        return frozenset(drain.shard_id for drain in self)

    def merge(self, other: Drains) -> Drains:
        """Return the union. The records that `other` lists before any of ours count as the newest."""
        known = set(self)
        newest = takewhile(lambda drain: drain not in known, other)
        return Drains(dict.fromkeys((*newest, *self, *other)))

    def __str__(self) -> str:
        return "+".join(map(str, self))

    def encode(self) -> bytes:
        return str(self).encode()


NO_DRAINS = Drains()


def parse_drains(text: str) -> Drains:
    """Parse `shard/epoch/ancestry[+shard/epoch/ancestry...]`. Raises ValueError."""
    return Drains(map(_parse_drain, text.split("+")))


def _parse_drain(text: str) -> Drain:
    shard_id, epoch, ancestry = text.split("/")
    if not ANCESTRY_SYNTAX.fullmatch(ancestry):
        raise ValueError(f"{ancestry[:50]!r} is not a valid ancestry")
    return Drain(parse_id(shard_id), parse_number(epoch), ancestry)
