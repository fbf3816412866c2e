"""Reads from a file's header which of its keys no client could read, and what a kept copy has.

A file marks such keys with the handoffs of its migrations, and with the field `KEPT_FIELD`.
Sets of slots are integers with one bit for each.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import reduce
from operator import or_
from typing import NamedTuple

from shoal.cluster.state.handoff_state import (
    HANDOFFS_FIELD,
    Handoff,
    Stage,
    format_ranges,
    parse_handoffs,
    parse_ranges,
)

KEPT_FIELD = b"shoal-kept"
"""A `Keeping` and its slots, such as `pending:0-9:20-29`."""
PUBLISHED_HANDOFFS_FIELD = b"shoal-published-handoffs"
"""The handoffs that the replication stream has last carried, if the node's own are others."""
_WITHHELD_FIELD = b"shoal-withheld-handoffs"
"""In snapshots of 0.7: more handoffs, whose keys were on their way to a kept copy."""


class Keeping(Enum):
    """What the slots of `KEPT_FIELD` are to a file."""

    PENDING = "pending"
    """In a node's data file: their keys have yet to go to a kept copy."""
    STRAY = "stray"
    """In a kept copy, like the following: other shards had these slots."""
    MIGRATION = "migration"
    """A crash or a failover has interrupted their migration."""
    UNSERVED = "unserved"
    """The file from which the node started has marked them as not served."""
    FULL_SYNC = "full-sync"
    """A full sync was about to replace the dataset."""


class Unserved(NamedTuple):
    """The slots whose keys a file marks as not served."""

    slots: int = 0
    partial: int = 0
    """Those in which a value may lack its end."""


def format_kept(keeping: Keeping, slots: int) -> bytes:
    return f"{keeping.value}:{format_ranges(slots)}".encode()


def parse_kept(fields: Mapping[bytes, bytes]) -> tuple[Keeping | None, int]:
    """Return the value of `KEPT_FIELD`, or None without slots if the field is missing or invalid."""
    word, _, ranges = fields.get(KEPT_FIELD, b"").decode("latin-1").partition(":")
    with suppress(ValueError):
        return Keeping(word), parse_ranges(ranges) if ranges else 0
    return None, 0


def pending_slots(fields: Mapping[bytes, bytes]) -> int:
    """Return the slots whose keys the writer of a file had yet to move to a kept copy."""
    if KEPT_FIELD not in fields:
        return 0
    keeping, slots = parse_kept(fields)
    return slots if keeping is Keeping.PENDING else 0


def find_unserved(fields: Mapping[bytes, bytes], *, is_aof: bool = False) -> Unserved:
    """Return what these fields mark. For an AOF, they are those of its last records."""
    slots = pending_slots(fields)
    handoffs = handoffs_of_data(fields)
    withheld = read_handoffs(fields.get(_WITHHELD_FIELD, b""))
    for handoff in handoffs:
        # Redis goes on reporting a migration that has ended, and its AOF does not record the end of one.
        is_current = handoff.has_peer or (handoff.stage is Stage.ARRIVING and not is_aof)
        if is_current and marks_unserved(handoff):
            slots |= handoff.slots
    for handoff in withheld:
        slots |= handoff.slots
    return Unserved(slots, slots & partial_slots([*handoffs, *withheld]))


def handoffs_of_data(fields: Mapping[bytes, bytes]) -> tuple[Handoff, ...]:
    """Return the handoffs as they were at the last write in a file."""
    return read_handoffs(fields.get(PUBLISHED_HANDOFFS_FIELD, fields.get(HANDOFFS_FIELD, b"")))


def partial_slots(handoffs: Iterable[Handoff]) -> int:
    """Return the slots of the imports in which a value may lack its end."""
    return reduce(or_, (handoff.slots for handoff in handoffs if handoff.may_be_partial), 0)


def marks_unserved(handoff: Handoff) -> bool:
    """Whether a handoff's keys have left or are incomplete. A complete import counts as served."""
    if handoff.stage is Stage.ARRIVING:
        return handoff.may_be_partial
    return handoff.stage not in (Stage.LEAVING, Stage.ACCEPTED)


def read_handoffs(text: bytes) -> tuple[Handoff, ...]:
    """Parse the value of a field. Those of a later release count as none."""
    with suppress(ValueError):
        return parse_handoffs(text.decode("latin-1"))
    return ()
