"""The declaration of a condition, and the parts of the server that it may inspect."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple, Protocol

from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.replication import Replication
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.gates import Gates

if TYPE_CHECKING:
    from shoal.cluster.events import HealthChanged
    from shoal.node.server.cluster.cluster_mode import ClusterMode
    from shoal.node.server.cluster.shared_state.shared_state import SharedState


class ServerParts(Protocol):
    """The attributes of `Server` that conditions read. `Server` itself is in a higher layer."""

    context: ServerContext
    gates: Gates
    aof: AofState
    scripts: Scripts
    replication: Replication
    shared_state: SharedState
    cluster: ClusterMode | None


class Stops(StrEnum):
    """What a condition stops. The values appear in INFO."""

    KEYS = "keys"
    """All commands on keys. The readiness probe fails."""
    SOME = "some"
    """Writes, some slots or new connections. The node stays ready, because it serves the rest."""
    ROLLOUT = "rollout"
    """A rolling restart. Clients are served, but the readiness probe fails."""
    BACKGROUND = "upkeep"
    """Only background work, such as voting and replicating the shared state."""


Text = str | Callable[[ServerParts], str]
"""A constant, or a function of the server's state."""


def render(text: Text, server: ServerParts) -> str:
    return text if isinstance(text, str) else text(server)


class Condition(NamedTuple):
    """A state in which a node is not in full service.

    It is active while `when` is true and `message` is not empty.
    """

    code: str
    """A stable name, for tools to match on."""
    stops: Stops
    message: Text
    """What is wrong, as a phrase in lower case."""
    remedy: Text
    """What an operator can do, in full sentences. A step that loses data comes last, and says so."""
    when: Callable[[Gates], object] = lambda gates: True
    """The predicate that also closes this condition's gates, which then refuse or delay commands."""
    health: Callable[[ServerParts], HealthChanged] | None = None
    """Computes the health that peers are told. None if a failover would not help."""
    nodes: Callable[[ServerParts], Iterable[str]] = lambda server: ()
    """Returns the IDs of the other nodes that the condition is about, such as those that it waits for."""
    slots: Callable[[ServerParts], int] = lambda server: 0
    """Returns the slot set that the condition is about, unless that is simply the node's own."""
    command: str = ""
    """A command that clears the condition when it is sent to this node, and loses no data."""

    def describe(self, server: ServerParts) -> str:
        """Return the message, or an empty string if the condition is not active."""
        return render(self.message, server) if self.when(server.gates) else ""
