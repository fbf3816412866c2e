"""The slots that are moving, and how far a reshard has come.

A tool moves a few slots at a time, and only `shoal` announces how many will follow. With any other tool,
progress is what has arrived.
"""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.console.wording import count, size
from shoal.cli.diagnosis.slots import open_routes
from shoal.cli.live.overview import Move, Plan
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.wording import duration, slot_names
from shoal.cli.topology.move_progress import Progress
from shoal.cluster.slot_sets import ranges_of

_PAUSE_SECONDS = 10


@dataclass(slots=True)
class _Reshard:
    source_slots: int
    """What the source owned at the beginning."""
    began: float
    last_seen: float


def plans(poll: ClusterPoll) -> list[Plan]:
    rows = []
    for plan in (plan for report in poll.live.values() for plan in report.plans):
        limit = f", at most {size(plan.rate_limit)}/s" if plan.rate_limit else ""
        share = (
            plan.progress.share if plan.progress.total_bytes else plan.moved_slots / (plan.total_slots or 1)
        )
        rows.append(Plan(f"Moved {plan}{limit}", share))
    return rows


class Moves:
    def __init__(self) -> None:
        self._reshards: dict[tuple[str, str], _Reshard] = {}
        self._slots: dict[str, int] = {}
        """By node id, as of the last round."""

    def update(self, poll: ClusterPoll, now: float) -> list[Move]:
        """Describe the running slot migrations, each with the progress of its reshard."""
        routes: list[tuple[str, str, int, str, Progress | None]] = [
            (*ends, slots, "key by key", None) for ends, slots in open_routes(poll).items()
        ]
        for job in poll.migrations:
            copied = f", {count(job.copied_keys, 'key')} copied" if job.copied_keys else ""
            routes.append((job.source, job.target, job.slots, job.state + copied, job.progress))
        self._reshards = {
            ends: each for ends, each in self._reshards.items() if now - each.last_seen < _PAUSE_SECONDS
        }
        before = self._slots
        self._slots = {member.id: member.slots for member in poll.owners}
        moves = []
        is_announced = any(report.plans for report in poll.live.values())
        for source, target, slots, state, progress in routes:
            owned = before.get(source, 0) | self._slots.get(source, 0)
            reshard = self._reshards.setdefault((source, target), _Reshard(owned, now, now))
            reshard.last_seen = now
            text = f"Moving {slot_names(slots)} from {source} to {target} ({state})"
            if progress is not None and not is_announced:
                text += f": {progress}"
            done = (reshard.source_slots & self._slots.get(target, 0)).bit_count()
            if done and not is_announced:
                text += f". {count(done, 'slot')} done in {duration(max(now - reshard.began, 1))}"
            share = None if progress is None else progress.share
            moves.append(Move(ranges_of(slots), target, poll.with_addresses(text), share))
        return moves
