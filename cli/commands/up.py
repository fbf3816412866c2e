"""`shoal up`: start a cluster or a standalone server on this machine."""

from __future__ import annotations

import os
import shlex
import signal
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import trio

from shoal.cli.commands.lost_folders import replace_lost_nodes
from shoal.cli.commands.why import run_why
from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.banner import Banner, Start, read_banner
from shoal.cli.local.bus_secret import protect_bus
from shoal.cli.local.certificates import FOLDER, LOCAL_NAMES
from shoal.cli.local.choice import UpRequest, choose_cluster, choose_command, require_in_effect
from shoal.cli.local.default_ports import avoid_taken_defaults, require_port_if_moved
from shoal.cli.local.directives import effective_values, groups_of, without_secrets
from shoal.cli.local.failed_start import undoing_first_start
from shoal.cli.local.folders import close_folders, is_emptied, require_unused
from shoal.cli.local.hosts import RemoteAccess, choose_host, explain_wildcard, move_nodes
from shoal.cli.local.input_files import overridden
from shoal.cli.local.membership import Membership, read_membership, seed_addresses
from shoal.cli.local.nodes import LocalNodes, ServerCommand, stop_processes
from shoal.cli.local.port_change import change_ports, finish_port_change, shift_ports
from shoal.cli.local.ports import require_free_ports, require_free_socket
from shoal.cli.local.single_nodes import require_restartable, start_node
from shoal.cli.local.startup import NotReadyError, until_loaded, when_ready
from shoal.cli.local.state import (
    PRIVATE,
    LocalCluster,
    load_state,
    locked,
    node_directory,
    require_state,
    save_state,
)
from shoal.cli.local.storage_switch import turn_aof_off
from shoal.cli.local.voting import let_replicas_vote
from shoal.cli.local.watchdog import stop_nodes_if_killed
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.supervisor.signals import set_paused
from shoal.cli.tasks import first_of, stop_signals

_EXIT_WAIT_SECONDS = 1.0


async def run_up(
    request: UpRequest,
    directory: Path,
    port: int,
    credentials: Credentials,
    printer: Printer,
    *,
    detach: bool,
    ensure: bool,
) -> None:
    """Start the nodes, and supervise them unless `detach` is set. With `ensure`, they may run already."""
    with ExitStack() as starting:
        starting.enter_context(_reserved(directory))
        finish_port_change(directory)
        saved = load_state(directory)
        if not ensure and saved and saved.alive:
            raise CliError(
                f"a {saved.kind} is running from {directory}; stop it with shoal down --dir "
                f"{shlex.quote(str(directory))}, or add --ensure to start or resume only the nodes "
                "that need it; for a second one, choose another --port or --dir"
            )
        cluster = choose_cluster(request, directory, port)
        if ensure or not _is_interactive(printer):
            require_port_if_moved(request, cluster, directory)
        elif saved is None:
            cluster = avoid_taken_defaults(request, cluster, printer)
            require_unused(directory, cluster.ports)
        command = choose_command(request, cluster, directory, credentials)
        if cluster.alive and cluster.formed:
            require_in_effect(request, cluster, command)
            await _ensure_all_running(cluster, directory, credentials, printer)
            return
        await stop_processes(directory, cluster.alive)  # left by a first start that was killed
        _require_files(cluster, directory)
        cluster = _assign_addresses(request, cluster, directory, command, credentials, printer)
        _explain_settings(request, cluster, command, printer)
        command = protect_bus(directory, cluster, command, credentials, printer)
        with undoing_first_start(directory, cluster):
            await _start(cluster, directory, command, credentials, printer, starting, detach=detach)


def _is_interactive(printer: Printer) -> bool:
    return printer.is_terminal and not printer.as_json and sys.stdin.isatty()


def _require_files(cluster: LocalCluster, directory: Path) -> None:
    """Raise CliError if all data is gone. The nodes would start without their keys and their password."""
    if is_emptied(directory, cluster):
        whose = "this server" if cluster.standalone else "all nodes"
        delete = f"shoal down --delete --dir {shlex.quote(str(directory))}"
        raise CliError(
            f"the files of {whose} are gone from {directory}; restore them, or give up their keys",
            [f"For a new {cluster.kind}, first run: {delete}"],
        )


def _assign_addresses(
    request: UpRequest,
    saved: LocalCluster,
    directory: Path,
    command: ServerCommand,
    credentials: Credentials,
    printer: Printer,
) -> LocalCluster:
    """Move the stopped cluster to the requested host and port. Raises CliError if a port is taken."""
    node_dir = node_directory(directory, saved.ports[0])
    access = RemoteAccess.of(saved, node_dir, command.directives, command.include_folder, credentials)
    cluster = choose_host(saved, request.host, access)
    members = read_membership(directory, saved)
    shift = request.port - cluster.ports[0] if request.port else 0
    shifted = shift_ports(cluster, shift)
    require_free_ports(shifted, [port + shift for port in members.ports], command.directives)
    require_free_socket(effective_values(node_dir, command.directives, command.include_folder))
    if cluster.formed and cluster.host != saved.host:
        printer.step(f"Moving the {cluster.kind} from {saved.host} to {cluster.host}")
        if not cluster.standalone:
            move_nodes(directory, saved, cluster.host, access.announced, members)
        save_state(directory, cluster)
        if cluster.tls and cluster.host not in LOCAL_NAMES:
            printer.warning(
                f"The certificates may not name {cluster.host}. For new ones, stop the nodes "
                f"and delete {directory / FOLDER}."
            )
    if shift:
        printer.step(f"Moving the {cluster.kind} from port {cluster.ports[0]} to port {shifted.ports[0]}")
        change_ports(directory, cluster, shifted)
    explain_wildcard(shifted, access, printer)
    return shifted


def _explain_settings(
    request: UpRequest, cluster: LocalCluster, command: ServerCommand, printer: Printer
) -> None:
    """Print the directives of this start, and warn of settings that may surprise the user."""
    if command.directives:
        printer.line(f"directives {shlex.join(without_secrets(command.directives))}")
    if names := overridden(command.directives, command.include_folder):
        printer.warning(
            f"shoal up sets these itself, and ignores them in included files: {', '.join(names)}."
        )
    if request.has_exported_password and command.settings.get("requirepass", '""') != '""':
        printer.warning(
            f"REDISCLI_AUTH is set, so it becomes the password of the new {cluster.kind}. "
            "For one without a password, run shoal down --delete and unset it."
        )


@contextmanager
def _reserved(directory: Path) -> Iterator[None]:
    """Lock the directory, even a new one, so that two commands cannot start the same nodes."""
    with ExitStack() as cleanup:
        with suppress(OSError):  # it exists, or saving cluster.json will say what is wrong
            directory.mkdir(PRIVATE, parents=True)
            cleanup.callback(_remove_if_empty, directory)
        with locked(directory):
            yield


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()


async def _ensure_all_running(
    cluster: LocalCluster, directory: Path, credentials: Credentials, printer: Printer
) -> None:
    """For `--ensure`: start or resume the nodes that still belong to the cluster, and print the banner."""
    began = trio.current_time()
    close_folders(directory, cluster)
    members = read_membership(directory, cluster)
    for port in members.intact.ports:
        process = cluster.process_of(port)
        if process.is_paused():
            printer.step(f"Resuming node {port}")
            set_paused(process, False)
        elif not process.is_alive():
            require_restartable(cluster)
            printer.step(f"Starting node {port}")
            await start_node(directory, cluster, port, credentials)
            cluster = require_state(directory)
    try:
        if members.lost:
            require_restartable(cluster)
            await until_loaded(cluster, members.intact, credentials, printer)
            await replace_lost_nodes(directory, members, members.lost, credentials, printer)
            cluster = require_state(directory)
        async with when_ready(cluster, members, credentials, printer) as links:
            banner = await read_banner(cluster, links, credentials)
    except NotReadyError as failure:
        await _explain(failure, directory, credentials, printer, is_detached=True)
        return
    banner.print(cluster, directory, trio.current_time() - began, printer, start="running", is_detached=True)


async def _start(
    cluster: LocalCluster,
    directory: Path,
    command: ServerCommand,
    credentials: Credentials,
    printer: Printer,
    starting: ExitStack,
    *,
    detach: bool,
) -> None:
    """Start all members. `starting` holds the lock, and is closed when they are ready."""
    members = read_membership(directory, cluster)
    began = trio.current_time()
    start: Start = "resumed" if cluster.formed else "new"
    cluster = replace(cluster, program=tuple(command.program), processes=())
    cluster = replace(cluster, run_id=os.urandom(8).hex(), started_ns=time.time_ns())
    # cluster.json says how the data files were written. So it gets new directives only once they are in
    # effect, except in the first start, before the cluster has formed.
    if not cluster.formed:
        cluster = _with_directives(cluster, command)
    nodes = LocalNodes(cluster, directory, command)
    leave_running = False
    # Catch signals before the first node starts, so that no node is left running.
    with (
        trio.open_signal_receiver(*stop_signals()) as signals,
        stop_nodes_if_killed(directory, cluster.run_id),
    ):
        try:
            save_state(directory, cluster)
            cluster = cluster.with_processes(nodes.start(members.intact.ports))
            save_state(directory, cluster)
            try:
                banner: Banner = await first_of(
                    lambda: _bring_up(directory, members, command, credentials, nodes, printer),
                    nodes.fail_on_first_exit,
                    lambda: _fail_on_signal(signals),
                )
            except NotReadyError as failure:
                if start == "new" or cluster.standalone:
                    raise
                _record_start(directory, command, nodes)
                starting.close()  # the remedies need the lock
                leave_running = detach
                await _explain(failure, directory, credentials, printer, is_detached=detach)
                if not detach:
                    await _supervise(nodes, signals, printer)
                return
            cluster = _record_start(directory, command, nodes)
            starting.close()
            _warn_of_shared_directives(command, banner, printer)
            # Set this before printing, so that a closed pipe does not stop the cluster.
            leave_running = detach
            seconds = trio.current_time() - began
            banner.print(cluster, directory, seconds, printer, start=start, is_detached=detach)
            if not detach:
                await _supervise(nodes, signals, printer)
        finally:
            if not leave_running and (killed := await nodes.stop()):
                printer.error(
                    f"Killed {count(killed, 'node')} that neither stopped nor saved data. "
                    "Unsaved writes are lost."
                )


def _record_start(directory: Path, command: ServerCommand, nodes: LocalNodes) -> LocalCluster:
    """Save the directives with which the nodes run, and return the new state."""
    cluster = replace(_with_directives(require_state(directory), command), formed=True, owns_folders=True)
    save_state(directory, cluster)
    nodes.remember_node_timeout()
    return cluster


async def _explain(
    failure: NotReadyError, directory: Path, credentials: Credentials, printer: Printer, *, is_detached: bool
) -> None:
    """Print the findings of `shoal why`, and then the failure. Their remedies need running nodes.

    A failure to replace lost nodes has its own remedy, and the findings would only lead back to it.
    """
    cluster = require_state(directory)
    findings = Printer(out=sys.stderr if printer.as_json else printer.out)
    seeds = seed_addresses(cluster)
    if seeds and not read_membership(directory, cluster).lost:
        with suppress(CliError):  # the failure then says all that is known
            await run_why(seeds[0], credentials, findings, text=None, kind=None, database=0, plain_port=None)
            findings.line()
    stop = f"shoal down --dir {shlex.quote(str(directory))}" if is_detached else "Ctrl-C"
    printer.failure(
        CliError(str(failure), [*failure.details, f"The nodes keep running. To stop them: {stop}"])
    )


def _warn_of_shared_directives(command: ServerCommand, banner: Banner, printer: Printer) -> None:
    """Warn of directives on the command line that the cluster's shared state overrides.

    A node shares a directive that has changed since its last start. An unchanged one undoes nothing.
    """
    shared = ",".join(node.cluster_info.get("cluster_shared_overrides", "") for node in banner.view.nodes)
    if names := sorted({name for name, _ in groups_of(command.directives)} & set(shared.split(","))):
        printer.warning(
            f"These keep the value that was set while the cluster ran: {', '.join(names)}. "
            "Change them with CLUSTER CONFIG-SET, or with CONFIG SET on the plain port."
        )


def _with_directives(cluster: LocalCluster, command: ServerCommand) -> LocalCluster:
    return replace(
        cluster,
        directives=tuple(command.directives),
        python_path=tuple(command.python_path),
        include_folder=command.include_folder,
    )


async def _fail_on_signal(signals: AsyncIterator[int]) -> NoReturn:
    if await anext(signals) == signal.SIGINT:
        raise KeyboardInterrupt
    raise CliError("stopped before the nodes were ready")


async def _bring_up(
    directory: Path,
    members: Membership,
    command: ServerCommand,
    credentials: Credentials,
    nodes: LocalNodes,
    printer: Printer,
) -> Banner:
    """Wait until the started nodes serve, finish their setup, and read the banner.

    If a connection is lost because a node exited, report the exit.
    """
    cluster = require_state(directory)
    try:
        if members.lost:
            await until_loaded(cluster, members.intact, credentials, printer)
            _record_start(directory, command, nodes)  # the empty nodes start from that record
            await replace_lost_nodes(directory, members, members.lost, credentials, printer)
        async with when_ready(cluster, members, credentials, printer) as links:
            for port in nodes.new_aofs:
                printer.step(f"Turning the AOF of node {port} on, with its data")
            for port, storage in nodes.unwanted_aofs.items():
                printer.step(f"Turning the AOF of node {port} off, with its data")
                await turn_aof_off(links[Address(cluster.host, port)], storage)
            if not cluster.formed:
                await let_replicas_vote(directory, cluster, list(links.values()))
            return await read_banner(cluster, links, credentials)
    except ConnectionLostError:
        with trio.move_on_after(_EXIT_WAIT_SECONDS):
            await nodes.fail_on_first_exit()
        raise


async def _supervise(nodes: LocalNodes, signals: AsyncIterator[int], printer: Printer) -> None:
    """Wait for a signal or for all nodes to exit. A single exit is only reported; the cluster fails over."""

    def report(port: int, status: int) -> None:
        printer.line(f"Node {port} ended with status {status}.")

    async def all_exited() -> None:
        await nodes.until_all_exited(report)
        printer.line("All nodes have ended.")
        if any(nodes.exited().values()):
            printer.fail("a node has ended with an error")

    async def signaled() -> None:
        await anext(signals)
        printer.line("Stopping all nodes...")

    await first_of(all_exited, signaled)
