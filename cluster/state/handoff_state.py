"""Handoffs: the saved state of atomic slot migrations, and its text form.

A handoff belongs to a shard. The primary writes it, and each replica keeps a copy in its own nodes.conf. The
rules are in handoffs.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import Enum

from shoal.cluster.slot_sets import ranges_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT
from shoal.support.lazy_dataclasses import dataclass

HANDOFFS_FIELD = b"shoal-handoffs"
"""The auxiliary field of a snapshot that holds the handoffs."""
WITHHELD_HANDOFFS_FIELD = b"shoal-withheld-handoffs"
"""The auxiliary field for the handoffs that a replica must not adopt. Only `shoal restore` reads it."""
FOREIGN_PEER = "0" * 40
"""The peer of a handoff that comes from Redis or Valkey. No node has this ID, so none is asked about it."""

_match_handoff = re.compile(
    r"([0-9a-z]{40}):([a-z]+):([0-9a-z]{40}):([0-9a-z]{40}|):([0-9]{1,19})((?::[0-9]{1,5}-[0-9]{1,5})+)"
).fullmatch


class Stage(Enum):
    """How far a migration has come. The first three are stages of the source, the others of the target."""

    LEAVING = "leaving"
    """The slots are paused, and the target may have permission to take them."""
    GIVEN = "given"
    """The target has claimed the slots. The source still has its copy."""
    TRIMMING = "trimming"
    """The source deletes its copy."""
    ARRIVING = "arriving"
    """The target receives keys."""
    ACCEPTED = "accepted"
    """The target has all keys and the permission to take the slots."""
    DISCARDING = "discarding"
    """The migration has failed, and the target deletes its copy."""


PAUSED_ON_SOURCE = (Stage.LEAVING, Stage.GIVEN)
"""The stages in which the source has its copy, but must not serve it."""
DELETING = (Stage.TRIMMING, Stage.ARRIVING, Stage.DISCARDING)
"""The stages in which a promoted replica deletes its copy."""


@dataclass(frozen=True, slots=True)
class Handoff:
    """One side's state of one migration."""

    name: str
    """The migration's ID, which is the same on both sides."""
    stage: Stage
    slots: int
    """As a bit set."""
    peer: str
    """The ID of the node at the other end."""
    peer_shard: str
    """The peer's shard ID, which finds its successor after a failover."""
    epoch: int = 0
    """The epoch in which the source let the target claim the slots. The claim has a greater one."""

    @property
    def is_export(self) -> bool:
        return self.stage in (*PAUSED_ON_SOURCE, Stage.TRIMMING)


def format_handoffs(handoffs: Iterable[Handoff]) -> str:
    """Format handoffs as one word: `name:stage:peer:shard:epoch:0-9:20-29,...`."""
    return ",".join(
        f"{each.name}:{each.stage.value}:{each.peer}:{each.peer_shard}:{each.epoch}:{format_ranges(each.slots)}"
        for each in handoffs
    )


def parse_handoffs(text: str) -> tuple[Handoff, ...]:
    """The reverse of `format_handoffs`. Raises ValueError."""
    return tuple(map(_parse, text.split(","))) if text else ()


def _parse(text: str) -> Handoff:
    match = _match_handoff(text)
    if match is None:
        raise ValueError(f"{text[:200]!r} is not the record of a slot migration")
    name, stage, peer, shard, epoch, slots = match.groups()
    return Handoff(name, Stage(stage), parse_ranges(slots[1:]), peer, shard, int(epoch))


def format_ranges(slots: int) -> str:
    return ":".join(f"{first}-{last}" for first, last in ranges_of(slots))


def parse_ranges(text: str) -> int:
    """Parse `0-9:20-29` into a slot set. Raises ValueError."""
    ranges = [(int(first), int(last)) for first, last in (each.split("-") for each in text.split(":"))]
    if not all(first <= last < SLOT_COUNT for first, last in ranges):
        raise ValueError("a slot migration has an invalid range of slots")
    return ranges_to_bits(ranges)
