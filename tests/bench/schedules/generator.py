"""Draws a schedule from a seed.

Independent faults would rarely meet. So a schedule is a few *episodes* of related faults, and most of them
strike the machines of one shard. Most absences are well below the node timeout or well above a failover,
because in between, chance decides whether Redis fails over.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from tests.bench.schedules.schedule import Event, Kind, Schedule

FIRST_EVENT_MS = 2000
LAST_EPISODE_MS = 12_000
"""No episode begins later."""
SUPERVISOR_MS = 300
"""How soon a supervisor has a killed node running again."""
BRIEF_MS = (500, 1000)
LONG_MS = (6000, 8000)
GAPS_MS = (0, 500, 500, 500, 1000, 1500)
"""Between the faults of an episode."""
PAUSES_MS = (1000, 3000, 3000, 4500, 7000)
"""Between episodes. A restarted primary serves after 2 s, and a full sync may begin only after 5 s."""


def generate(seed: int) -> Schedule:
    rng = Random(seed)
    persistence = rng.choices(("snapshots", "aof-everysec", "aof-always", "no-files"), (5, 2, 3, 2))[0]
    sync_delay = rng.choice((0, 5, 5))
    machines = _place_nodes(rng)
    return Schedule(persistence, sync_delay, machines, _Episodes(rng, machines).draw())


def _place_nodes(rng: Random) -> dict[str, tuple[str, ...]]:
    """Give each node a machine, or let each primary share one with another shard's replica."""
    shards = "abc"[: rng.choices((1, 2, 3), (1, 1, 6))[0]]
    if len(shards) > 1 and rng.random() < 0.6:
        groups = [(f"{shard}1", f"{shards[index - 1]}2") for index, shard in enumerate(shards)]
    else:
        groups = [(f"{shard}{number}",) for number in (1, 2) for shard in shards]
    if rng.random() < 0.2:
        groups.append(("a3",))
    return {f"m{number}": nodes for number, nodes in enumerate(groups, 1)}


class _Episodes:
    """Each episode is a method that adds its events from a given time on."""

    def __init__(self, rng: Random, machines: dict[str, tuple[str, ...]]) -> None:
        self._rng = rng
        self._all = list(machines)
        self._focus = [name for name, nodes in machines.items() if any(node[0] == "a" for node in nodes)]
        self._events: list[Event] = []

    def draw(self) -> tuple[Event, ...]:
        weights = {
            self._restart: 1,
            self._absence: 1,
            self._restart_and_absence: 4,
            self._burst: 7,
            self._crash_loop: 4,
            self._bad_disk: 2,
            self._restore: 2,
            self._full_stop: 1,
        }
        at_ms = FIRST_EVENT_MS
        for _ in range(self._rng.choice((2, 2, 3))):
            if self._rng.random() < 0.3:
                self._save(at_ms, self._rng.choice((self._all, self._focus, [self._machine()])))
                at_ms += self._rng.choice((500, 1500))
            self._rng.choices(list(weights), list(weights.values()))[0](at_ms)
            at_ms = max(event.end_ms for event in self._events) + self._rng.choice(PAUSES_MS)
            if at_ms > LAST_EPISODE_MS:
                break
        return tuple(sorted(set(self._events)))

    def _machine(self) -> str:
        """Prefer the machine of the shard's first primary, because a replica's fault alone changes little."""
        return self._rng.choice(self._rng.choices((self._focus[:1], self._focus, self._all), (3, 3, 1))[0])

    def _in_some_order(self) -> list[str]:
        """Return the shard's machines."""
        first = self._machine()
        return sorted(self._focus, key=lambda name: (name != first, self._rng.random()))

    def _save(self, at_ms: int, machines: Sequence[str]) -> None:
        self._events.append(Event(at_ms, Kind.SAVE, tuple(machines)))

    def _take_down(self, at_ms: int, machine: str, durations_ms: Sequence[int]) -> None:
        kind = self._rng.choice((Kind.STOP, Kind.KILL))
        self._events.append(Event(at_ms, kind, (machine,), self._rng.choice(durations_ms)))

    def _restart(self, at_ms: int) -> None:
        self._take_down(at_ms, self._machine(), BRIEF_MS)

    def _absence(self, at_ms: int) -> None:
        self._take_down(at_ms, self._machine(), LONG_MS)

    def _restart_and_absence(self, at_ms: int) -> None:
        """One of the shard's machines restarts, and when all is quiet again, another stays down."""
        first, second, *_ = self._in_some_order()
        self._take_down(at_ms, first, BRIEF_MS)
        self._take_down(at_ms + self._rng.choice((4000, 5500)), second, LONG_MS)

    def _burst(self, at_ms: int) -> None:
        """The shard's machines go down in quick succession, sometimes with another one."""
        machines = self._in_some_order()
        if (other := self._rng.choice(self._all)) not in machines and self._rng.random() < 0.3:
            machines.insert(self._rng.randrange(len(machines) + 1), other)
        for machine in machines:
            self._take_down(at_ms, machine, (*BRIEF_MS, 1000, 2500, 2500, *LONG_MS))
            at_ms += self._rng.choice(GAPS_MS)

    def _crash_loop(self, at_ms: int) -> None:
        machine = self._machine()
        for _ in range(self._rng.randint(3, 4)):
            self._events.append(Event(at_ms, Kind.KILL, (machine,), SUPERVISOR_MS))
            at_ms += self._rng.choice((1500, 2800, 3000, 4000))

    def _bad_disk(self, at_ms: int) -> None:
        """A disk fails, and meanwhile some machine goes down."""
        self._events.append(Event(at_ms, Kind.FAIL_DISK, (self._machine(),), self._rng.choice(LONG_MS)))
        at_ms += self._rng.choice((500, 1500))
        self._take_down(at_ms, self._rng.choice(self._all), (*BRIEF_MS, LONG_MS[0]))

    def _restore(self, at_ms: int) -> None:
        """The backup is from before the first episode, so it also has the roles and epochs of that time."""
        machines = self._rng.choice((self._all, self._focus, self._focus, [self._machine()]))
        self._save(500, machines)
        self._events.append(Event(at_ms, Kind.RESTORE, tuple(machines), 1000, backup_ms=1200))

    def _full_stop(self, at_ms: int) -> None:
        """All machines go down in turn. They come back together, except that one may be late."""
        kind = self._rng.choice((Kind.STOP, Kind.STOP, Kind.KILL))
        gap_ms = self._rng.choice((0, 500))
        back_ms = dict.fromkeys(self._all, at_ms + gap_ms * len(self._all) + 1000)
        back_ms[self._machine()] += self._rng.choice((0, *BRIEF_MS, *LONG_MS))
        for machine in self._rng.sample(self._all, len(self._all)):
            self._events.append(Event(at_ms, kind, (machine,), back_ms[machine] - at_ms))
            at_ms += gap_ms
