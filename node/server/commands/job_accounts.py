"""The memory that waits for a disk or another node, as INFO and MEMORY STATS name it."""

from __future__ import annotations

from typing import NamedTuple

from shoal.node.dataset.copies import CopyJob
from shoal.node.server.server import Server


class Account(NamedTuple):
    info_field: str
    stats_field: bytes


def held_by_jobs(server: Server) -> dict[Account, int]:
    """The names for a migration are Valkey's."""
    held_by = server.keyspace.copies.held_by
    replies = 0 if server.durable is None else server.durable.held.held_bytes
    return {
        Account("mem_rdb_copies", b"rdb.copies"): held_by(CopyJob.SAVE),
        Account("mem_aof_rewrite_copies", b"aof.rewrite.copies"): held_by(CopyJob.AOF_REWRITE),
        Account("mem_full_sync_copies", b"fullsync.copies"): held_by(CopyJob.FULL_SYNC),
        Account("mem_cluster_slot_export", b"cluster.slot_export"): held_by(CopyJob.MIGRATION),
        Account("mem_held_replies", b"held.replies"): replies,
        Account("mem_remembered_pops", b"remembered.pops"): server.context.pops.memory_bytes,
    }
