"""The slots that are moving, and how far a reshard has come.

A tool moves a few slots at a time, and no node knows how many will follow. So progress is what has arrived.
"""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.console.wording import count
from shoal.cli.diagnosis.slots import open_routes
from shoal.cli.live.overview import Move
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.wording import duration, slot_names
from shoal.cluster.slot_sets import ranges_of

_PAUSE_SECONDS = 10


@dataclass(slots=True)
class _Reshard:
    source_slots: int
    """What the source owned at the beginning."""
    began: float
    last_seen: float


class Moves:
    def __init__(self) -> None:
        self._reshards: dict[tuple[str, str], _Reshard] = {}
        self._slots: dict[str, int] = {}
        """By node id, as of the last round."""

    def update(self, poll: ClusterPoll, now: float) -> list[Move]:
        """Describe the running slot migrations, each with the progress of its reshard."""
        routes = [(*ends, slots, "key by key") for ends, slots in open_routes(poll).items()]
        for job in poll.migrations:
            copied = f", {count(job.copied_keys, 'key')} copied" if job.copied_keys else ""
            routes.append((job.source, job.target, job.slots, job.state + copied))
        self._reshards = {
            ends: each for ends, each in self._reshards.items() if now - each.last_seen < _PAUSE_SECONDS
        }
        before = self._slots
        self._slots = {member.id: member.slots for member in poll.owners}
        moves = []
        for source, target, slots, state in routes:
            owned = before.get(source, 0) | self._slots.get(source, 0)
            reshard = self._reshards.setdefault((source, target), _Reshard(owned, now, now))
            reshard.last_seen = now
            text = f"Moving {slot_names(slots)} from {source} to {target} ({state})"
            if done := (reshard.source_slots & self._slots.get(target, 0)).bit_count():
                text += f". {count(done, 'slot')} done in {duration(max(now - reshard.began, 1))}"
            moves.append(Move(ranges_of(slots), target, poll.with_addresses(text)))
        return moves
