"""The record that a shard has given away all its keys, as nodes.conf and the cluster bus carry it."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.state.markers import parse_id, parse_number

MODULE_ID = int.from_bytes(b"ShoalDrn")
"""The records travel as a MODULE message, which other servers and earlier releases ignore."""


class Drain(NamedTuple):
    """The primary of `shard_id` has given up its last slot and had no keys left, at this config epoch."""

    shard_id: str
    config_epoch: int


class Drains(frozenset[Drain]):
    def __str__(self) -> str:
        return "+".join(f"{shard_id}/{epoch}" for shard_id, epoch in sorted(self))

    def encode(self) -> bytes:
        return str(self).encode()


NO_DRAINS = Drains()


def parse_drains(text: str) -> Drains:
    """Parse `shard/epoch[+shard/epoch...]`. Raises ValueError."""
    pairs = (entry.split("/") for entry in text.split("+"))
    return Drains(Drain(parse_id(shard_id), parse_number(epoch)) for shard_id, epoch in pairs)
