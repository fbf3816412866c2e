"""The in-memory state with which a node resolves competing claims to slots."""

from __future__ import annotations

from random import Random

from shoal.cluster.bus.messages import Header
from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters.context import VotersContext
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Promotion:
    """How this node last took over its shard."""

    epoch: int
    predecessor: Node | None
    """The primary that we replaced, until it reports that it is a replica."""
    outsiders: frozenset[Node]
    """The nodes that belonged to other primaries with slots, whatever their shard ids."""


class SlotContext(VotersContext):
    """The context, extended with this package's state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.promotion: Promotion | None = None
        self.imported_bits: dict[Node, int] = {}
        """Slots that we imported and that their source may still claim, by source."""
        self.kept_bits = 0
        """Slots that we have lost as a primary, and have marked as importing only to keep their keys."""
        self.last_headers: dict[str, Header] = {}
        """During a handoff: the header of each node's latest ping."""
        self.asked_epoch = 0
        """During a handoff: the epoch in which we last asked for those headers."""
        self.announced_slots = 0
        """During a handoff: the slots of our shard when we last announced them."""
