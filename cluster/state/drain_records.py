"""The record that a shard has given away all its keys, as nodes.conf and the cluster bus carry it."""

from __future__ import annotations

import re
from typing import NamedTuple

from shoal.cluster.state.markers import parse_id, parse_number

MODULE_ID = int.from_bytes(b"ShoalDrn")
"""The records travel as a MODULE message, which other servers and earlier releases ignore."""

ANCESTRY_SYNTAX = re.compile(r"[0-9A-Za-z:,-]*")


class Drain(NamedTuple):
    """The primary of `shard_id` has given up its last slot and had no keys left, at this config epoch."""

    shard_id: str
    config_epoch: int
    ancestry: str
    """Tells which writes that primary had. Only the server reads it (see `Dataset.ancestry`)."""


class Drains(frozenset[Drain]):
    def __str__(self) -> str:
        return "+".join(f"{shard_id}/{epoch}/{ancestry}" for shard_id, epoch, ancestry in sorted(self))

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
