"""No write that was acknowledged and replicated is lost, and no client finds an older value.

What counts as replicated: the node that took the write has it still, and so has every node that could take
its place. That is WAIT for all replicas; of WAIT 1 with several replicas Redis Cluster does not promise as
much, since one that lacks the write may win. While a slot is open the source of its migration has a say as
well: a replica of it that still has the key would answer for it, so the key must be gone there.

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
from tests.sim.checkers import Step, Violation, Watcher
from tests.sim.data import Persistence, Version

if TYPE_CHECKING:
    from tests.sim.clients import Answer
    from tests.sim.process import Process
    from tests.sim.world import World


@dataclass(frozen=True, slots=True)
class Pending:
    """A write its client waits for."""

    version: Version
    process: Process
    life: int
    asked_by: Process | None


class WritesSurvive(Watcher):
    """Remembers for each key the last write that must not be lost."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._busy_bits = bits_of(world.busy_slots)
        options = world.options
        self._is_safe_alone = bool(options.validity_factor) and options.persistence is not Persistence.NONE
        """Whether a write needs no replica: its node keeps it, and nobody with older data takes over."""
        self._pending: dict[bytes, Pending] = {}
        self._safe: dict[bytes, Version] = {}
        self._owned_bits: dict[int, int] = {}
        self._owners: dict[int, Process] = {}
        """Who took each slot last, by an election or an operator's word. Any other owner is out of date."""
        self._followed: dict[int, str | None] = {}
        self._replaced: set[str] = set()
        """Primaries that one of their replicas has taken over from."""
        self._silent: set[int] = set()
        """Nodes that came back empty and wait for a replica to take over. If none does, the data are lost."""

    # Who has which slot

    def started(self, process: Process, machine: ClusterMachine) -> None:
        """A node that comes back has what it had: it takes nothing.

        One that comes back empty and knows of no replica has nobody to wait for: it serves what is left. And
        without persistence, the power may fail before a slot that was taken is on disk: nobody has it then.
        """
        primary = machine.view.myself.primary
        self._followed[process.number] = primary.id if primary is not None else None
        self._silent.discard(process.number)
        before = self._owned_bits.get(process.number, 0)
        bits = self._owned_bits[process.number] = machine.view.myself.slot_bits & self._busy_bits
        if self._world.options.persistence is Persistence.NONE:
            self._forget(before & ~bits)
        if not self._world.scheduler.now:
            self._note_owner(process, bits)
        elif process.data.is_empty() and not machine.view.awaiting_failover:
            self._forget(bits | machine.view.importing_bits)

    def stepped(self, step: Step) -> None:
        number, view = step.process.number, step.machine.view
        self._note_role(step.process, view.myself)
        bits = view.myself.slot_bits & self._busy_bits
        if bits != self._owned_bits[number]:
            gained, lost = bits & ~self._owned_bits[number], self._owned_bits[number] & ~bits
            self._world.log(f"node {number} lets go of slots {list(slots_of(lost))}") if lost else None
            self._owned_bits[number] = bits
            self._note_owner(step.process, gained)
            if isinstance(step.event, Failover) and step.event.mode is FailoverMode.TAKEOVER:
                self._forget(gained)
        if view.awaiting_failover != (number in self._silent):
            self._silent ^= {number}
            if not view.awaiting_failover and view.myself.is_primary:
                self._forget(bits | view.importing_bits)

    def _note_role(self, process: Process, myself: Node) -> None:
        """Whoever is promoted replaces its primary, which may not know that yet."""
        primary_id = myself.primary.id if myself.primary is not None else None
        former_id = self._followed.get(process.number)
        if primary_id != former_id:
            self._followed[process.number] = primary_id
            self._replaced.discard(myself.id)
            if primary_id is None and former_id is not None and len(process.view.nodes) > 1:
                self._replaced.add(former_id)

    def _note_owner(self, process: Process, bits: int) -> None:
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

    def begin_with(self, key: bytes, version: Version) -> None:
        """A shard has this on every node from the beginning."""
        self._safe[key] = version

    def moved(self, key: bytes, source: Process, target: Process) -> None:
        """MIGRATE does not wait for the target's replicas, so the last write is as good as new."""
        safe = self._safe.get(key)
        if safe is None or self._world.options.strict:
            return
        del self._safe[key]
        if target.alive and key not in self._pending:
            self._pending[key] = Pending(safe, target, target.life, source)

    # What clients see

    def written(self, key: bytes, version: Version, found: Answer) -> None:
        """A client raised a counter."""
        safe = self._safe.get(key)
        if safe is not None and not version.continues(safe) and self._is_up_to_date(key, found):
            raise Violation(f"INCR of {key.decode()} gave {version.number}: {self._loss(key, safe, found)}")
        self._pending[key] = Pending(version, found.process, found.process.life, found.asked_by)

    def _is_up_to_date(self, key: bytes, found: Answer) -> bool:
        return self._owners[key_slot(key)] in (found.process, found.asked_by)

    def _loss(self, key: bytes, safe: Version, found: Answer) -> str:
        by = f" (sent by node {found.asked_by.number})" if found.asked_by else ""
        where = [process.number for process in self._world.processes if _has(process, key, safe)]
        return f"node {found.process.number}{by} lacks {safe.number}, which nodes {where} have"

    def look(self) -> None:
        """Now and then: note which writes have become safe."""
        for key, pending in list(self._pending.items()):
            process, owner = pending.process, self._owners[key_slot(key)]
            lives = process.life == pending.life and process.is_primary and owner.is_primary
            if not lives or owner not in (process, pending.asked_by):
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

    # What is left

    def forget_what_is_gone(self) -> None:
        """A node crashed. If that costs it the data, a write that nobody else had is gone for good."""
        if self._world.options.persistence is not Persistence.NONE:
            return
        for key, safe in list(self._safe.items()):
            if not any(_has(other, key, safe) for other in self._world.processes):
                del self._safe[key]

    def losses(self) -> list[str]:
        """Once the cluster is whole again: every key that a client does not find as it should."""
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
