"""Compares two copies of a dataset by their ancestry, to tell which writes one has and the other lacks.

The *ancestry* of a dataset lists each replication ID under which it has been written, and how far. Two copies
are equal up to the smaller offset of the newest ID that they share, their *fork*. Unlike the two IDs of
`History`, the ancestry survives restarts and any order of failovers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple, TypeAlias

UNCOUNTED = -1
"""The `tail` of a primary that has taken writes without a backlog, so that its offset stood still."""


class Segment(NamedTuple):
    """A dataset's part of the replication stream with one ID."""

    replid: str
    end: int
    """The last offset that the dataset is known to have."""
    written: int = 0
    """The offset after the last write, or 0 if there is none. PINGs advance only `end`."""
    tail: int = 0
    """The number of writes after `end`, whose offsets are unknown. An AOF has them after a crash."""
    marker: tuple[int, ...] = ()
    """In durable mode, the numbers of the term and of the last marker, the entry that numbers the writes."""

    @property
    def has_writes(self) -> bool:
        return bool(self.written or self.tail)


class LastWrites(NamedTuple):
    """The end offsets of all writes of a segment after `since`. They place another copy's `tail`."""

    replid: str = ""
    since: int = 0
    ends: tuple[int, ...] = ()


class Loss(NamedTuple):
    """Writes that one copy lacks. A number is 0 if it is unknown."""

    writes: int = 0
    """The number of write commands."""
    size: int = 0
    """In bytes of the replication stream."""
    is_partial: bool = False
    """Whether more writes are missing, which could not be measured."""
    is_certain: bool = True
    """False if the other copy may have them all."""


POSSIBLE = Loss(is_certain=False)
"""Writes may be missing, but the records cannot tell."""
UNMEASURED = Loss()
"""Writes are certainly missing, but their amount is unknown."""

ListWrites: TypeAlias = Callable[[str, int, int], list[int] | None]
"""Returns the end offsets of the writes between two offsets of a replication ID, if the backlog has them."""


def find_fork(ours: Sequence[Segment], theirs: Sequence[Segment]) -> tuple[int, Segment] | None:
    """Return the index of our newest segment that they have too, and their version of it."""
    by_id = {segment.replid: segment for segment in theirs}
    for index in reversed(range(len(ours))):
        if ours[index].replid in by_id:
            return index, by_id[ours[index].replid]
    return None


def is_behind(ours: Sequence[Segment], theirs: Sequence[Segment], their_writes: LastWrites) -> bool:
    """Whether a restarted primary's files are older than a replica's copy, or unrelated to it.

    If a tail leaves the order open, they are not. The primary then keeps its role, as it would in Redis.
    """
    fork = find_fork(ours, theirs)
    if fork is None:
        return True
    index, their_part = fork
    our_part = ours[index]
    if any(segment.has_writes for segment in theirs[theirs.index(their_part) + 1 :]):
        return True  # they have written under a later ID
    if any(segment.has_writes for segment in ours[index + 1 :]):
        return False
    if UNCOUNTED in (our_part.tail, their_part.tail):
        return True  # such a segment ends before a replica syncs, so the replica has all of it
    if their_part.end < our_part.written:
        return False
    # Our tail lies after our `end`. They are ahead if they have more writes there than it counts.
    known_ends = {their_part.written}
    if their_writes.replid == their_part.replid and their_writes.ends:
        known_ends = set(their_writes.ends)
    return sum(end > our_part.end for end in known_ends) + their_part.tail > our_part.tail


def is_contained(ours: Sequence[Segment], theirs: Sequence[Segment], their_writes: LastWrites) -> bool:
    """Whether their copy certainly has all our writes."""
    fork = find_fork(ours, theirs)
    if fork is None:
        return False
    index, their_part = fork
    return compare(ours[index:], their_part, their_writes, lambda replid, start, end: None) is None


def compare(
    ours: Sequence[Segment], theirs: Segment, last_writes: LastWrites, list_writes: ListWrites
) -> Loss | None:
    """Return the writes that they lack, or None if there are none.

    `ours` begins with the segment of the fork, and `theirs` is their part of it. `last_writes` are theirs.
    They lack all of our later segments.
    """
    if ours[0].tail:
        first = _compare_tail(ours[0], theirs, last_writes)
    else:
        first = _compare_offsets(ours[0], theirs, list_writes)
    later = [_measure(*pair, list_writes) for pair in pairwise(ours) if pair[1].has_writes]
    parts = later if first is None else [first, *later]
    if len(parts) <= 1:
        return parts[0] if parts else None
    certain = [part for part in parts if part.is_certain]
    writes = sum(part.writes for part in certain)
    size = sum(part.size for part in certain)
    is_whole = all(part.is_certain and part.writes and part.size and not part.is_partial for part in parts)
    return Loss(writes, size, is_partial=not is_whole)


def _compare_offsets(ours: Segment, theirs: Segment, list_writes: ListWrites) -> Loss | None:
    """Return what they lack of a shared segment in which we know the offset of our last write, or None.

    Their tail, if they have one, is the first of our writes after their `end`.
    """
    if ours.written <= theirs.end:
        return None
    ends = list_writes(ours.replid, theirs.end, ours.written)
    if ends is None or theirs.tail == UNCOUNTED:
        return POSSIBLE if theirs.tail else Loss(size=ours.written - theirs.end)
    if len(ends) <= theirs.tail:
        return None
    last_shared = ends[theirs.tail - 1] if theirs.tail else theirs.end
    return Loss(len(ends) - theirs.tail, ends[-1] - last_shared)


def _compare_tail(ours: Segment, theirs: Segment, last_writes: LastWrites) -> Loss | None:
    """Return what they lack of a shared segment in which we have a tail, or None.

    We know only the number of our writes after `ours.end`. So this counts their writes after that offset.
    """
    if UNCOUNTED in (ours.tail, theirs.tail):
        return POSSIBLE
    if theirs.written <= ours.end and ours.written <= theirs.end:  # the tails begin with the same write
        return Loss(ours.tail - theirs.tail) if ours.tail > theirs.tail else None
    if theirs.end < ours.end:
        return POSSIBLE if theirs.tail else Loss(ours.tail, ours.written - theirs.end, is_partial=True)
    # They have a write after our `end`. Unless `last_writes` lists them, we can only be sure of that one.
    is_listed = last_writes.replid == ours.replid
    shared = theirs.tail + (sum(end > ours.end for end in last_writes.ends) if is_listed else 1)
    if shared >= ours.tail:
        return None
    return Loss(ours.tail - shared) if is_listed and last_writes.since <= ours.end else POSSIBLE


def _measure(previous: Segment, segment: Segment, list_writes: ListWrites) -> Loss:
    """Measure all writes of a segment. It begins where the previous one ends, unless the offset was reset."""
    if segment.tail == UNCOUNTED:
        return UNMEASURED
    if not segment.written:
        return Loss(segment.tail)
    ends = list_writes(segment.replid, previous.end, segment.written)
    if ends:
        return Loss(len(ends), segment.written - previous.end)
    # After a tail, the offset at which this segment begins is unknown.
    size = 0 if previous.tail else max(segment.written - previous.end, 0)
    return Loss(segment.tail, size, is_partial=bool(segment.tail))


# --- text forms, for auxiliary fields and the AOF ------------------------------------------------------


def format_segments(segments: Sequence[Segment]) -> bytes:
    """Encode an ancestry as `replid:end:written:tail[:marker]`, with commas between the segments."""
    rows = ((each.replid, each.end, each.written, each.tail, *each.marker) for each in segments)
    return ",".join(":".join(map(str, row)) for row in rows).encode()


def parse_segments(text: bytes) -> list[Segment]:
    """The reverse of `format_segments`. Invalid text counts as no ancestry."""
    segments = []
    try:
        for row in text.decode("ascii").split(","):
            replid, *numbers = row.split(":")
            end, written, tail, *marker = map(int, numbers)
            if min(end, written) < 0 or tail < UNCOUNTED:
                return []
            segments.append(Segment(replid, end, written, tail, tuple(marker)))
    except ValueError:
        return []
    return segments


def format_last_writes(writes: LastWrites) -> bytes:
    """Encode the ID and the offsets with colons. The offsets are written as differences, which are short."""
    steps = (after - before for before, after in pairwise((0, writes.since, *writes.ends)))
    return ":".join([writes.replid, *map(str, steps)]).encode()


def parse_last_writes(text: bytes) -> LastWrites:
    """The reverse of `format_last_writes`. Invalid text counts as no writes."""
    try:
        replid, *steps = text.decode("ascii").split(":")
        since, *ends = accumulate(map(int, steps))
    except ValueError:
        return LastWrites()
    return LastWrites(replid, since, tuple(ends))
