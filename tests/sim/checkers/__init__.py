"""The invariants. Each checker keeps its own history, and does not trust a node's record of the past."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from shoal.cluster.effects import Effect
from shoal.cluster.events import Event
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.messages import Message

if TYPE_CHECKING:
    from tests.sim.process import Process


class Violation(Exception):  # noqa: N818
    """An invariant does not hold."""


@dataclass(slots=True)
class Step:
    """A finished step of a process, before its effects are performed."""

    process: Process
    machine: ClusterMachine
    event: Event
    effects: list[Effect]
    was_replica: bool


class Checker:
    """Observes a run. Subclasses override the hooks they need, and raise Violation."""

    def stepped(self, step: Step) -> None:
        """Called after each step."""

    def sending(
        self, process: Process, machine: ClusterMachine, message: Message, to: Process | None
    ) -> None:
        """Called as a message is sent. Its claims must hold even if the process dies now."""

    def started(self, process: Process, machine: ClusterMachine) -> None:
        """Called when a process has started from the contents of its disk."""
