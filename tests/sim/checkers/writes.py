"""No acknowledged and replicated write is lost, and no client reads an older value.

A write is replicated, or safe, when its primary has it and so does every node that could replace that
primary. This equals WAIT for all replicas. WAIT 1 with several replicas promises less, because a replica
without the write may win. In an open slot, the key must also be gone from the source's replicas: after a
failover, they would serve their old copy.

With `cluster-replica-validity-factor 0`, a replica may take over however old its data is. That includes a
former primary that rejoins the shard later, so there a write is replicated only when that node has it too.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from shoal.cluster.events import Failover, FailoverMode
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.slot_sets import bits_of, slots_of
from shoal.cluster.slots import key_slot
from shoal.cluster.view import Node
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.data import Persistence, Version

if TYPE_CHECKING:
    from tests.sim.clients import Answer
    from tests.sim.process import Process
    from tests.sim.world import World


@dataclass(frozen=True, slots=True)
class Pending:
    """A write that is not safe yet."""

    version: Version
    process: Process
    incarnation: int
    redirected_by: Process | None


class WritesSurvive(Checker):
    """Remembers for each key the last write that must not be lost."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._busy_bits = bits_of(world.busy_slots)
        options = world.options
        self._is_safe_alone = bool(options.validity_factor) and options.persistence is not Persistence.NONE
        """Whether a write needs no replica: it is persisted, and no stale node can take over."""
        self._pending: dict[bytes, Pending] = {}
        self._safe: dict[bytes, Version] = {}
        self._owned_bits: dict[int, int] = {}
        self._owners: dict[int, Process] = {}
        """The last node to gain each slot. Any other node that claims the slot is stale."""
        self._followed: dict[int, str | None] = {}
        self._replaced: set[str] = set()
        """Primaries that one of their replicas has taken over from."""
        self._awaiting_failover: set[int] = set()
        """Nodes that restarted empty. Their data is lost unless a replica takes over."""

    # Slot ownership

    def started(self, process: Process, machine: ClusterMachine) -> None:
        """A restart gains no slots, but it voids the guarantee in two cases.

        A node that restarts empty and knows no replica serves its slots without their data. And without
        persistence, the power may fail before a newly gained slot is on disk, which leaves it unowned.
        """
        primary = machine.view.myself.primary
        self._followed[process.number] = primary.id if primary is not None else None
        self._awaiting_failover.discard(process.number)
        before = self._owned_bits.get(process.number, 0)
        bits = self._owned_bits[process.number] = machine.view.myself.slot_bits & self._busy_bits
        if self._world.options.persistence is Persistence.NONE:
            self._forget(before & ~bits)
        if not self._world.scheduler.now:
            self._record_owner(process, bits)
        elif process.data.is_empty() and not machine.view.awaiting_failover:
            self._forget(bits | machine.view.importing_bits)

    def stepped(self, step: Step) -> None:
        number, view = step.process.number, step.machine.view
        self._record_role(step.process, view.myself)
        bits = view.myself.slot_bits & self._busy_bits
        if bits != self._owned_bits[number]:
            gained, lost = bits & ~self._owned_bits[number], self._owned_bits[number] & ~bits
            self._world.log(f"node {number} lets go of slots {list(slots_of(lost))}") if lost else None
            self._owned_bits[number] = bits
            self._record_owner(step.process, gained)
            if isinstance(step.event, Failover) and step.event.mode is FailoverMode.TAKEOVER:
                self._forget(gained)
        if view.awaiting_failover != (number in self._awaiting_failover):
            self._awaiting_failover ^= {number}
            if not view.awaiting_failover and view.myself.is_primary:
                self._forget(bits | view.importing_bits)

    def _record_role(self, process: Process, myself: Node) -> None:
        """A promoted replica replaces its primary, which may not know that yet."""
        primary_id = myself.primary.id if myself.primary is not None else None
        former_id = self._followed.get(process.number)
        if primary_id != former_id:
            self._followed[process.number] = primary_id
            self._replaced.discard(myself.id)
            if primary_id is None and former_id is not None and len(process.view.nodes) > 1:
                self._replaced.add(former_id)

    def _record_owner(self, process: Process, bits: int) -> None:
        for slot in self._world.busy_slots:
            if bits >> slot & 1:
                self._owners[slot] = process
                self._world.log(f"node {process.number} takes slot {slot}")

    def _forget(self, bits: int) -> None:
        """Promise nothing about slots taken over without a vote, or served again without their data."""
        for key in [key for key in self._safe if bits >> key_slot(key) & 1]:
            del self._safe[key]
        for key in [key for key in self._pending if bits >> key_slot(key) & 1]:
            del self._pending[key]

    def record_initial(self, key: bytes, version: Version) -> None:
        """Record a key that every node of its shard has at the start."""
        self._safe[key] = version

    def moved(self, key: bytes, source: Process, target: Process) -> None:
        """MIGRATE does not wait for the target's replicas, so the last write is pending again."""
        safe = self._safe.get(key)
        if safe is None or self._world.options.strict:
            return
        del self._safe[key]
        if target.alive and key not in self._pending:
            self._pending[key] = Pending(safe, target, target.incarnation, source)

    # What clients see

    def written(self, key: bytes, version: Version, found: Answer) -> None:
        """Check and record an INCR."""
        safe = self._safe.get(key)
        if safe is not None and not version.continues(safe) and self._is_up_to_date(key, found):
            raise Violation(f"INCR of {key.decode()} gave {version.number}: {self._loss(key, safe, found)}")
        self._pending[key] = Pending(version, found.process, found.process.incarnation, found.redirected_by)

    def _is_up_to_date(self, key: bytes, found: Answer) -> bool:
        return self._owners[key_slot(key)] in (found.process, found.redirected_by)

    def _loss(self, key: bytes, safe: Version, found: Answer) -> str:
        by = f" (sent by node {found.redirected_by.number})" if found.redirected_by else ""
        where = [process.number for process in self._world.processes if _has(process, key, safe)]
        return f"node {found.process.number}{by} lacks {safe.number}, which nodes {where} have"

    def update_pending(self) -> None:
        """Record the pending writes that have become safe."""
        for key, pending in list(self._pending.items()):
            process, owner = pending.process, self._owners[key_slot(key)]
            is_current = (
                process.incarnation == pending.incarnation and process.is_primary and owner.is_primary
            )
            if not is_current or owner not in (process, pending.redirected_by):
                del self._pending[key]
            elif self._is_safe(key, pending, owner):
                del self._pending[key]
                self._safe[key] = pending.version

    def _is_safe(self, key: bytes, pending: Pending, owner: Process) -> bool:
        if (
            not _has(pending.process, key, pending.version)
            or pending.process.view.myself.id in self._replaced
        ):
            return False
        replicas = self._replicas_of(pending.process)
        if not replicas and not self._is_safe_alone:
            return False
        if owner is not pending.process and any(
            replica.data.get(key) is not None for replica in (owner, *self._replicas_of(owner))
        ):
            return False
        return all(_has(replica, key, pending.version) for replica in replicas)

    def _replicas_of(self, primary: Process) -> list[Process]:
        """Every node that could replace `primary` without a resync."""
        myself, any_age = primary.view.myself, not self._world.options.validity_factor
        return [
            process
            for process in self._world.processes
            if process.primary_id == myself.id
            or (any_age and process is not primary and process.shard_id == myself.shard_id)
        ]

    # Losses

    def forget_unrecoverable(self) -> None:
        """After a crash without persistence, excuse the writes that no other node has."""
        if self._world.options.persistence is not Persistence.NONE:
            return
        for key, safe in list(self._safe.items()):
            if not any(_has(other, key, safe) for other in self._world.processes):
                del self._safe[key]

    def losses(self) -> list[str]:
        """Describe each safe write that a client cannot read. Call this after the cluster has recovered."""
        problems: list[str] = []
        for key, safe in self._safe.items():
            found = self._world.clients.find(key)
            if found is None:
                problems.append(f"nobody serves {key.decode()}")
            elif found.version is None or not found.version.continues(safe):
                problems.append(f"{key.decode()} is lost: {self._loss(key, safe, found)}")
        return problems


def _has(process: Process, key: bytes, version: Version) -> bool:
    held = process.data.get(key)
    return held is not None and held.continues(version)
