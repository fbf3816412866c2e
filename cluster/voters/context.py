"""The in-memory state of reconfigurations. The lists themselves are saved with the view."""

from __future__ import annotations

from random import Random

from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.state.context import Context
from shoal.cluster.state.view import ClusterView
from shoal.cluster.state.voter_list import Ballot
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Reconfiguration:
    """This process's part in changing the voters, or the acceptors (see reconfiguration.py)."""

    own_ballot: Ballot | None = None
    """The last ballot that this process has taken."""
    next_ballot_ms: int = 0
    """Until then, we let the latest ballot work, and take none of our own."""
    is_forced: bool = False
    """Whether an operator or a disaster recovery has told us to go on without lost acceptors."""


class VotersContext(Context):
    """The context, extended with this package's state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.voter_change = Reconfiguration()
        self.acceptor_change = Reconfiguration()
        self.takeover_ms = 0
        """When this node was sent FAILOVER TAKEOVER, or 0 once a majority of the voters has answered."""
