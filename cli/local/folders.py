"""Which files in a cluster's directory belong to `shoal up`. It takes over and deletes no others."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from glob import escape
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local import certificates
from shoal.cli.local.state import (
    LOG_FILE,
    REPLACES_FILE,
    SETTINGS_FILE,
    STATE_FILE,
    LocalCluster,
    default_root,
    make_private,
    node_directory,
)
from shoal.cli.local.storage import UNUSED_AOF_SUFFIX, Storage
from shoal.cli.supervisor.launch import OUTPUT_FILE

_OWN_FILES = (SETTINGS_FILE, REPLACES_FILE, LOG_FILE, OUTPUT_FILE)
_TEMPORARY = (
    "temp-[0-9]*.rdb",
    "temp-rewriteaof-*.aof",
    f"{SETTINGS_FILE}.[0-9]*.tmp",
    f"{SETTINGS_FILE}.tmp-[0-9]*",
)
_AOF_ENDINGS = ("", ".manifest", ".off", ".[0-9]*.base.rdb", ".[0-9]*.base.aof", ".[0-9]*.incr.aof")


def require_unused(directory: Path, ports: Iterable[int]) -> None:
    """Raise CliError if the folder of a new node holds anything."""
    for port in ports:
        node_dir = node_directory(directory, port)
        if node_dir.exists() and (not node_dir.is_dir() or any(node_dir.iterdir())):
            raise CliError(
                f"{node_dir} is not empty, and shoal up did not make it; "
                "move it away, or choose another --dir or --port"
            )


def require_own_folders(directory: Path, cluster: LocalCluster) -> None:
    """Raise CliError if the nodes' folders may hold another program's files.

    Earlier releases wrote cluster.json for any folder, even if the start then failed.
    """
    if cluster.owns_folders:
        return
    for port in cluster.ports:
        node_dir = node_directory(directory, port)
        storage = Storage.of(node_dir, cluster.directives)
        known = {*_node_files(node_dir, storage), *(node_dir / name for name in _OWN_FILES)}
        if storage.has_aof or set(node_dir.glob("*")) - known:
            raise CliError(
                f"{node_dir} holds files that shoal up may not have made; choose another --dir or --port"
            )


def close_folders(directory: Path, cluster: LocalCluster) -> None:
    """Make the tool's existing folders private. The user may have made a --dir, so that keeps its mode."""
    for port in cluster.ports:
        make_private(node_directory(directory, port))
    with suppress(CliError):  # the user has no home folder
        if directory.parent == default_root():
            make_private(directory)
            make_private(directory.parent)


def is_emptied(directory: Path, cluster: LocalCluster) -> bool:
    """Whether the folders of all nodes are missing or empty, although the server has run."""
    files = (path for port in cluster.ports for path in node_directory(directory, port).glob("*"))
    return cluster.formed and not any(files)


def delete_cluster(directory: Path, cluster: LocalCluster) -> list[Path]:
    """Delete the files that the tool and its nodes wrote. Returns the folders that hold other files too."""
    folders = [node_directory(directory, port) for port in cluster.ports]
    for node_dir in folders:
        delete_node(node_dir, cluster)
    if cluster.tls:
        folders.append(delete_certificates(directory))
    _delete([directory / STATE_FILE], [directory])
    return [folder for folder in folders if folder.exists()]


def delete_certificates(directory: Path) -> Path:
    """Delete the TLS files. Return their folder, which stays if it holds other files."""
    folder = directory / certificates.FOLDER
    _delete([folder / name for name in certificates.FILES], [folder])
    return folder


def delete_node(node_dir: Path, cluster: LocalCluster, *, kept: Collection[str] = ()) -> None:
    """Delete the files of one node except the `kept` ones, and its folder if that holds no others."""
    files = []
    folders = []
    if cluster.owns_folders:
        storage = Storage.of(node_dir, cluster.directives, cluster.include_folder)
        files = [path for path in _node_files(node_dir, storage) if _is_inside(path, node_dir)]
        folders = [path for path in _aof_folders(storage) if _is_inside(path, node_dir)]
    _delete([*files, *(node_dir / name for name in _OWN_FILES if name not in kept)], [*folders, node_dir])


def _delete(files: Iterable[Path], folders: Iterable[Path]) -> None:
    for path in files:
        with suppress(FileNotFoundError, NotADirectoryError):
            path.unlink()
    for folder in folders:
        with suppress(OSError):
            folder.rmdir()


def _is_inside(path: Path, node_dir: Path) -> bool:
    """Whether a path is within the node's folder. A directive can put a file anywhere."""
    return path.is_relative_to(node_dir) and ".." not in path.relative_to(node_dir).parts


def _aof_folders(storage: Storage) -> list[Path]:
    folder = storage.aof_folder
    return [folder, *folder.parent.glob(f"{escape(folder.name)}{UNUSED_AOF_SUFFIX}[0-9]*")]


def _node_files(node_dir: Path, storage: Storage) -> list[Path]:
    """List the data files and temporary files that a node may have written."""
    nodes = escape(storage.nodes_file.name)
    aof = escape(storage.aof_name)
    endings = ("reserve", "[12].reserve", "boot", "boot.tmp", "shared", "shared.tmp", "tmp-[0-9]*")
    beside = (*_TEMPORARY, *(f"{nodes}.{ending}" for ending in endings))
    in_aof = (*_TEMPORARY, f"temp-{aof}.*", *(aof + ending for ending in _AOF_ENDINGS))
    single_aofs = (aof, f"{aof}.tmp-[0-9]*", f"{aof}{UNUSED_AOF_SUFFIX}[0-9]*")
    return [
        storage.snapshot,
        *(path for pattern in single_aofs for path in storage.snapshot.parent.glob(pattern)),
        *storage.snapshot.parent.glob(f"{escape(storage.snapshot.name)}.kept-*"),
        storage.nodes_file,
        *(path for pattern in beside for path in node_dir.glob(pattern)),
        *(path for folder in _aof_folders(storage) for pattern in in_aof for path in folder.glob(pattern)),
    ]
