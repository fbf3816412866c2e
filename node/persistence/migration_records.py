"""Reads what Redis and Valkey record of their atomic slot migrations, as handoffs.

Shoal records each side of such a migration in a handoff (`cluster/state/handoff_state.py`). Its stage is
ARRIVING while a target imports, DISCARDING after a failed import, and TRIMMING while a source deletes the
keys that it has given away.

Source: the snapshots and replication streams of Redis 8.8 and Valkey 9.1.
"""

from __future__ import annotations

import re

from shoal.cluster.state.handoff_state import FOREIGN_PEER, Handoff, Stage, parse_ranges
from shoal.node.persistence.rdb_source import RdbSource

REDIS_TASK_FIELD = b"cluster-asm-task"
"""The auxiliary field with the migration that Redis is running."""

_match_name = re.compile(rb"[0-9a-z]{40}").fullmatch


def foreign_handoff(name: bytes, stage: Stage, slots: int) -> Handoff:
    """Return the handoff for a migration of Redis or Valkey. `slots` is a bit set.

    Raises ValueError if nodes.conf could not hold the name.
    """
    if not _match_name(name):
        raise ValueError("a slot migration has an invalid name")
    return Handoff(name.decode(), stage, slots, FOREIGN_PEER, "")


def parse_redis_task(text: bytes) -> Handoff | None:
    """Parse `name:source:target:operation:state:0-9 20-29`. Raises ValueError.

    Returns None if the writer serves these slots: before an export has completed, or after an import has.
    """
    name, _source, _target, operation, state, ranges, *_ = text.split(b":")
    match operation, state:
        case b"import", b"completed":
            return None
        case b"import", b"failed" | b"canceled":
            stage = Stage.DISCARDING
        case b"import", _:
            stage = Stage.ARRIVING
        case b"migrate", b"completed":
            stage = Stage.TRIMMING
        case _:
            return None
    return foreign_handoff(name, stage, parse_ranges(":".join(ranges.decode().split())))


def read_valkey_import(source: RdbSource) -> Handoff:
    """Read the operands of the opcode for an unfinished import. Raises ValueError."""
    name = source.string()
    ranges = [f"{source.length()}-{source.length()}" for _ in range(source.length())]
    return foreign_handoff(name, Stage.ARRIVING, parse_ranges(":".join(ranges)))
