"""Choose the nodes for a planned operation, and carry it out. No command is ever forced."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.client import connected
from shoal.cli.tasks import POLL_SECONDS
from shoal.cli.topology.discovery import read_node
from shoal.cli.torture.faults import RESHARD_SLOTS
from shoal.cli.torture.options import FaultKind
from shoal.cli.torture.planned.members import Members
from shoal.cli.torture.planned.schedule import Step
from shoal.cli.torture.planned.tool import RefusedError, run_tool
from shoal.cli.torture.results import Incident
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed

USES_TOOL = frozenset(
    {
        FaultKind.RESHARD,
        FaultKind.KEY_RESHARD,
        FaultKind.INTERRUPTED_RESHARD,
        FaultKind.FIX,
        FaultKind.ADD_NODE,
        FaultKind.REMOVE_NODE,
    }
)
_FAILOVER_SECONDS = 6.0
"""Servers give up a manual failover after five seconds."""
_MAX_DRAINED_SLOTS = 256
"""Only a primary with so few slots is removed. Moving a whole shard key by key would take most of a round."""


class PlannedOperation:
    """Carries out one step, describes it in `incident`, and sets `is_pending` at its first effect."""

    def __init__(self, testbed: Testbed, members: Members, step: Step, incident: Incident) -> None:
        self._testbed = testbed
        self._members = members
        self._step = step
        self._incident = incident
        self.is_pending = trio.Event()

    async def run(self) -> None:
        """Return when the operation has ended. Raises RefusedError, or CliError if a node misbehaves."""
        actions = {
            FaultKind.STOP: self._stop,
            FaultKind.START: self._start,
            FaultKind.KILL: self._kill,
            FaultKind.FAILOVER: self._fail_over,
            FaultKind.RESHARD: self._reshard,
            FaultKind.KEY_RESHARD: self._reshard,
            FaultKind.INTERRUPTED_RESHARD: self._reshard,
            FaultKind.FIX: self._fix,
            FaultKind.ADD_NODE: self._add_node,
            FaultKind.MOVE_NODE: self._move_node,
            FaultKind.REMOVE_NODE: self._remove_node,
        }
        await actions[self._step.kind]()

    def _choose(self, nodes: Sequence[Node], what: str) -> Node:
        if not nodes:
            raise RefusedError(f"no {what}")
        return nodes[self._step.choice % len(nodes)]

    def _choose_victim(self) -> Node:
        """Prefer the step's role in the step's shard, then the shard's other role, then any running node."""
        running = self._members.running
        owner = self._members.owner_of(self._step.slot)
        primary = [owner] if owner in running else []
        replicas = self._members.replicas_of(owner)
        in_shard = (replicas or primary) if self._step.hits_replica else (primary or replicas)
        return self._choose(in_shard or running, "node runs")

    def _choose_replica(self) -> Node:
        """Prefer a replica in the step's shard."""
        members = self._members
        in_shard = members.replicas_of(members.owner_of(self._step.slot))
        anywhere = [replica for primary in members.primaries for replica in members.replicas_of(primary)]
        return self._choose(in_shard or anywhere, "replica runs")

    async def _stop(self) -> None:
        await self._shut_down(self._choose_victim(), "stop")

    async def _shut_down(self, node: Node, verb: str) -> None:
        self._incident.description = f"{verb} {self._members.describe(node)}"
        with self._members.in_transition(node):
            self.is_pending.set()
            if not await self._testbed.shut_down(node):
                raise RefusedError("SHUTDOWN failed")

    async def _start(self) -> None:
        """Start a stopped node. If there is none, restart a running one."""
        if self._members.stopped:
            node = self._choose(self._members.stopped, "node is stopped")
            self._incident.description = f"start {node.name}"
        else:
            node = self._choose_victim()
            await self._shut_down(node, "restart")
        with self._members.in_transition(node):
            await self._testbed.start([node])

    async def _kill(self) -> None:
        node = self._choose_victim()
        self._incident.description = f"kill {self._members.describe(node)}"
        with self._members.in_transition(node):
            await self._testbed.kill(node)

    async def _fail_over(self) -> None:
        replica = self._choose_replica()
        self._incident.description = f"fail over to {replica.name}"
        await _request(replica, "CLUSTER", "FAILOVER")
        self.is_pending.set()
        with trio.move_on_after(_FAILOVER_SECONDS), suppress(CliError):
            async with connected(replica.address, NO_LOGIN) as link:
                while not (await read_node(link)).is_primary:  # noqa: ASYNC110
                    await trio.sleep(5 * POLL_SECONDS)
            self._incident.promoted = replica.name
            return
        raise RefusedError("not promoted")

    async def _move_node(self) -> None:
        """Give a replica to the other shard that has the fewest."""
        members = self._members
        replica = self._choose_replica()
        owners = [node for node in members.primaries if members.views[node].entry.ranges]
        others = [node for node in owners if replica not in members.replicas_of(node)]
        if not others:
            raise RefusedError("no other primary runs")
        primary = min(others, key=lambda node: len(members.replicas_of(node)))
        self._incident.description = f"move replica {replica.name} to {primary.name}"
        await _request(replica, "CLUSTER", "REPLICATE", members.views[primary].id)

    async def _reshard(self) -> None:
        """Move a few slots, starting at one that clients use. A primary without slots is the first choice."""
        views = self._members.views
        slot = self._step.slot
        source = self._members.owner_of(slot)
        others = [node for node in self._members.primaries if node is not source]
        empty = [node for node in others if not views[node].entry.ranges]
        target = self._choose(empty or others, "other primary runs")
        last = max(each for each in views[source].slots if each < slot + RESHARD_SLOTS)
        route = f"slots {slot}-{last} from {source.name} to {target.name}"
        arguments = ["--to", views[target].id, "--ranges", f"{slot}-{last}", "--yes"]
        if self._step.kind is FaultKind.RESHARD:
            self._incident.description = f"move {route}"
            await self._run_tool("reshard", self._seed(), *arguments)
            return
        arguments += ["--pipeline", "1"]  # the smallest batches keep the slot open for longest
        if self._step.kind is FaultKind.KEY_RESHARD:
            self._incident.description = f"move {route}, key by key"
            await self._run_tool("reshard", self._seed(), *arguments)
        else:
            self._incident.description = f"begin to move {route}"
            await self._run_tool(
                "reshard", self._seed(), *arguments, interrupt=lambda: _until_migrating(source)
            )

    async def _fix(self) -> None:
        await self._run_tool("fix", self._seed(), "--yes", "--force")

    async def _add_node(self) -> None:
        """Add a spare, as a replica in the step's shard or as a primary without slots."""
        node = self._choose(self._testbed.spares, "spare is left")
        seed = self._seed()
        if self._step.hits_replica:
            primary = self._members.owner_of(self._step.slot)
            self._incident.description = f"add {node.name} as a replica of {primary.name}"
            role = ["--primary-id", self._members.views[primary].id]
        else:
            self._incident.description = f"add {node.name} as a primary"
            role = []
        await self._testbed.start([node])
        self._testbed.spares.remove(node)
        self._testbed.nodes.append(node)
        self._members.unsettled.add(node)
        await self._run_tool("add-node", node.announced, seed, *role)
        self._members.unsettled.remove(node)

    async def _remove_node(self) -> None:
        """Remove a small primary, or else a replica. The node runs on until the series ends."""
        members = self._members
        if len(members.settled) < self._testbed.settings.data_nodes:
            raise RefusedError("too few nodes are left")
        small = [node for node in members.primaries if members.views[node].slot_count <= _MAX_DRAINED_SLOTS]
        node = small[0] if small else self._choose_replica()
        self._incident.description = f"remove {members.describe(node)}"
        members.unsettled.add(node)
        await self._run_tool("del-node", self._seed(), members.views[node].id, "--yes")

    def _seed(self) -> str:
        """The addresses of all running nodes, because the next operation may stop any one of them."""
        if not self._members.running:
            raise RefusedError("no node runs")
        return ",".join(str(node.announced) for node in self._members.running)

    async def _run_tool(
        self, *arguments: object, interrupt: Callable[[], Awaitable[None]] = trio.sleep_forever
    ) -> None:
        """A command prints its plan just before it acts, so its first output makes it pending."""
        await run_tool(self._testbed.directory, arguments, self.is_pending.set, interrupt)


async def _request(node: Node, *command: str) -> None:
    """Send one command. Raises RefusedError."""
    try:
        async with connected(node.address, NO_LOGIN) as link:
            await link.call(*command)
    except CliError as problem:
        raise RefusedError(str(problem)) from problem


async def _until_migrating(source: Node) -> None:
    """Return when the node has marked a slot as MIGRATING, and never if the node goes away."""
    with suppress(CliError):
        async with connected(source.address, NO_LOGIN) as link:
            before = set((await read_node(link)).entry.migrating)
            while set((await read_node(link)).entry.migrating) <= before:  # noqa: ASYNC110
                await trio.sleep(POLL_SECONDS / 4)
            return
    await trio.sleep_forever()
