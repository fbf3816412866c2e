"""The in-memory state of SENTINEL FAILOVER."""

from __future__ import annotations

from dataclasses import field
from random import Random

from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class FailoverIntent:
    """A SENTINEL FAILOVER that any node has received. It deduplicates the client's other requests."""

    primary: str
    until_ms: int
    is_fulfilled: bool = False
    """Whether another node has replaced `primary`."""
    was_asked_here: bool = False
    """Whether this node has had its copy of the request. A further one asks for another failover."""
    next_choice_ms: int = 0
    """On the primary: until then, the replica that it has asked may still begin."""


@dataclass(slots=True)
class FailoverRequest:
    """A SENTINEL FAILOVER that this node has yet to answer."""

    primary: Node
    until_ms: int
    """The deadline for the health reports, and then for the failover."""
    answered: set[str] = field(default_factory=set)
    """The IDs of the nodes that have sent a fresh report."""
    has_chosen: bool = False
    """Whether we have picked the successor."""


@dataclass(slots=True)
class SentinelState:
    """The failover that a client has requested from any node, and the request that this node has received."""

    intent: FailoverIntent | None = None
    request: FailoverRequest | None = None


class SentinelContext(FailoverContext):
    """The context, extended with this package's state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.sentinel = SentinelState()
