"""`shoal restart --all`: restart each node in turn, with the user's command or as a process of `shoal up`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from shoal import __version__
from shoal.cli.commands.local_node import restart_process
from shoal.cli.console.output import Printer, refuse_unless_forced
from shoal.cli.errors import CliError
from shoal.cli.local import plug_ins
from shoal.cli.local.descriptions import configured_values
from shoal.cli.local.membership import read_membership, seed_addresses
from shoal.cli.local.single_nodes import require_restartable, with_configured_password
from shoal.cli.local.state import LocalCluster, locked, require_state
from shoal.cli.local.unsaved import require_aofs_in_use
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.rolling.procedure import RollingRestart
from shoal.cli.rolling.restarters import CommandRestarter, Restarter
from shoal.cli.rolling.risks import why_unsaved
from shoal.cli.supervisor.processes import is_shoal, own_server
from shoal.cli.topology.discovery import open_cluster, read_info
from shoal.cli.topology.views import LiveNode, Topology, Unreachable

_OLDEST_PEER = (0, 7)
"""The oldest release that can share a cluster with this one."""


async def run_restart_by_command(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    command: str,
    seconds: float,
    dry_run: bool,
    force: bool,
) -> None:
    """Restart any cluster, by running `command` for each node."""
    restarter = CommandRestarter(command)
    async with open_cluster(seed, credentials) as cluster:
        await RollingRestart(cluster, restarter, printer, seconds=seconds, force=force).run(dry_run=dry_run)


async def run_local_restart(
    directory: Path, credentials: Credentials, printer: Printer, *, seconds: float, dry_run: bool, force: bool
) -> None:
    """Restart the nodes of `shoal up`. Those of Shoal get the version of this tool."""
    with locked(directory):
        local = require_state(directory)
        if not (local.formed and (seeds := seed_addresses(local))):
            raise CliError(f"the {local.kind} is not running; start it with {local.ensure_command}")
        credentials = with_configured_password(credentials, directory, seeds[0].port)
        restarter = LocalRestarter(directory, local, credentials, printer)
        if local.standalone:
            await _restart_standalone(seeds[0], restarter, credentials, printer, dry_run=dry_run, force=force)
            return
        async with open_cluster(seeds[0], credentials) as cluster:
            for link in cluster.links.values():
                await restarter.require_upgradable(link, _OLDEST_PEER)
            await RollingRestart(cluster, restarter, printer, seconds=seconds, force=force).run(
                dry_run=dry_run
            )


async def _restart_standalone(
    address: Address,
    restarter: LocalRestarter,
    credentials: Credentials,
    printer: Printer,
    *,
    dry_run: bool,
    force: bool,
) -> None:
    async with connected(address, credentials) as link:
        await restarter.require_upgradable(link, oldest=(0, 0))
        reason = await why_unsaved(link)
    losses = [f"{address} would lose its keys, because {reason}."] if reason else []
    refuse_unless_forced(printer, losses, "Copy them with shoal backup, and restore them later.", force=force)
    if dry_run:
        printer.line("Simulated only: nothing was changed.")
    else:
        await restarter.restart_port(address.port)
        printer.result(f"Restarted node {address}.")
    printer.document({"order": [str(address)], "restarted": not dry_run})


class LocalRestarter(Restarter):
    """Restarts the processes of `shoal up`. Its user holds the lock of the directory."""

    def __init__(
        self, directory: Path, local: LocalCluster, credentials: Credentials, printer: Printer
    ) -> None:
        self._directory = directory
        self._credentials = credentials
        self._printer = printer
        self._upgrades = bool(local.program) and is_shoal(local.program)
        self.words = tuple(own_server()) if self._upgrades else local.program
        self._python_path = local.python_path
        if plug_ins.DIRECTIVE not in configured_values(directory, local):
            self._python_path = ()  # as in `shoal up`, because it may lead to the former version
        require_restartable(replace(local, program=self.words))
        require_aofs_in_use(directory, local, local.ports)

    async def require_upgradable(self, node: Client, oldest: tuple[int, int]) -> None:
        """Raise CliError unless a node's version is from `oldest` up to that of this tool."""
        version = (await read_info(node, "server")).get("shoal_version")
        if not (self._upgrades and version):
            return
        if _release_of(version) > _release_of(__version__):
            raise CliError(f"{node.address} runs Shoal {version}, which is newer than this tool; use its own")
        if _release_of(version) < oldest:
            raise CliError(
                f"{node.address} runs Shoal {version}, which cannot share a cluster with {__version__}",
                ["To upgrade by a full stop, run shoal down, and then shoal up --detach."],
            )

    async def prepare(self, view: Topology) -> None:
        local = require_state(self._directory)
        members = read_membership(self._directory, local)
        if members.unmanaged:
            raise CliError(f"shoal up did not start node {next(iter(members.unmanaged))}; give --command")
        for node in view.nodes:
            if members.ids.get(node.address.port) != node.id:
                raise CliError(
                    f"{self._directory} lacks the files of {node.address}",
                    [f"To replace that node, first run: shoal restart {node.address.port}"],
                )

    def describe(self, node: LiveNode | Unreachable) -> str:
        return f"{node.address} with Shoal {__version__}" if self._upgrades else str(node.address)

    async def restart(self, node: LiveNode | Unreachable) -> None:
        await self.restart_port(node.address.port)

    async def restart_port(self, port: int) -> None:
        """Restart a node. cluster.json then has the new program, so no node returns to the former one."""
        local = replace(
            require_state(self._directory), program=tuple(self.words), python_path=self._python_path
        )
        await restart_process(self._directory, local, port, self._credentials, self._printer)
        if self._printer.errors:
            raise CliError(f"node {port} has not stopped cleanly; see shoal logs {port}")

    def verify(self, node: LiveNode, state: Mapping[str, str]) -> None:
        if self._upgrades and (version := state.get("shoal_version")) != __version__:
            raise CliError(
                f"{node.address} still runs Shoal {version}; does PYTHONPATH lead to that version?"
            )


def _release_of(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)[:2]))
