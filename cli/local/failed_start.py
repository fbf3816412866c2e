"""Cleans up after a first `shoal up` that fails, so that the next may use other options. The logs stay."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from shoal.cli.local.folders import delete_certificates, delete_node
from shoal.cli.local.state import (
    LOG_FILE,
    SETTINGS_FILE,
    STATE_FILE,
    LocalCluster,
    load_state,
    locked,
    node_directory,
    writing_to,
)
from shoal.cli.supervisor.launch import OUTPUT_FILE

_KEPT = (SETTINGS_FILE, LOG_FILE, OUTPUT_FILE)


@contextmanager
def undoing_first_start(directory: Path, cluster: LocalCluster) -> Iterator[None]:
    """If new nodes never get ready in the block, delete the empty snapshots and the like that they wrote."""
    is_new = _is_blank(directory, cluster)
    try:
        yield
    finally:
        with suppress(OSError):
            if is_new and (last := load_state(directory)) and not last.formed and not last.alive:
                for port in last.ports:
                    delete_node(node_directory(directory, port), last, kept=_KEPT)


def forget_failed_start(directory: Path) -> None:
    """Make the folder new again, unless it holds anything that a node could load."""
    with locked(directory):
        cluster = load_state(directory)
        if cluster is None or not _is_blank(directory, cluster):
            return
        with writing_to(directory):
            for port in cluster.ports:
                delete_node(node_directory(directory, port), cluster)
            if cluster.tls:
                delete_certificates(directory)
            (directory / STATE_FILE).unlink()


def _is_blank(directory: Path, cluster: LocalCluster) -> bool:
    """Whether the cluster never formed, is stopped, and has only configuration files and logs."""
    files = (path for port in cluster.ports for path in node_directory(directory, port).glob("*"))
    is_unused = cluster.owns_folders and not cluster.formed and not cluster.alive
    return is_unused and all(path.name in _KEPT for path in files)
