"""Loads the dataset from disk: at startup, and for DEBUG RELOAD and DEBUG LOADAOF.

Meanwhile, INFO reports progress and most commands get LOADING. A starting node joins the cluster bus only
afterwards.

A function that returns `Slices` is a generator, which yields after each chunk of a file. `saved` is the
parsed nodes.conf, if there is one. Its `CleanStop` records the replication offset at the last orderly
shutdown.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cluster.state.handoff_state import format_ranges
from shoal.node.persistence.errors import NewerFormatError, RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.runtime.disk import placed_snapshot
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.aof_loader import AofLoader, LoadingFailed
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.rdb_saver import RdbSaver
from shoal.node.runtime.disk.skipped_data import keep_if_skipped
from shoal.node.runtime.disk.slices import Slices, after_loading, bytes_to_load
from shoal.node.runtime.process.log import Log
from shoal.node.runtime.process.working_directory import located
from shoal.node.runtime.system import System
from shoal.node.server.config.config import Config
from shoal.node.server.jobs.index_filling import fill_indexes
from shoal.node.server.server import Server
from shoal.node.server.state.arbiter import Reload
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.cluster.state.saved import SavedConfig


async def load_at_startup(server: Server, log: Log, aof: AppendOnlyFile, saved: SavedConfig | None) -> None:
    """Load the AOF if it is enabled, otherwise the snapshot. Raises LoadingFailed or RdbError."""
    system = aof.directory.disk.system
    server.rdb.mark_saved(server.keyspace)  # loaded data counts as saved
    is_replica = starts_as_replica(server.config, saved)
    stop = saved.clean_stop if saved is not None else None
    if saved is not None:
        placed_snapshot.protect(server, log, aof.directory.disk, saved)
    if server.config.appendonly:
        await _load_in_slices(AofLoader(server, aof.directory, log).run(), server, system)
        # Continue at the offset of the clean stop, if the files match its record.
        server.replication.files_loaded(stop, is_replica=is_replica)
        try:
            aof.open_at_start()
        except OSError as error:
            raise LoadingFailed(f"Can't open the append-only file: {error}") from None
    else:
        loading = _load_last_snapshot(server, log, aof.directory.disk, saved)
        await _load_in_slices(loading, server, system)
        server.replication.files_loaded(stop, is_replica=is_replica)
    # The files of Redis or Valkey may record an unfinished import of slots. With a nodes.conf,
    # `join_cluster` deals with its keys instead.
    for handoff in server.replication.loaded_imports if saved is None else ():
        log.warning(
            f"The files were saved during an import of the slots {format_ranges(handoff.slots)}."
            " The keys of these slots are loaded, but may be incomplete or outdated."
        )
    # Continue the records of the data's age and of its replication IDs, by which nodes compare their copies.
    server.replication.stamps.files_loaded()
    server.replication.positions.files_loaded()
    system.freeze_existing_objects()  # the garbage collector never scans the loaded data


def _load_last_snapshot(server: Server, log: Log, disk: Disk, saved: SavedConfig | None) -> Slices[None]:
    """Load the RDB file if it exists.

    A replica keeps expired keys until its primary sends DEL. A primary drops them and propagates a DEL for
    each, because its replicas may continue from the snapshot's offset. After a clean stop, a primary with
    replicas keeps them too, because it may have to continue from that offset itself.
    """
    is_replica = starts_as_replica(server.config, saved)
    stop = saved.clean_stop if saved is not None else None
    may_be_replaced = saved is not None and stop is not None and saved.has_replicas
    path = Path(server.config.dbfilename)
    if not server.config.dbfilename or not disk.exists(path):
        return
    started = disk.system.monotonic()
    try:
        loader = yield from load_rdb(server, path, keep_expired=is_replica or may_be_replaced, disk=disk)
        keep_if_skipped(loader, path, server.config, disk, log)
    except (RdbError, OSError) as error:
        if not isinstance(error, NewerFormatError):
            log.warning(f"Internal error in RDB reading: {error}")
        log.warning("Terminating server after rdb file reading failure.")
        raise RdbError(f"Fatal error loading the DB {path.absolute()}: {error}") from None
    server.context.records.load(loader.auxiliary)
    # Continue the file's replication history, so that a partial resync may follow.
    server.replication.resume(loader.auxiliary, is_replica=is_replica, stop=stop)
    for index, key in loader.expired:
        server.propagation.send_to_replicas([(b"DEL", key)], index)
    expired = len(loader.expired)
    server.rdb.keys_loaded = loader.loaded
    server.rdb.keys_expired = expired
    counts = f"keys loaded: {loader.loaded}, keys expired: {expired}"
    if loader.empty_keys:
        for key in loader.empty_keys:
            log.notice(f"RDB: skipping empty key: {key.decode('utf-8', 'replace')}")
        counts += f", empty keys skipped: {len(loader.empty_keys)}"
    log.notice(f"Done loading RDB, {counts}.")
    log.notice(f"DB loaded from disk: {disk.system.monotonic() - started:.3f} seconds")


def starts_as_replica(config: Config, saved: SavedConfig | None) -> bool:
    """Whether nodes.conf, or `replicaof` outside a cluster, makes this node a replica."""
    if not config.cluster_enabled:
        return config.replicaof is not None
    return saved is not None and saved.is_replica


def load_rdb(
    server: Server, path: Path, *, keep_expired: bool, disk: Disk | None = None
) -> Slices[RdbLoader]:
    """Load an RDB file and return the loader with its counts. Raises RdbError or OSError."""
    config = server.config
    keyspace = server.keyspace
    disk = disk or Disk()
    loader = RdbLoader(keyspace, keep_expired=keep_expired, verify_checksum=config.rdbchecksum)
    try:
        with disk.open_to_read(path) as file:
            server.begin_loading(disk.size(path))
            while chunk := file.read(bytes_to_load(config)):
                keys = loader.feed(chunk)
                server.rdb.count_loaded(len(chunk))
                yield keys
    finally:
        server.end_loading()
    if not loader.reader.finished:
        raise RdbError("the file is cut short")
    keyspace.changes = 0
    return loader


async def _load_in_slices(loading: Slices[object], server: Server, system: System) -> None:
    """Run a load to its end, letting other tasks run between slices.

    The first `loading-process-events-interval-bytes` load without a break. So a client that connects to a
    small server at startup gets a slightly late reply instead of LOADING. A slow script is the exception.
    """
    config = server.config
    for keys in loading:
        progress = server.rdb.loading
        is_early = (
            progress is not None and progress.loaded_bytes < config.loading_process_events_interval_bytes
        )
        if not is_early or config.key_load_delay > 0 or server.suspension.is_suspended:
            await after_loading(config, keys, system)
        while server.keyspace.fills_indexes:  # an index that was complete before the restart is so after it
            fill_indexes(server.context)
            await system.checkpoint()


async def reload_aof(server: Server, log: Log, aof: AppendOnlyFile, waiting: Session) -> None:
    """DEBUG LOADAOF: replace the dataset with the AOF's, as a restart would."""
    reply: Reply = OK
    aof.flush()
    _clear(server)
    try:
        await _load_in_slices(AofLoader(server, aof.directory, log).run(), server, aof.directory.disk.system)
    except (LoadingFailed, OSError) as error:
        log.warning(str(error))
        reply = CommandError("ERR Error trying to load the AOF files, check server logs.")
    finally:
        server.end_loading()
    server.blocked.end_wait(waiting, reply)


async def reload_rdb(server: Server, log: Log, saver: RdbSaver, request: Reload, waiting: Session) -> None:
    """DEBUG RELOAD: replace the dataset with the RDB file's, or merge the file into it."""
    reply: Reply = OK
    try:
        if request.save and not saver.save_now():
            raise OSError("it could not be written")
        if request.flush:
            _clear(server)
            loading = _load_and_warn(server, saver, log, adopts_pops=not request.save)
            await _load_in_slices(loading, server, saver.disk.system)
        else:
            _merge_rdb(server, saver.path, replace=request.merge)
        server.rdb.changes_saved = server.keyspace.changes
    except (RdbError, CommandError, OSError) as error:
        log.warning(f"Cannot load {saver.path}: {error}")
        reply = CommandError("ERR Error trying to load the RDB dump, check server logs")
    finally:
        server.end_loading()
    server.blocked.end_wait(waiting, reply)


def _clear(server: Server) -> None:
    server.keyspace.flush()
    server.keyspace.functions = ()
    server.keyspace.set_module_data({})


def _load_and_warn(server: Server, saver: RdbSaver, log: Log, *, adopts_pops: bool) -> Slices[None]:
    """Load an RDB file, and log what was left out, as at startup.

    With `at-least-once-pops`, the file lists the popped elements that no client has acknowledged.
    `adopts_pops` returns them to their lists. That is wrong for a file just saved, whose clients still run.
    """
    loader = yield from load_rdb(server, saver.path, keep_expired=False, disk=saver.disk)
    if adopts_pops:
        server.pop_log.load(loader.auxiliary)
    for text in loader.warnings:
        log.warning(text)


def _merge_rdb(server: Server, path: Path, *, replace: bool) -> None:
    """Add the file's contents to the dataset, all or nothing."""
    with closing(server.keyspace.empty_copy()) as loaded:
        loader = RdbLoader(loaded, verify_checksum=server.config.rdbchecksum)
        loader.feed(located(path).read_bytes())
        if not loader.reader.finished:
            raise RdbError("the file is cut short")
        if not replace and server.keyspace.shares_keys_with(loaded):
            raise RdbError("a key of it is there already")
        server.scripts.functions.restore(loaded.functions, flush=False, replace=replace)
        server.keyspace.merge(loaded)
