"""A row of the list of reasons, and what it may look at."""

from __future__ import annotations

from collections.abc import Callable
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


class Parts(Protocol):
    """Those of the server."""

    context: ServerContext
    gates: Gates
    aof: AofState
    scripts: Scripts
    replication: Replication
    shared_state: SharedState
    cluster: ClusterMode | None


class Stops(StrEnum):
    KEYS = "keys"
    """Commands on keys. The node is not ready."""
    SOME = "some"
    """Writes, some slots or new connections. The node is ready, because it serves the rest."""
    ROLLOUT = "rollout"
    """No client, but the node is not ready."""
    UPKEEP = "upkeep"
    """Only work such as votes and shared changes."""


Text = str | Callable[[Parts], str]


def spell(text: Text, parts: Parts) -> str:
    return text if isinstance(text, str) else text(parts)


class Reason(NamedTuple):
    """It holds while `when` does and `text` is not empty."""

    name: str
    stops: Stops
    text: Text
    cure: Text
    when: Callable[[Gates], object] = lambda gates: True
    """Its gates close by this condition."""
    health: Callable[[Parts], HealthChanged] | None = None
    """What the node reports, and whether a primary hands over. None if a successor would be no better."""

    def describe(self, parts: Parts) -> str:
        """An empty string unless it holds."""
        return spell(self.text, parts) if self.when(parts.gates) else ""
