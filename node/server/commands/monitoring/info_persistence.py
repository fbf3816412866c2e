"""The section of INFO on snapshots, the AOF and loading."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.server.persistence.aof_state import AofMode, AofState
from shoal.node.server.persistence.rdb_state import Loading
from shoal.node.server.state.arbiter import SAVES, Arbiter, DatasetJob

if TYPE_CHECKING:
    from shoal.node.server.server import Server


def persistence_section(server: Server) -> str:
    state = server.rdb
    now = server.keyspace.now_ms // 1000
    arbiter = server.arbiter
    return (
        f"loading:{int(server.loading)}\r\n"
        f"async_loading:{int(_is_loading_async(server))}\r\n"
        f"{_snapshot_progress(server)}"
        f"rdb_changes_since_last_save:{server.keyspace.changes - state.changes_saved}\r\n"
        f"rdb_bgsave_in_progress:{int(arbiter.is_saving or arbiter.is_running(DatasetJob.DISKLESS_SYNC))}\r\n"
        f"rdb_last_save_time:{state.last_save_time}\r\n"
        f"rdb_last_bgsave_status:{'ok' if server.gates.last_save_ok else 'err'}\r\n"
        f"rdb_last_bgsave_time_sec:{state.last_save_seconds}\r\n"
        f"rdb_current_bgsave_time_sec:{arbiter.seconds(*SAVES)}\r\n"
        f"rdb_saves:{state.saves}\r\n"
        f"rdb_last_cow_size:{state.last_save_copied}\r\n"
        f"rdb_last_load_keys_expired:{state.keys_expired}\r\n"
        f"rdb_last_load_keys_loaded:{state.keys_loaded}\r\n"
        f"{_kept_copies(server)}"
        f"{_aof(server.aof, arbiter)}"
        "module_fork_in_progress:0\r\n"
        f"{_loading(state.loading, now)}"
    )


def _kept_copies(server: Server) -> str:
    """The fields about old datasets that were saved aside before their deletion, if there were any."""
    last_copy = server.replication.last_copy
    if not (last_copy.files or last_copy.failures):
        return ""
    return (
        f"rdb_kept_copies:{len(last_copy.files)}\r\n"
        f"rdb_last_kept_copy_status:{'err' if last_copy.failures else 'ok'}\r\n"
    )


def _snapshot_progress(server: Server) -> str:
    """The progress of the oldest running snapshot.

    The copy-on-write fields count values that were copied before a write, since there are no forked pages.
    """
    snapshot = next(iter(server.keyspace.snapshots), None)
    written = total = copied = 0
    if snapshot is not None:
        written = snapshot.keys_written
        total = snapshot.total
        copied = snapshot.copied
    return (
        f"current_cow_peak:{copied}\r\n"
        f"current_cow_size:{copied}\r\n"
        "current_cow_size_age:0\r\n"
        f"current_fork_perc:{100 * written / max(total, 1):.2f}\r\n"
        f"current_save_keys_processed:{written}\r\n"
        f"current_save_keys_total:{total}\r\n"
    )


def _loading(loading: Loading | None, now: int) -> str:
    """The progress of loading, and the remaining time at the rate so far."""
    if loading is None:
        return ""
    loaded = loading.loaded_bytes
    total = loading.total_bytes
    seconds = max(now - loading.since, 1)
    return (
        f"loading_start_time:{loading.since}\r\n"
        f"loading_total_bytes:{total}\r\n"
        "loading_rdb_used_mem:0\r\n"
        f"loading_loaded_bytes:{loaded}\r\n"
        f"loading_loaded_perc:{100 * loaded / max(total, 1):.2f}\r\n"
        f"loading_eta_seconds:{max(total - loaded, 0) * seconds // loaded if loaded else -1}\r\n"
    )


def _aof(aof: AofState, arbiter: Arbiter) -> str:
    # A client that has just turned the AOF on waits for `aof_rewrite_in_progress:0`, maybe in this same turn.
    is_starting = arbiter.is_starting(DatasetJob.REWRITE)
    is_scheduled = arbiter.is_scheduled(DatasetJob.REWRITE) and not is_starting
    seconds = 0 if is_starting else arbiter.seconds(DatasetJob.REWRITE)
    is_on = aof.state is not AofMode.OFF
    lines = (
        f"aof_enabled:{int(is_on)}\r\n"
        f"aof_rewrite_in_progress:{int(is_starting or arbiter.is_running(DatasetJob.REWRITE))}\r\n"
        f"aof_rewrite_scheduled:{int(is_scheduled)}\r\n"
        f"aof_last_rewrite_time_sec:{aof.last_rewrite_seconds}\r\n"
        f"aof_current_rewrite_time_sec:{seconds}\r\n"
        f"aof_last_bgrewrite_status:{'ok' if aof.last_rewrite_ok else 'err'}\r\n"
        f"aof_rewrites:{aof.rewrites + is_starting}\r\n"
        f"aof_rewrites_consecutive_failures:{aof.failed_rewrites}\r\n"
        f"aof_last_write_status:{'ok' if aof.error is None else 'err'}\r\n"
    )
    if is_on:
        lines += (
            f"aof_current_size:{aof.current_size}\r\n"
            f"aof_base_size:{aof.base_size}\r\n"
            f"aof_pending_rewrite:{int(is_scheduled)}\r\n"
            f"aof_buffer_length:{aof.unwritten_bytes}\r\n"
            f"aof_pending_bio_fsync:{aof.pending_fsyncs}\r\n"
            f"aof_delayed_fsync:{aof.delayed_fsyncs}\r\n"
        )
    return lines


def _is_loading_async(server: Server) -> bool:
    """Whether a full sync is being received while the old dataset is still served."""
    primary_link = server.replication.primary_link
    return primary_link is not None and primary_link.incoming is not None and not server.loading
