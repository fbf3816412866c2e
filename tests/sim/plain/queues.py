"""A producer and a worker of one queue."""

from __future__ import annotations

from collections import Counter
from math import inf
from typing import Any

from tests.sim.checkers import Violation
from tests.sim.nodes.client import Command
from tests.sim.plain.actor import Actor, Place, Stage, Steps, is_error


class Worker(Actor):
    """It has a job once the reply has arrived. As on one server, only input after that acknowledges it."""

    sends_in_pieces = False

    def __init__(self, stage: Stage, place: Place) -> None:
        super().__init__(stage, [place])
        self.queue = place.key("jobs")
        self.pushed: set[bytes] = set()
        """The jobs of this episode whose push was acknowledged."""
        self.taken: Counter[bytes] = Counter()
        self.waits_for_ever = False
        self._unanswered = 0
        self._owner = stage.cluster.owner_of(place.slot)

    def work(self) -> Steps:
        rng, began_ms = self.rng, self.stage.now
        timeout_ms = rng.choice([0, 50, 1500])
        self.waits_for_ever, self.patience_ms = not timeout_ms, timeout_ms or inf
        commands: list[Command] = [("BRPOP", self.queue, str(timeout_ms / 1000))]
        commands += [("RPOP", self.queue)] * rng.choice([0, 0, 2])
        replies = yield commands
        self.waits_for_ever = False
        self._unanswered += len(commands) - len(replies)
        if replies[:1] == [None] and self.stage.now - began_ms < (timeout_ms or inf):
            raise Violation(f"early: {self} timed out after {self.stage.now - began_ms} of {timeout_ms} ms")
        for reply in replies:
            self._take(reply)
        if rng.random() < 0.05:
            self.hang_up()

    def _take(self, reply: Any) -> None:
        if reply is not None and not is_error(reply):
            self.taken[reply[1] if isinstance(reply, list) else reply] += 1
            self.stage.counts["jobs"] += 1

    def check(self) -> None:
        """Remembered pops do not move with a slot, so a pop without a reply may then lose its job."""
        stage, (place,), former = self.stage, self.places, self._owner
        self._owner = owner = stage.cluster.owner_of(place.slot)
        left = Counter(owner.server.keyspace.databases[place.database].stored(self.queue) or ())
        is_remembered = owner.server.config.at_least_once_pops
        has_stayed = owner.view.myself.shard_id == former.view.myself.shard_id
        lost = sorted(self.pushed - self.taken.keys() - left.keys())
        if stage.keeps_writes and len(lost) > (0 if is_remembered and has_stayed else self._unanswered):
            raise Violation(f"lost: the jobs {lost} of {self}")
        repeated = [job for job in self.pushed if self.taken[job] + left[job] > 1]
        if repeated and stage.keeps_writes and not is_remembered:
            raise Violation(f"duplicated: the jobs {repeated} of {self}")
        self.pushed, self._unanswered = {job for job in self.pushed if left[job]}, 0
        self.taken.clear()


class Producer(Actor):
    def __init__(self, stage: Stage, worker: Worker) -> None:
        super().__init__(stage, worker.places)
        self._worker, self._last_job = worker, 0

    @property
    def is_wanted(self) -> bool:
        return super().is_wanted or self._worker.waits_for_ever

    def work(self) -> Steps:
        jobs = [b"%d" % (self._last_job + at) for at in range(1, self.rng.randint(2, 4))]
        self._last_job += len(jobs)
        replies = yield [("LPUSH", self._worker.queue, *jobs)]
        if replies and not is_error(replies[0]):
            self._worker.pushed.update(jobs)
