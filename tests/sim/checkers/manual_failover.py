"""A manual failover loses no write: the winner has every write that its primary accepted."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.events import Failover, FailoverMode
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.messages import FailoverAuthRequest, Message, MessageFlag
from tests.sim.checkers import Checker, Step, Violation

if TYPE_CHECKING:
    from tests.sim.process import Process


class ManualFailoverLosesNothing(Checker):
    """CLUSTER FAILOVER without FORCE wins only while the primary has paused writes.

    A primary that crashed in between is exempt, because the pause does not survive a restart.
    """

    def __init__(self) -> None:
        self._modes: dict[int, FailoverMode] = {}
        self._elections: dict[int, tuple[int, Process, int]] = {}

    def stepped(self, step: Step) -> None:
        number, myself = step.process.number, step.machine.view.myself
        if isinstance(step.event, Failover):
            self._modes[number] = step.event.mode
        elif step.was_replica and myself.is_primary and number in self._elections:
            epoch, primary, incarnation = self._elections.pop(number)
            behind = primary.data.offset - step.process.data.offset
            if epoch == myself.config_epoch and primary.incarnation == incarnation and behind > 0:
                raise Violation(f"a manual failover to node {number} lost {behind} bytes of writes")

    def sending(
        self, process: Process, machine: ClusterMachine, message: Message, to: Process | None
    ) -> None:
        if not isinstance(message, FailoverAuthRequest):
            return
        self._elections.pop(process.number, None)
        is_coordinated = self._modes.get(process.number) is FailoverMode.NORMAL
        primary = process.primary_link.source if process.primary_link else None
        if is_coordinated and message.header.message_flags & MessageFlag.FORCE_ACK and primary is not None:
            self._elections[process.number] = (message.header.current_epoch, primary, primary.incarnation)
