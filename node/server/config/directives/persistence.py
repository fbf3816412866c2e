"""Directives for snapshots and the AOF."""

from __future__ import annotations

import posixpath

from shoal.node.server.config.directive_syntax import SavePoints
from shoal.node.server.config.directive_types import (
    INT_MAX,
    LONG_MAX,
    Choice,
    DirectiveError,
    Integer,
    Memory,
    PlainMemory,
    Text,
    YesNo,
)


def _file_name(name: str, directive: str, kind: str) -> None:
    if not name:
        raise DirectiveError(f"{directive} can't be empty")
    if "/" in name:
        raise DirectiveError(f"{directive} can't be a path, just a {kind}")


def _dbfilename(name: str) -> None:
    if "/" in name:
        raise DirectiveError("dbfilename can't be a path, just a filename")


class WorkingDirectory(Text):
    """A directory. Each line acts like `cd`: a relative path starts from the previous value."""

    def joined(self, earlier: str, later: str) -> str:
        return posixpath.join(earlier, later)


class PersistenceDirectives:
    dir = WorkingDirectory(".", protected=True, refused_while_loading=True)
    dbfilename = Text("dump.rdb", _dbfilename, protected=True)
    save = SavePoints(((3600, 1), (300, 100), (60, 10000)), shareable=True)
    rdbchecksum = YesNo(True, mutable=False)
    rdbcompression = YesNo(True, caveat="for files; pure Python compresses only long runs of zeros")
    rdb_version_check = Choice(
        "strict",
        ("strict", "relaxed"),
        caveat="none: a snapshot of an unknown version is refused, for its contents may be unknown too",
        origin="newer",
    )
    rdb_field_expiry_format = Choice("redis", ("redis", "valkey"), origin="shoal")
    rdb_listpack_format = Choice("padded", ("padded", "minimal"), origin="shoal")
    rdb_del_sync_files = YesNo(False)
    rdb_save_incremental_fsync = YesNo(True)
    stop_writes_on_bgsave_error = YesNo(True, shareable=True)
    sanitize_dump_payload = Choice(
        "no",
        ("no", "yes", "clients"),
        caveat="none: what RESTORE and a snapshot hold is always checked in full",
    )
    rdb_key_save_delay = Integer(0, -INT_MAX - 1, INT_MAX, hidden=True)
    key_load_delay = Integer(0, -INT_MAX - 1, INT_MAX, hidden=True)
    loading_process_events_interval_bytes = PlainMemory(
        2 << 20,
        1024,
        INT_MAX,
        hidden=True,
        caveat="differs: clients are served at least every 64 KiB",
    )

    appendonly = YesNo(False, refused_while_loading=True)
    appendfilename = Text(
        "appendonly.aof", lambda name: _file_name(name, "appendfilename", "filename"), mutable=False
    )
    appenddirname = Text(
        "appendonlydir", lambda name: _file_name(name, "appenddirname", "dirname"), mutable=False
    )
    appendfsync = Choice("everysec", ("everysec", "always", "no"), shareable=True)
    no_appendfsync_on_rewrite = YesNo(False, shareable=True)
    auto_aof_rewrite_percentage = Integer(100, shareable=True)
    auto_aof_rewrite_min_size = Memory(64 << 20, 0, LONG_MAX, shareable=True)
    aof_load_truncated = YesNo(True)
    aof_load_corrupt_tail_max_size = Integer(
        0, 0, LONG_MAX, caveat="none: a damaged AOF stops the start until it is repaired", origin="newer"
    )
    aof_use_rdb_preamble = YesNo(True)
    aof_timestamp_enabled = YesNo(False)
    aof_disable_auto_gc = YesNo(False)
    aof_rewrite_incremental_fsync = YesNo(True)

    shutdown_timeout = Integer(10, shareable=True)
