"""The planned operations that a seed selects, which are the same for every server. No I/O.

Uniformly random orders rarely lose data. So the operations come in series, most of a series hits one shard,
and many operations begin while the previous one is pending.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from math import ceil
from random import Random

from shoal.cli.torture.options import FaultKind
from shoal.cli.torture.plan import Settings
from shoal.cluster.slots import key_slot

_WEIGHTS = {FaultKind.STOP: 4, FaultKind.START: 2, FaultKind.FAILOVER: 2, FaultKind.KILL: 2}
"""Every other kind has the weight 1."""
_SERIES_LENGTHS = (3, 7)
_SHORTEST_DELAY = 0.005


@dataclass(frozen=True, slots=True)
class Step:
    """One operation. It names a slot instead of a node, because the nodes change roles during a round."""

    kind: FaultKind
    slot: int
    hits_replica: bool
    choice: int
    """Selects one of several suitable nodes."""
    is_awaited: bool
    """Whether `delay` counts from the end of this operation, instead of from its first effect."""
    delay: float
    """The seconds until the next operation."""


def plan_series(settings: Settings, seed: int) -> list[list[Step]]:
    """Return one operation per interval, divided into series. A longer round begins with the same ones."""
    random = Random(f"planned {seed}")
    kinds = _shuffled_kinds(settings, Random(f"kinds {seed}"))
    slots = [key_slot(tag) for tag in settings.tags]
    left = ceil(settings.seconds / settings.interval)
    schedule = []
    while left:
        focus = random.choice(slots)
        length = min(random.randint(*_SERIES_LENGTHS), left)
        series = [
            Step(
                kind,
                slot=focus if random.random() < 0.8 else random.choice(slots),
                hits_replica=random.random() < 0.5,
                choice=random.getrandbits(16),
                is_awaited=random.random() < 0.5,
                delay=_draw_delay(settings, random),
            )
            for kind in islice(kinds, length)
        ]
        schedule.append(series)
        left -= length
    return schedule


def _shuffled_kinds(settings: Settings, random: Random) -> Iterator[FaultKind]:
    """Deal the kinds like cards, so that a short round has all of them too."""
    deck = [kind for kind in settings.faults for _ in range(_WEIGHTS.get(kind, 1))]
    while True:
        yield from random.sample(deck, len(deck))


def _draw_delay(settings: Settings, random: Random) -> float:
    """Draw a delay of up to one interval.

    A third are long, so that the cluster fails over. The others are log-uniform, because the steps of pending
    work take from milliseconds to seconds.
    """
    if random.random() < 1 / 3:
        return settings.interval * random.uniform(0.5, 1)
    return float(_SHORTEST_DELAY * (settings.interval / _SHORTEST_DELAY) ** random.random())
