"""Nodes that have the only copy of their data. Commands that stop nodes leave these running."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path
from shlex import quote

from shoal.cli.errors import CliError
from shoal.cli.local.log_files import log_path
from shoal.cli.local.state import (
    LOG_FILE,
    LocalCluster,
    is_saving,
    load_state,
    log_tail,
    node_directory,
    require_state,
    was_renamed,
)
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import Address
from shoal.support.processes import ProcessIdentity

_CANNOT_SAVE = "Errors trying to shut down the server"
_STARTS = " is starting "
_LOG_LINES = 10_000
_FULL_BYTES = 1 << 20


def require_aofs_in_use(directory: Path, cluster: LocalCluster, ports: Sequence[int]) -> None:
    """Raise CliError if a running node appends to an AOF that has been deleted.

    A move to another file system copies the files, and deletes those that the nodes still append to.

    Such a node notices nothing. Without save rules, it would exit as if its data were safe.
    """
    for port in ports:
        if _has_lost_its_folder(cluster.process_of(port)):
            node_dir = node_directory(directory, port)
            storage = Storage.of(node_dir, cluster.directives, cluster.include_folder)
            if storage.uses_aof and storage.has_aof:
                raise CliError(
                    f"node {port} writes to a deleted AOF, and {node_dir} has only an older copy",
                    [
                        f"To keep the data, first run: shoal backup {Address(cluster.host, port)} FOLDER",
                        f"To lose the last writes: shoal kill {port} --dir {quote(str(directory))}",
                    ],
                )


def is_any_node_saving(directory: Path, within_seconds: float) -> bool:
    """Whether a node has recently written to a new snapshot or AOF, wherever its `dir` directive points."""
    if is_saving(directory, within_seconds):
        return True
    cluster = load_state(directory)
    if cluster is None:
        return False
    for port in cluster.ports:
        storage = Storage.of(node_directory(directory, port), cluster.directives, cluster.include_folder)
        if is_saving(storage.snapshot.parent, within_seconds):
            return True
    return False


def find_unsaved(directory: Path, hanging: Sequence[ProcessIdentity]) -> dict[int, ProcessIdentity]:
    """Return, by port, the nodes that have outlived SIGTERM because they cannot save.

    On a full disk or in a renamed folder, they may not even log that.
    """
    cluster = load_state(directory)
    if cluster is None:
        return {}
    node_dirs = {port: node_directory(directory, port) for port in cluster.ports}
    return {
        port: cluster.process_of(port)
        for port, node_dir in node_dirs.items()
        if cluster.process_of(port) in hanging and node_dir.exists()
        if has_refused_to_exit(node_dir, log_path(node_dir, cluster))
        or shutil.disk_usage(node_dir).free < _FULL_BYTES
        or was_renamed(directory)
    }


def has_refused_to_exit(node_dir: Path, log: Path | str = LOG_FILE) -> bool:
    """Whether the node has logged a refusal since its start. Its retries may have added many lines since."""
    for line in reversed(log_tail(node_dir, _LOG_LINES, log)):
        if _CANNOT_SAVE in line:
            return True
        if _STARTS in line:
            break
    return False


def explain_unsaved(directory: Path, unsaved: dict[int, ProcessIdentity]) -> CliError:
    """The error for a result of `find_unsaved`."""
    pids = ", ".join(str(process.pid) for process in unsaved.values())
    node_dir = node_directory(directory, min(unsaved))
    remedy = "give its folder the old name" if was_renamed(directory) else "remove the cause"
    return CliError(
        f"node {', '.join(map(str, unsaved))} cannot save its data, and still runs (pid {pids}); "
        f"{remedy} and try again, or end it with shoal kill, which loses what shoal backup has not copied",
        log_tail(node_dir, 4, log_path(node_dir, require_state(directory))),
    )


def _has_lost_its_folder(process: ProcessIdentity) -> bool:
    try:
        return process.is_alive() and not process.working_directory().exists()
    except OSError:  # it has just exited
        return False
