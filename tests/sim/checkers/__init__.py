"""The invariants. Each checker keeps its own history, and does not trust a node's record of the past."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from shoal.cluster.bus.messages import Message
from shoal.cluster.events import Event

if TYPE_CHECKING:
    from tests.sim.harness.world import World
    from tests.sim.nodes.node import Ending, Node


class Violation(Exception):  # noqa: N818
    """An invariant does not hold."""


@dataclass(slots=True)
class Step:
    """A step of a cluster machine, before its effects are performed."""

    node: Node
    event: Event
    predecessor: Node | None
    """The node's former primary, if this step has made it a primary with that data."""
    empties: bool
    """Whether the node is reset, or gives up its copy."""
    forgotten: list[Node]
    """The nodes that it is the first to forget, and those that replicate it."""


class Checker:
    """Observes a run. Subclasses override the hooks they need, and raise Violation."""

    def __init__(self, world: World) -> None:
        self.world = world

    def started(self, node: Node) -> None:
        """Called when a process has loaded its files."""

    def ended(self, node: Node, ending: Ending) -> None:
        """Called when a process has ended. Its memory can be inspected until the next start."""

    def lost_proxy(self, node: Node) -> None:
        """Called when the proxy of a running node has stopped. Its peers cannot tell that from an exit."""

    def regained_proxy(self, node: Node) -> None:
        """Called when the proxy of a running node is back. To its peers, the node has restarted."""

    def stepped(self, step: Step) -> None:
        """Called after each step that changes the contents of nodes.conf."""

    def turned(self, node: Node) -> None:
        """Called after each turn of a node."""

    def sending(self, node: Node, message: Message) -> None:
        """Called as a message is sent. Its claims must hold even if the process dies now."""

    def promoted(self, node: Node) -> None:
        """Called when a replica has stopped replicating."""

    def demoted(self, node: Node) -> None:
        """Called when a primary has become a replica."""

    def erased(self, node: Node, *, keeps_identity: bool) -> None:
        """Called when a machine has lost its data files between two processes, perhaps also nodes.conf."""

    def restored(self, node: Node) -> None:
        """Called after `erased` if an old nodes.conf was put back: the node forgets what it has said."""

    def replacing_dataset(self, node: Node, source: Node) -> None:
        """Called before a full sync replaces the node's dataset."""

    def synced(self, node: Node, source: Node) -> None:
        """Called after a full or partial sync."""

    def review(self) -> None:
        """Called once per node timeout during the faults."""

    def converged(self) -> None:
        """Called when all nodes are up, agree and are in sync."""
