"""The steps of a rolling restart.

1. Restart each node without slots: replicas, witnesses and empty primaries.
2. For each primary: hand over to a replica, restart it, and hand back. So only one role is away at a time.
3. Undo any other change of roles, such as a failover or a replica migration that has happened meanwhile.

Each step begins only when the whole cluster is healthy, and the first problem ends the run.

The journal has each node's role and run ID from before the first step. A node with another run ID has been
restarted, so a second run reads the remaining steps from the cluster.
"""

from __future__ import annotations

import hashlib
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.rolling.handover import hand_back, hand_over, has_successor
from shoal.cli.rolling.health import wait_until_healthy
from shoal.cli.rolling.restarters import Restarter
from shoal.cli.rolling.risks import count_lasting_keys, has_only_copy, refuse_losses, warn_of_outages
from shoal.cli.topology.conditions import InfoByNode
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.health import describe_nodes
from shoal.cli.topology.liveness import known_ids, running_but_unreachable
from shoal.cli.topology.views import LiveNode

_FIRST_CHECK_SECONDS = 10.0
"""Outlasts the gossip about an earlier change. A cluster with a lasting problem is refused soon."""


@dataclass(slots=True)
class Origin:
    """What the journal records."""

    primary_of: dict[str, str] = field(default_factory=dict)
    """Each node's primary before the first run. It is empty for a primary."""
    run_ids: dict[str, str] = field(default_factory=dict)
    restarter: str = ""
    """A digest of the restarter's words, which may hold a password."""
    current: str = ""
    """The node whose restart has begun last. It may have been left stopped."""

    @classmethod
    def parse(cls, saved: Any) -> Origin:
        primary_of, run_ids = (
            {str(node_id): str(value) for node_id, value in dict(saved[name]).items()}
            for name in ("primary_of", "run_ids")
        )
        return cls(primary_of, run_ids, str(saved["restarter"]), str(saved["current"]))


class RollingRestart:
    """One run of the command. `seconds` limits each wait for health in which no node makes progress."""

    def __init__(
        self, cluster: Cluster, restarter: Restarter, printer: Printer, *, seconds: float, force: bool
    ) -> None:
        self._cluster = cluster
        self._restarter = restarter
        self._printer = printer
        self._seconds = seconds
        self._force = force
        self._members = known_ids(cluster.view.nodes[0])
        self._journal = Journal("restart", self._members)
        self._origin = self._journal.read(Origin.parse) or Origin()
        self._states: InfoByNode = {}

    async def run(self, *, dry_run: bool) -> None:
        started = trio.current_time()
        pending = await self._plan(dry_run=dry_run)
        await refuse_losses(self._cluster, pending, self._printer, force=self._force)
        await warn_of_outages(self._cluster, pending, self._states, self._printer)
        if dry_run:
            self._show(pending)
        else:
            await self._execute(pending)
            seconds = trio.current_time() - started
            self._printer.result(f"Restarted {count(len(pending), 'node')} in {seconds:.1f} s.")
        order: list[Json] = [str(node.address) for node in pending]
        nodes = describe_nodes(self._cluster.view)
        self._printer.document({"order": order, "restarted": not dry_run, "nodes": nodes})

    async def _plan(self, *, dry_run: bool) -> list[LiveNode]:
        """Wait for health, and return the nodes that are left to restart, in their order."""
        origin = self._origin
        await self._restarter.prepare(self._cluster.view)
        is_resumed = bool(origin.primary_of)
        if is_resumed:
            self._printer.line("Resuming an unfinished rolling restart.")
        if is_resumed and not dry_run:
            await self._start_stopped_node()
        await self._wait(self._seconds if is_resumed else min(self._seconds, _FIRST_CHECK_SECONDS))
        view = self._cluster.view
        await self._restarter.prepare(view)  # a node that was absent may have another address
        if not all(state.get("run_id") for state in self._states.values()):
            raise CliError("not all nodes report a run_id in INFO, so a restart could not be told from none")
        run_ids = {node_id: state["run_id"] for node_id, state in self._states.items()}
        digest = hashlib.sha256(ascii(list(self._restarter.words)).encode()).hexdigest()
        if origin.restarter != digest:
            origin.restarter = digest
            origin.run_ids = run_ids
        if not is_resumed:
            origin.primary_of = {node.id: node.entry.primary_id or "" for node in view.nodes}
        pending = [node for node in view.nodes if run_ids[node.id] == origin.run_ids.get(node.id)]
        return sorted(
            pending, key=lambda node: (bool(node.entry.ranges), node.address.host, node.address.port)
        )

    async def _start_stopped_node(self) -> None:
        view = self._cluster.view
        for lost in view.unreachable:
            if lost.entry.id == self._origin.current and lost.entry.id not in running_but_unreachable(view):
                self._printer.step(f"Starting {self._restarter.describe(lost)}")
                await self._restarter.restart(lost)

    def _show(self, pending: list[LiveNode]) -> None:
        for node in pending:
            handover = "Hand over, and restart" if has_successor(self._cluster.view, node) else "Restart"
            self._printer.line(f"{handover} {self._restarter.describe(node)}")
        self._printer.line("Simulated only: nothing was changed.")

    async def _execute(self, pending: list[LiveNode]) -> None:
        self._journal.save(asdict(self._origin))
        try:
            with self._journal.kept_alive():
                for done in sorted(self._members - {node.id for node in pending}):
                    await self._hand_back(done)  # an earlier run may have stopped before that step
                for number, node in enumerate(pending, 1):
                    await self._hand_over(node.id)
                    await self._restart(node.id, f"{number} of {len(pending)}")
                    await self._hand_back(node.id)
                await self._restore_roles()
        except BaseException:
            print_stderr("The rolling restart has stopped. To go on, run the same command within an hour.")
            for node in self._displaced():
                print_stderr(f"That also makes {node.address} a primary again.")
            raise
        self._journal.delete()

    async def _hand_over(self, node_id: str) -> None:
        node = self._cluster.view.find(node_id)
        if not has_successor(self._cluster.view, node):
            return
        await hand_over(self._cluster, node, self._printer)
        await self._wait(self._seconds)
        if self._cluster.view.find(node_id).entry.ranges:
            raise CliError(f"{node.address} is a primary again; is another tool moving roles?")

    async def _restart(self, node_id: str, position: str) -> None:
        cluster = self._cluster
        node = cluster.view.find(node_id)
        await refuse_losses(cluster, [node], self._printer, force=self._force)  # its role may have changed
        needs_files = has_only_copy(cluster.view, node) and not self._force
        keys = await count_lasting_keys(cluster.connection(node_id)) if needs_files else 0
        self._origin.current = node_id
        self._journal.save(asdict(self._origin))
        self._printer.step(f"[{position}] Restarting {self._restarter.describe(node)}")
        await self._restarter.restart(node)
        is_restarted = partial(self._find_missing_restart, node)
        self._states = await wait_until_healthy(
            cluster, self._members, self._printer, self._seconds, is_restarted
        )
        self._restarter.verify(node, self._states[node_id])
        if keys and (left := await count_lasting_keys(cluster.connection(node_id))) < keys / 2:
            raise CliError(
                f"{node.address} had {count(keys, 'key')} without a TTL, and has come back with {left}",
                ["Check that a node keeps its files and its settings through a restart."],
            )

    def _find_missing_restart(self, node: LiveNode, states: InfoByNode) -> str:
        """Say so if the node still has its process. Raises CliError if another node has lost its own."""
        for node_id, before in self._states.items():
            is_same = states.get(node_id, before).get("run_id") == before.get("run_id")
            if node_id != node.id and not is_same:
                other = self._cluster.view.address_of(node_id)
                raise CliError(f"{other} has restarted during the turn of {node.address}")
        is_unchanged = states.get(node.id, {}).get("run_id") == self._states[node.id].get("run_id")
        return f"{node.address} has not restarted" if is_unchanged else ""

    async def _hand_back(self, node_id: str) -> None:
        for node in self._displaced():
            if node.id == node_id:
                await hand_back(self._cluster, node, self._printer)
                await self._wait(self._seconds)

    def _displaced(self) -> list[LiveNode]:
        """The former primaries that now follow a former replica."""
        primary_of = self._origin.primary_of
        return [
            node
            for node in self._cluster.view.replicas
            if primary_of.get(node.id) == "" and primary_of.get(node.entry.primary_id or "")
        ]

    async def _restore_roles(self) -> None:
        """A self-managing cluster assigns its replicas itself, so those stay where they are."""
        for node in self._displaced():
            await self._hand_back(node.id)
        for node in self._cluster.view.nodes:
            wanted = self._origin.primary_of.get(node.id, "")
            if wanted == (node.entry.primary_id or ""):
                continue
            primaries = {each.id for each in self._cluster.view.primaries if each.entry.ranges}
            if node.is_self_managing or node.is_primary or wanted not in primaries:
                self._printer.warning(f"The cluster has given {node.address} another role meanwhile.")
                continue
            self._printer.step(f"Returning {node.address} to {self._cluster.view.address_of(wanted)}")
            await self._cluster.connection(node.id).call("CLUSTER", "REPLICATE", wanted)
            await self._wait(self._seconds)

    async def _wait(self, seconds: float) -> None:
        self._states = await wait_until_healthy(self._cluster, self._members, self._printer, seconds)
