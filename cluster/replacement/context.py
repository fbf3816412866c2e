"""The in-memory state of both sides in the replacement of a lost node."""

from __future__ import annotations

from dataclasses import field
from random import Random

from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Vacancy:
    """A primary's connection to whichever node has a lost node's address."""

    link: int = 0
    address: FormerAddress | None = None
    """Where `link` leads."""
    heard_ms: int = 0
    """The time of the last answer on `link`, or else of its creation."""
    sent_ms: int = 0
    """When we last sent the invitation."""
    occupant: str = ""
    """The ID of the node that has last answered there."""
    removed: str = ""
    """The last occupant that an operator has forgotten."""
    logged: str = ""
    """The last refusal in the log."""


@dataclass(slots=True)
class Newcomer:
    """An invited node's progress. What must survive a restart is in the view."""

    accepted_by: str = ""
    """The primary that has accepted our login."""
    login_problem: str = ""
    next_login_ms: int = 0
    obstacle: str = ""
    """Why we refused the last invitation."""
    told: set[str] = field(default_factory=set)
    """The nodes that we have told to forget those that we replace."""


class ReplacementContext(SlotContext):
    """The context, extended with this package's state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.vacancies: dict[str, Vacancy] = {}
        """On a primary: the invitations in progress, by the ID of the lost node."""
        self.newcomer = Newcomer()
