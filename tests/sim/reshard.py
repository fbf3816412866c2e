"""A model of MIGRATE and of a resharding tool. A fault can interrupt them between any two steps.

A script is a generator that yields the milliseconds until its next step.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, TypeVar

from shoal.cluster.events import AdminRequest, SetSlotImporting, SetSlotMigrating, SetSlotNode
from shoal.cluster.routing import Request, Serve, route
from tests.sim.data import Version

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World

Result = TypeVar("Result")
Script = Generator[int, None, Result]

BUSY = "BUSYKEY"
FAILED = "IOERR"
MAX_ATTEMPTS = 4


Choice = Callable[[Version, Version], Version]
"""Picks the source's or the target's value for a key that both have."""


def keep_source(at_source: Version, at_target: Version) -> Version:
    """The source of a migration serves every key that it has, so clients have seen its value."""
    return at_source


class StepFailed(Exception):  # noqa: N818
    """A node did not answer, or refused: the tool stops here."""


def run_script(world: World, script: Script[None]) -> None:
    """Schedule the steps of a script until it ends or fails."""
    try:
        delay = next(script)
    except (StopIteration, StepFailed):
        return
    world.scheduler.after(delay, partial(run_script, world, script))


class Tool:
    """Sends commands to nodes as an admin tool does."""

    def __init__(self, world: World, rng: Random, pace_ms: int) -> None:
        self.world = world
        self.rng = rng
        self.pace_ms = pace_ms
        """The maximum duration of a command."""

    def pause(self) -> int:
        return self.rng.randint(0, self.pace_ms)

    def ask(self, process: Process, request: AdminRequest) -> str | None:
        """Return the node's error, if any. Raises StepFailed if it does not answer."""
        answer = process.admin(request)
        text = answer.text if answer else "no answer"
        self.world.log(f"tool to node {process.number}: {request} -> {text}")
        if answer is None:
            raise StepFailed(text)
        return text if answer.is_error else None

    def require(self, process: Process, request: AdminRequest) -> None:
        """Like `ask`, but an error raises StepFailed too."""
        if (error := self.ask(process, request)) is not None:
            raise StepFailed(error)

    def reshard(self, source: Process, target: Process, slots: Sequence[int]) -> Script[None]:
        """Move slots as `redis-cli --cluster reshard` does."""
        self._require_agreement(slots)
        yield from self.move(source, target, slots)

    def move(self, source: Process, target: Process, slots: Sequence[int]) -> Script[None]:
        """Move slots one by one.

        IMPORTING at the target, MIGRATING at the source, the keys, then NODE at the target, at the source and
        at the other primaries.
        """
        source_id, target_id = _id_of(source), _id_of(target)
        for slot in slots:
            self.require(target, SetSlotImporting(slot, source_id))
            yield self.pause()
            self.require(source, SetSlotMigrating(slot, target_id))
            yield self.pause()
            yield from self.drain(source, target, slot)
            yield from self.assign_slot(slot, target, [source])

    def _require_agreement(self, slots: Sequence[int]) -> None:
        """Refuse slots that another reshard left open, and a cluster that does not agree about the owners."""
        views = [process.machine.view for process in self.world.processes if process.machine is not None]
        slot_maps = {
            frozenset((node.id, node.slot_bits) for node in view.nodes.values() if node.slot_bits)
            for view in views
            if len(view.nodes) > 1
        }
        if len(slot_maps) > 1:
            raise StepFailed("the nodes do not agree")
        if any(
            slot in marks for view in views for marks in (view.migrating, view.importing) for slot in slots
        ):
            raise StepFailed("a slot is open")

    def assign_slot(self, slot: int, target: Process, others: Sequence[Process]) -> Script[None]:
        """Send SETSLOT NODE to the target, then to the other primaries. Gossip reaches the rest."""
        target_id = _id_of(target)
        self.require(target, SetSlotNode(slot, target_id))
        yield self.pause()
        recipients = [
            *others,
            *(process for process in self.world.processes if process not in (target, *others)),
        ]
        for process in recipients:
            if process.machine is not None and process.machine.view.myself.is_primary and not process.paused:
                self.ask(process, SetSlotNode(slot, target_id))
                yield self.pause()

    def drain(
        self, source: Process, target: Process, slot: int, choose: Choice = keep_source
    ) -> Script[None]:
        """Move keys until the source has none of this slot. `choose` decides about keys that both have."""
        attempts = 0
        while keys := _answering(source).data.keys_in(slot):
            key = keys[0]
            outcome = yield from self.migrate(source, target, key, replace=False)
            if outcome == BUSY:
                ours, theirs = source.data.get(key), target.data.get(key)
                if ours is None or theirs is None or choose(ours, theirs) is ours:
                    outcome = yield from self.migrate(source, target, key, replace=True)
                else:
                    source.write(key, None)
                    outcome = None
            if outcome is not None:
                attempts += 1
                if attempts == MAX_ATTEMPTS:
                    raise StepFailed(f"{outcome} on {key.decode()}")
            yield self.pause()

    def migrate(self, source: Process, target: Process, key: bytes, *, replace: bool) -> Script[str | None]:
        """Copy a key, then delete it at the source, like `node/server/cluster/migrate.py`."""
        network, data, incarnation = self.world.network, _answering(source).data, source.incarnation
        version = data.get(key)
        if version is None or key in source.keys_in_flight:
            return None
        if not _serves(source, Request((key,), is_write=True, is_migrate=True)):
            return FAILED
        source.keys_in_flight.add(key)
        yield self.pause()
        outcome: str | None = FAILED
        if target.alive and not target.paused and network.is_open(source, target):
            outcome = self._restore(target, key, replace=replace, write=lambda: target.write(key, version))
        yield self.pause()
        if source.incarnation != incarnation or source.paused or not network.is_open(source, target):
            outcome = FAILED
        if source.incarnation == incarnation and key in source.keys_in_flight:
            source.keys_in_flight.discard(key)
            if outcome is None and not source.accepts_writes:
                outcome = FAILED
            if outcome is None:
                source.write(key, None)
                self.world.writes.moved(key, source, target)
        elif outcome is None:
            outcome = FAILED
        self.world.log(
            f"node {source.number} migrates {key.decode()} to node {target.number}: {outcome or 'OK'}"
        )
        return outcome

    def _restore(
        self, target: Process, key: bytes, *, replace: bool, write: Callable[[], None]
    ) -> str | None:
        """RESTORE-ASKING at the target."""
        if not _serves(target, Request((key,), is_write=True, asking=True)) or not target.accepts_writes:
            return FAILED
        if target.data.get(key) is not None and not replace:
            return BUSY
        write()
        return None


def _serves(process: Process, request: Request) -> bool:
    assert process.machine is not None
    decision = route(request, process.machine.view, process.settings, process.data.holds)
    return isinstance(decision, Serve)


def _answering(process: Process) -> Process:
    if process.machine is None or process.paused:
        raise StepFailed("no answer")
    return process


def _id_of(process: Process) -> str:
    machine = _answering(process).machine
    assert machine is not None
    return machine.view.myself.id
