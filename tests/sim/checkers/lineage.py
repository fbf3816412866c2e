"""No node passes for a copy of a dataset that it does not have.

Such a mistake loses data only if the right node also fails at the right time, which few seeds arrange. These
checkers report the mistake itself. They rely on `Data.lineage`, which no node can see.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.events import MessageReceived
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.messages import FailoverAuthRequest, Message, Ping
from tests.sim.checkers import Checker, Step, Violation

if TYPE_CHECKING:
    from tests.sim.process import Process


class CandidatesHaveTheData(Checker):
    """A replica announces an offset or requests votes only with a copy of its primary's dataset."""

    def sending(
        self, process: Process, machine: ClusterMachine, message: Message, to: Process | None
    ) -> None:
        header, primary = message.header, machine.view.myself.primary
        if header is None or primary is None or header.replica_of != primary.id:
            return
        if header.replication_offset or isinstance(message, FailoverAuthRequest):
            source = process.world.process_at(primary.ip)
            if source is not None and process.data.lineage not in source.data.lineages:
                raise Violation(f"node {process.number} competes without the data of node {source.number}")


class MigrationsFollowTheData(Checker):
    """Gossip changes the target of a migration only to a node that has the former target's dataset.

    It must do so when the target reports that one of its replicas has replaced it.
    """

    def __init__(self) -> None:
        self._targets: dict[tuple[int, int], dict[int, str]] = {}

    def stepped(self, step: Step) -> None:
        process, event, world = step.process, step.event, step.process.world
        before = self._targets.get((process.number, process.incarnation), {})
        targets = {slot: node.ip for slot, node in step.machine.view.migrating.items()}
        self._targets[process.number, process.incarnation] = targets
        if not (isinstance(event, MessageReceived) and isinstance(event.message, Ping)):
            return
        for slot, ip in targets.items():
            if before.get(slot, ip) != ip:
                former, target = world.process_at(before[slot]), world.process_at(ip)
                if former.primary_id == step.machine.view.migrating[slot].id:
                    continue  # it joined that shard, which a node with imported keys does not do
                if target.is_primary and target.data.lineage not in former.data.lineages:
                    raise Violation(f"slot {slot} now migrates to node {target.number}, which lacks its keys")
        if targets and process.is_primary:
            _check_target_is_not_demoted(process, event.message.header.sender)


def _check_target_is_not_demoted(process: Process, sender_id: str) -> None:
    for slot, target in process.view.migrating.items():
        successor = target.primary
        if target.id != sender_id or successor is None or not successor.is_primary:
            continue
        # A target that joined another shard has had two lineages, and has no successor.
        lineages = set(process.world.process_at(target.ip).data.lineages)
        if lineages == {process.world.process_at(successor.ip).data.lineage} != {process.data.lineage}:
            raise Violation(f"node {process.number} still migrates slot {slot} to a demoted primary")
