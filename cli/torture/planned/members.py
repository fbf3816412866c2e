"""Tracks the roles of the nodes while some are stopped, and completes changes of the membership."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.client import connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.readiness import is_serving, read_state
from shoal.cli.topology.views import LiveNode
from shoal.cli.torture.planned.tool import RefusedError
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed

_READ_SECONDS = 2.0


class Members:
    """The nodes of the cluster, as each last described itself."""

    def __init__(self, testbed: Testbed) -> None:
        self._testbed = testbed
        self._in_transition: set[Node] = set()
        self.views: dict[Node, LiveNode] = {}
        self.unsettled: set[Node] = set()
        """The nodes that are joining or leaving, or have failed to. No other operation chooses them."""

    async def refresh(self) -> None:
        """Read all running nodes. One that does not answer keeps its last view. Raises CliError."""

        async def read(node: Node) -> None:
            with trio.move_on_after(_READ_SECONDS), suppress(CliError):
                async with connected(node.address, NO_LOGIN) as link:
                    self.views[node] = await read_node(link)

        nodes = [node for node in self._testbed.nodes if node.process and node not in self._in_transition]
        for node in nodes:
            node.require_running()
        await for_each(nodes, read)

    @contextmanager
    def in_transition(self, node: Node) -> Iterator[None]:
        """Count a node as neither running nor stopped, while it starts or stops."""
        self._in_transition.add(node)
        try:
            yield
        finally:
            self._in_transition.remove(node)

    @property
    def settled(self) -> list[Node]:
        return [node for node in self._testbed.nodes if node in self.views and node not in self.unsettled]

    @property
    def running(self) -> list[Node]:
        return [node for node in self.settled if node.process and node not in self._in_transition]

    @property
    def stopped(self) -> list[Node]:
        return [node for node in self.settled if not node.process and node not in self._in_transition]

    @property
    def primaries(self) -> list[Node]:
        """The running primaries, with or without slots."""
        return [node for node in self.running if self.views[node].is_primary]

    def owner_of(self, slot: int) -> Node:
        """The latest node to claim the slot, which may be stopped. Raises RefusedError."""
        claimants = [node for node, view in self.views.items() if view.entry.slot_bits >> slot & 1]
        if not claimants:
            raise RefusedError(f"slot {slot} has no owner")
        return max(claimants, key=lambda node: self.views[node].entry.config_epoch)

    def replicas_of(self, primary: Node) -> list[Node]:
        """The running replicas of a primary."""
        return [node for node in self.running if self.views[node].entry.primary_id == self.views[primary].id]

    def describe(self, node: Node) -> str:
        return f"{self.views[node].role} {node.name}"

    async def settle(self) -> None:
        """Turn the unsettled nodes that the cluster does not need into spares, and have them forgotten.

        All nodes must be running. Those that were stopped during a removal still know the removed node.
        """
        await self.refresh()
        for node in [each for each in self._testbed.nodes if each in self.unsettled]:
            if await self._is_dispensable(node):
                await self._retire(node)
        if all(node in self.views for node in self._testbed.nodes):
            await for_each(self._testbed.nodes, self._forget_strangers)

    async def _is_dispensable(self, node: Node) -> bool:
        """Whether the node is an empty primary without replicas, or a replica that is in sync."""
        with suppress(CliError):
            async with connected(node.address, NO_LOGIN) as link:
                view = self.views[node] = await read_node(link)
                if view.is_primary:
                    return not (view.entry.ranges or view.may_have_keys or self.replicas_of(node))
                return is_serving(await read_state(link))
        return False

    async def _retire(self, node: Node) -> None:
        if not await self._testbed.shut_down(node):
            return
        node.wipe()
        self._testbed.nodes.remove(node)
        self._testbed.spares.append(node)
        self.unsettled.remove(node)
        del self.views[node]

    async def _forget_strangers(self, node: Node) -> None:
        member_ids = {view.id for view in self.views.values()}
        known = self.views[node].view
        strangers = [each.id for each in known if each.id not in member_ids and "handshake" not in each.flags]
        with suppress(CliError):  # the wait for the recovery reports what is left
            async with connected(node.address, NO_LOGIN) as link:
                await link.call_many([("CLUSTER", "FORGET", stranger) for stranger in strangers])
