"""Nodes that have the only copy of their data. Commands that stop nodes leave these running."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote

import trio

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
from shoal.cli.network.client import CONNECT_TIMEOUT
from shoal.cli.tasks import for_each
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
        folders = {storage.snapshot.parent}
        process = cluster.process_of(port)
        if process.is_alive():
            with suppress(OSError):
                folders.add(process.working_directory())  # CONFIG SET dir changes only this
        if any(is_saving(folder, within_seconds) for folder in folders):
            return True
    return False


async def find_unsaved(directory: Path, running: Sequence[ProcessIdentity]) -> dict[int, ProcessIdentity]:
    """Return, by port, the nodes that have outlived SIGTERM because they cannot save.

    A node that still serves its port does not hang, so it has refused to exit. A silent one may be
    blocked by its disk, so it counts too if its files show that it cannot save.
    """
    cluster = load_state(directory)
    if cluster is None:
        return {}
    ports = [port for port in cluster.ports if cluster.process_of(port) in running]
    responses = await for_each([Address(cluster.host, port) for port in ports], is_responsive)
    unsaved = {}
    for port, responds in zip(ports, responses, strict=True):
        process = cluster.process_of(port)
        if not (process.is_alive() and node_directory(directory, port).exists()):
            continue
        if responds or _has_signs_of_failed_save(directory, cluster, port):
            unsaved[port] = process
    return unsaved


async def is_responsive(address: Address, timeout: float = CONNECT_TIMEOUT) -> bool:
    """Whether a server reacts when a client hangs up. The kernel accepts connections even for a hung one.

    Unlike PING, this needs no password or certificate, and works during CLIENT PAUSE.
    """
    with trio.move_on_after(timeout), suppress(OSError):
        async with await trio.open_tcp_stream(address.host, address.port) as stream:
            with suppress(trio.BrokenResourceError):  # a reset is a reaction too
                await stream.send_eof()
                await stream.receive_some()
            return True
    return False


def _has_signs_of_failed_save(directory: Path, cluster: LocalCluster, port: int) -> bool:
    """Whether a node has logged a refusal, or could not: on a full disk or in a renamed folder."""
    node_dir = node_directory(directory, port)
    return (
        has_refused_to_exit(node_dir, log_path(node_dir, cluster))
        or shutil.disk_usage(node_dir).free < _FULL_BYTES
        or was_renamed(directory)
    )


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
