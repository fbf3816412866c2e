"""An operator who runs failovers and reshards, moves replicas, and adds or removes a node during faults.

An unresponsive node leaves an operation half done. After the faults, the operator runs `shoal fix` and
finishes adding or removing the spare node.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.events import AdminRequest, Failover, FailoverMode, Forget, Meet, Replicate, Reset
from shoal.cluster.view import ClusterView
from tests.sim.process import PORT
from tests.sim.repair import Fixer
from tests.sim.reshard import Script, Tool, run_script

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World

WORK_EVERY_MS = 700
RETRY_MS = 2000
PACES_MS = (2, 20, 200)
FIX_PACE_MS = 5
MAX_SLOTS = 4
BLACKLIST_TTL_S = 3
FORGOTTEN_MS = 2 * BLACKLIST_TTL_S * 1000


class Operator:
    """Acts at random during the chaos phase. `tidy_up` runs after it."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world = world
        self._rng = rng
        self._moving: set[int] = set()
        self._fixing = False
        self._spare_wanted = False
        self._tidied_at = 0
        self._forgotten_at = -FORGOTTEN_MS

    def expected_members(self) -> list[Process]:
        spare = self._world.spare
        return (
            [*self._world.members, spare] if spare is not None and self._spare_wanted else self._world.members
        )

    def begin(self) -> None:
        delay = 1 + int(self._rng.expovariate(1 / WORK_EVERY_MS))
        self._world.scheduler.after(delay, self._work)

    def _work(self) -> None:
        if not self._world.chaos:
            return
        actions: list[Callable[[], None]] = [self._fail_over, self._reshard, self._reshard, self._fix]
        if self._world.spare is not None:
            actions.append(self._change_spare)
        if self._world.options.moves_replicas:
            actions += [self._move_replica, self._reset_replica]
        self._rng.choice(actions)()
        self.begin()

    def _ask(self, process: Process, request: AdminRequest) -> bool:
        """Return whether the request succeeded."""
        answer = process.admin(request)
        text = answer.text if answer else "no answer"
        self._world.log(f"operator to node {process.number}: {request} -> {text}")
        return answer is not None and not answer.is_error

    # Failovers

    def _fail_over(self) -> None:
        """FORCE and TAKEOVER go only to a replica that has synced.

        TAKEOVER is not used during a partition, because it could give each side its own majority.
        """
        mode = self._rng.choice(
            [FailoverMode.NORMAL, FailoverMode.NORMAL, FailoverMode.FORCE, FailoverMode.TAKEOVER]
        )
        if mode is FailoverMode.TAKEOVER and not self._world.network.is_fully_connected:
            return
        replicas = [p for p, view in self._answering() if view.myself.is_replica]
        if mode is not FailoverMode.NORMAL:
            replicas = [replica for replica in replicas if replica.has_synced]
        if replicas:
            self._ask(self._rng.choice(replicas), Failover(mode))

    # Replicas

    def _move_replica(self) -> None:
        """Give a replica to another shard. It keeps its former shard's keys until its full sync ends."""
        if replicas := self._replicas_in_sync():
            self._attach(self._rng.choice(replicas))

    def _reset_replica(self) -> None:
        """Reset a replica, add it again and make it the replica of any primary."""

        def run(replica: Process) -> Script[None]:
            if self._ask(replica, Reset()):
                yield self._rng.randint(1, RETRY_MS)
                self._rejoin(replica)
                yield self._rng.randint(1, RETRY_MS)
                if replica.is_primary and not self._moving:
                    self._attach(replica)

        if replicas := self._replicas_in_sync():
            run_script(self._world, run(self._rng.choice(replicas)))

    def _replicas_in_sync(self) -> list[Process]:
        """The replicas that a shard can spare: their primary is up and has all their data."""
        return [
            process
            for process, _ in self._answering()
            if process is not self._world.spare and process.primary_link and process.primary_link.is_in_sync
        ]

    def _attach(self, process: Process) -> None:
        if owners := [view.myself.id for _, view in self._answering() if view.myself.slot_count]:
            self._ask(process, Replicate(self._rng.choice(owners)))

    def _rejoin(self, process: Process) -> None:
        others = [member for member in self._world.members if member is not process]
        self._ask(process, Meet(self._rng.choice(others).ip, PORT))

    # Slots

    def _reshard(self) -> None:
        """Move a few slots. Sometimes a second tool moves others on from the first one's target meanwhile."""
        members = [p for p, view in self._answering() if view.myself.is_primary and len(view.nodes) > 1]
        primaries = [p for p in members if self._spare_wanted or p is not self._world.spare]
        if len(primaries) < 2:
            return
        pace_ms = self._rng.choice(PACES_MS)
        route = self._rng.sample(primaries, min(len(primaries), 3 if self._rng.random() < 0.4 else 2))
        for source, target in pairwise(route):
            slots = self._slots_to_move(source)
            self._begin(Tool(self._world, self._rng, pace_ms).reshard(source, target, slots), slots)

    def _slots_to_move(self, source: Process) -> list[int]:
        """Slots with keys. Two tools do not move the same slot: no order of commands would be right."""
        if source.machine is None:
            return []
        bits = source.machine.view.myself.slot_bits
        free = [slot for slot in self._world.busy_slots if bits >> slot & 1 and slot not in self._moving]
        return self._rng.sample(free, min(len(free), self._rng.randint(1, MAX_SLOTS)))

    def _begin(self, script: Script[None], slots: list[int]) -> None:
        def run() -> Script[None]:
            try:
                yield from script
            finally:
                self._moving.difference_update(slots)

        self._moving.update(slots)
        run_script(self._world, run())

    def _fix(self) -> None:
        """Run `shoal fix`, during or after the chaos phase."""
        if self._fixing:
            return

        def run() -> Script[None]:
            try:
                yield from Fixer(self._world, self._rng, FIX_PACE_MS).fix(everywhere=not self._world.chaos)
            finally:
                self._fixing = False

        self._fixing = True
        run_script(self._world, run())

    # The spare node

    def _change_spare(self) -> None:
        """Add the spare node, or remove it if it has neither slots nor keys, as `shoal del-node` does.

        One that was just forgotten cannot come back for a while.
        """
        spare = self._world.spare
        if self._moving or spare is None or spare.machine is None or spare.machine.view.myself.slot_count:
            return
        if self._spare_wanted:
            if spare.is_primary and not spare.data.is_empty():
                return
            self._spare_wanted = False
            self._forget_spare()
        else:
            self._spare_wanted = True
            self._meet_spare()

    def _meet_spare(self) -> None:
        spare = self._world.spare
        answering = [p for p, _ in self._answering() if p is not spare]
        forgotten = self._world.scheduler.now < self._forgotten_at + FORGOTTEN_MS
        if spare is not None and answering and not forgotten:
            self._ask(self._rng.choice(answering), Meet(spare.ip, PORT))

    def _forget_spare(self) -> None:
        spare = self._world.spare
        if spare is None or spare.machine is None:
            return
        spare_id = spare.machine.view.myself.id
        for process, view in self._answering():
            if process is not spare and spare_id in view.nodes:
                self._ask(process, Forget(spare_id))
                self._forgotten_at = self._world.scheduler.now
        if len(spare.machine.view.nodes) > 1:
            self._ask(spare, Reset())

    # Afterwards

    def tidy_up(self) -> None:
        """Finish interrupted operations. Called repeatedly; gives each attempt time to take effect."""
        if self._world.scheduler.now - self._tidied_at < RETRY_MS:
            return
        self._tidied_at = self._world.scheduler.now
        if self._world.options.admin:
            self._fix()
        for process, view in self._answering():
            if process is not self._world.spare and len(view.nodes) < len(self._world.members):
                self._rejoin(process)
        spare = self._world.spare
        if spare is None or spare.machine is None:
            return
        if spare.machine.view.myself.slot_count:
            self._spare_wanted = True  # a reshard gave it slots before it could be removed
        if not self._spare_wanted:
            self._forget_spare()
        elif self._half_joined(spare.machine.view):
            self._meet_spare()

    def _half_joined(self, spare: ClusterView) -> bool:
        """Whether the spare node and some member do not both know each other."""
        views = [view for _, view in self._answering()]
        ids = {view.myself.id for view in views}
        return not ids <= spare.nodes.keys() or any(spare.myself.id not in view.nodes for view in views)

    def _answering(self) -> list[tuple[Process, ClusterView]]:
        return [
            (process, process.machine.view)
            for process in self._world.processes
            if process.machine is not None and not process.paused
        ]
