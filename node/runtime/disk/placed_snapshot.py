"""Tells a cluster node's own snapshot from a *placed* one, which an operator has put into its folder.

How it arises: the usual restore for Redis stops the nodes, copies a backup to dump.rdb, and starts them.
Why it matters: the node may be a replica by now, or load its AOF instead. Its next save then overwrites what
may be the operator's only copy.
The rule:
- Each snapshot has a *signature*: the ID of its node and a time, which only grows. nodes.conf records that
  time once the file is in place. So the node's own file has its ID, and that time or a later one.
- A placed file that the node does not load becomes a kept copy at once.
- One that it loads is kept if a full sync or a drain is about to delete its keys (see `last_copy.py`).
  Until that is decided, the node's snapshots count as placed too.

The signature also shows whether the node's own file is *incidental*: saved for a full sync or a failover, by
a node without persistence. Such data may be of any age, and Redis serves it only on a primary. So a replica
deletes that file at its start. Otherwise its empty primary would yield to it. A clean stop deletes it
if it lacks later writes.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_reader import Auxiliary, RdbReader
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.runtime.disk.kept_copies import how_to_restore, kept_path

if TYPE_CHECKING:
    from shoal.cluster.state.saved import SavedConfig
    from shoal.node.runtime.disk.disk import Disk
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server

SIGNATURE = b"shoal-saved-by"
INCIDENTAL = b"shoal-incidental"
HEADER_BYTES = 512
"""Both fields lie within these first bytes."""


def next_save_ms(server: Server) -> int:
    """Return the time for the signature of a new snapshot, or 0 outside a cluster."""
    if server.cluster is None:
        return 0
    return max(server.keyspace.now_ms, server.cluster.view.last_save_ms + 1)


def signature_fields(server: Server, save_ms: int) -> dict[bytes, bytes]:
    if server.cluster is None:
        return {}
    author = "placed" if server.replication.last_copy.has_placed_data else server.cluster.view.myself.id
    fields = {SIGNATURE: b"%b/%d" % (author.encode(), save_ms)}
    return fields | {INCIDENTAL: b"1"} if server.rdb.is_incidental else fields


def protect(server: Server, log: Log, disk: Disk, saved: SavedConfig) -> None:
    """Before loading: see that a placed snapshot is not overwritten unnoticed. Raises LoadingFailed.

    A replica also deletes its own snapshot here, if that is incidental.
    """
    config = server.config
    if not config.dbfilename:
        return
    path = Path(config.dir) / config.dbfilename
    try:
        header = _read_header(disk, path)
    except OSError:
        return
    if not _is_placed(header.get(SIGNATURE, b""), saved.own_id, saved.last_save_ms):
        server.rdb.is_incidental = INCIDENTAL in header and not (config.save or config.appendonly)
        if server.rdb.is_incidental and saved.is_replica:
            log.notice(f"Deleting {path}, which this node without persistence has saved for replication.")
            disk.discard(path)
        return
    found = f"{path} is not the snapshot that this node has saved last."
    if not config.appendonly:
        server.replication.last_copy.has_placed_data = True
        log.notice(f"{found} Its keys stay only if this node serves as a primary.")
    elif not config.replica_kept_copies:
        log.warning(f"{found} The node loads its AOF instead, and its next save overwrites that file.")
    else:
        kept = _move_aside(server, disk, path)
        log.warning(
            f"{found} The node loads its AOF instead. The keys are kept in {kept}. {how_to_restore(kept)}"
        )
        server.replication.last_copy.unreported_copy = str(kept)


def is_own_file(server: Server, disk: Disk, path: Path) -> bool:
    """Whether a running cluster node's last save is still in place."""
    assert server.cluster is not None
    view = server.cluster.view
    try:
        signature = _read_header(disk, path).get(SIGNATURE, b"")
    except OSError:
        return False
    return not _is_placed(signature, view.myself.id, view.last_save_ms)


def _is_placed(signature: bytes, own_id: str, last_save_ms: int) -> bool:
    """Whether a file with this signature is not this node's last save. Earlier releases have signed none."""
    if not signature:
        return bool(last_save_ms)
    author, _, save_ms = signature.partition(b"/")
    return author != own_id.encode() or not save_ms.isdigit() or int(save_ms) < last_save_ms


def _read_header(disk: Disk, path: Path) -> dict[bytes, bytes]:
    """Return the auxiliary fields at the start of a file. Raises OSError."""
    with disk.open_to_read(path) as file:
        header = file.read(HEADER_BYTES)
    reader = RdbReader(verify_checksum=False)
    fields = {}
    with suppress(RdbError):
        for at in range(len(header)):  # so that an error behind the signature does not hide it
            for event in reader.feed(header[at : at + 1]):
                if type(event) is Auxiliary:
                    fields[event.name] = event.value
    return fields


def _move_aside(server: Server, disk: Disk, path: Path) -> Path:
    """Give the file the name of a kept copy. That needs no space, so it may exceed `replica-kept-copies`."""
    names = (kept_path(server.config, number) for number in count(1))
    try:
        kept = next(name for name in names if not disk.exists(name))
        disk.rename(path, kept)
        disk.sync_directory(path.parent)
    except OSError as error:
        raise LoadingFailed(f"Move {path} away, or a save of this node would overwrite it: {error}") from None
    return kept
